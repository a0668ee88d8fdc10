"""The tables that hold the writer's name, the write check, and the UUID of a single server."""
from .sql import Connection, MissingTable, rows

WRITER = "SELECT node FROM muster.writer WHERE id=1"


def create(db: Connection) -> None:
    rows(db, "CREATE DATABASE IF NOT EXISTS muster")
    rows(db, "CREATE TABLE IF NOT EXISTS muster.writer (id INT PRIMARY KEY, node VARCHAR(64) NOT NULL) ENGINE=InnoDB")
    rows(db, "CREATE TABLE IF NOT EXISTS muster.beat (node VARCHAR(64) PRIMARY KEY, beats BIGINT NOT NULL) ENGINE=InnoDB")
    rows(db, "CREATE TABLE IF NOT EXISTS muster.identity (id INT PRIMARY KEY, uuid CHAR(36) NOT NULL) ENGINE=InnoDB")


def writer(db: Connection, first: str) -> str:
    """The writer's name. In a new cluster, `first` becomes the writer."""
    try:
        found = rows(db, WRITER)
    except MissingTable:
        found = ()
    if not found:
        create(db)
        rows(db, "INSERT IGNORE INTO muster.writer VALUES (1, %s)", (first,))
        found = rows(db, WRITER)
    return str(found[0][0])


def is_writer(db: Connection, name: str) -> bool:
    return rows(db, WRITER) == ((name,),)


def replace_writer(db: Connection, old: str, new: str) -> None:
    """Compare-and-set: Galera certifies only one of several concurrent attempts."""
    rows(db, "UPDATE muster.writer SET node=%s WHERE id=1 AND node=%s", (new, old))


def set_writer(db: Connection, name: str) -> None:
    rows(db, "UPDATE muster.writer SET node=%s WHERE id=1", (name,))


def write_heartbeat(db: Connection, name: str) -> None:
    rows(db, "INSERT INTO muster.beat VALUES (%s, 1) ON DUPLICATE KEY UPDATE beats = beats + 1", (name,))


def identity(db: Connection) -> str:
    create(db)
    rows(db, "INSERT IGNORE INTO muster.identity VALUES (1, UUID())")
    return str(rows(db, "SELECT uuid FROM muster.identity")[0][0])
