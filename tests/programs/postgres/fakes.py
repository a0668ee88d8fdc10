"""Loads the package without psycopg and Patroni, so that the tests install nothing and can reach no server.

tests/programs/fencing and the scenarios run it with the real ones.
"""
import importlib
import sys
from unittest import mock


class Error(Exception):
    def __init__(self, sqlstate):
        self.sqlstate, self.diag = sqlstate, mock.Mock(message_primary="refused")


class Base:
    def __init__(self, server):
        self._postgresql = server


patroni, psycopg = mock.Mock(), mock.Mock(Error=Error)
patroni.postgresql.Bootstrap = patroni.postgresql.rewind.Rewind = Base
psycopg.sql.SQL = psycopg.sql.Identifier = str
sys.modules |= {f"patroni{name}": patroni for name in ("", ".postgresql", ".postgresql.connection", ".postgresql.rewind", ".psycopg")}
sys.modules["psycopg"] = psycopg


def load(name):
    return importlib.import_module(f"muster_postgres.{name}")
