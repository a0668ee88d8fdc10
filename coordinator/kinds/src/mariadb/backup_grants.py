"""On the writer: grants the backup account its privileges if it lacks them. Arguments: the account, and the grants as JSON."""
import json
import sys

import pymysql  # type: ignore[import-untyped]

user, grants = sys.argv[1], json.loads(sys.argv[2])
with open("/muster/member.json") as file:
    member = json.load(file)
with pymysql.connect(unix_socket="/run/mysqld/mysqld.sock", user="mysql", autocommit=True, read_timeout=5) as db, db.cursor() as cursor:
    # The server-wide grant is the last one. Every member waits for a GRANT, so it is not repeated.
    lacking = cursor.execute("SELECT 1 FROM mysql.user WHERE User=%s AND Host='%%' AND BINARY Reload_priv='N'", (user,))
    if lacking and (not member["cluster"] or cursor.execute("SELECT 1 FROM muster.writer WHERE node=%s", (member["name"],))):
        for database, privileges in grants:
            cursor.execute(f"GRANT {privileges} ON {database}.* TO %s@'%%'", (user,))
