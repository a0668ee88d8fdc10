<?php
// Adds a row and prints the container's address, or checks the database and lists its rows.
$db = new PDO('sqlite:/data/notes.db', options: [PDO::ATTR_PERSISTENT => true]);
$db->exec('PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 50; CREATE TABLE IF NOT EXISTS notes (at UNIQUE, body)');
if (isset($_POST['at'])) {
    $db->prepare('INSERT OR IGNORE INTO notes VALUES (?, randomblob(9000))')->execute([$_POST['at']]);
    echo gethostbyname(gethostname());
} else {
    echo $db->query('PRAGMA integrity_check')->fetchColumn(), ' ', $db->query('SELECT group_concat(at) FROM notes')->fetchColumn();
}
