"""PostgreSQL: base backups and WAL archiving with pgBackRest."""

from .driver import Postgres

DRIVER = Postgres
