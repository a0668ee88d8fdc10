import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;

/** Writes with the JDBC driver that the URL selects. See drivers.py for the output. */
public class Jdbc {
  public static void main(String[] args) throws InterruptedException {
    String url = System.getenv("JDBC_URL");
    int number = 0;
    while (true) {
      try (Connection db = DriverManager.getConnection(url);
          PreparedStatement insert = db.prepareStatement("INSERT INTO writes VALUES (?, ?)")) {
        boolean tls = usesTls(db, url);
        while (true) {
          insert.setString(1, args[0]);
          insert.setInt(2, ++number);
          insert.executeUpdate();
          System.out.println(number + " " + tls + " " + System.currentTimeMillis());
          Thread.sleep(200);
        }
      } catch (SQLException error) {
        System.err.println(args[0] + " " + error);
        Thread.sleep(200);
      }
    }
  }

  private static boolean usesTls(Connection db, String url) throws SQLException {
    String query =
        url.startsWith("jdbc:postgresql:")
            ? "SELECT pid, version FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
            : "SHOW SESSION STATUS LIKE 'Ssl_version'";
    try (ResultSet row = db.createStatement().executeQuery(query)) {
      return row.next() && String.valueOf(row.getString(2)).startsWith("TLS");
    }
  }
}
