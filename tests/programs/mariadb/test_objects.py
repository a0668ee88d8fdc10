"""Accounts, databases and scheduled events."""
import json

import fakes
from muster_mariadb import commands, maintenance

HASH = "*14E65567ABDB5135D0CFD9A70B3032C179A49EE7"


class Objects(fakes.MemberTest):
    def converge(self, results, writer="a", **declared):
        self.db.writer, self.db.results = writer, {"information_schema.tables": [(1,)]} | results
        (self.root / "user-app").write_text("secret\n")
        self.configure(**declared)
        commands.main("converge")
        return [change for change in self.db.changes if "muster." not in change]

    def test_a_new_database_gets_its_collation_and_its_owner(self):
        declared = [{"name": "my_db", "owner": "app"}, {"name": "other", "owner": "app", "collation": "unknown"}]
        self.assertEqual(self.converge({"collation_server": [("utf8mb4_bin",)]}, users=["app"], databases=declared), [
            "CREATE DATABASE IF NOT EXISTS `my_db` COLLATE 'utf8mb4_bin'",
            f"CREATE USER IF NOT EXISTS `app`@'%' IDENTIFIED BY PASSWORD '{HASH}'",
            "GRANT ALL PRIVILEGES ON `my\\_db`.* TO `app`@'%'",
        ])

    def test_only_what_differs_is_changed(self):
        results = {"SELECT Priv": [(json.dumps({"authentication_string": HASH}),)], "FROM muster.grants": [("app", "kept", "SELECT"), ("app", "t%", "SELECT")], "mysql.db": [(1,)]}
        self.assertEqual(self.converge(results, users=["app"], grants=[{"user": "app", "on": "kept", "privileges": "SELECT"}]),
                         ["REVOKE ALL PRIVILEGES ON `t%`.* FROM `app`@'%'"])

    def test_the_writer_locks_a_removed_user_and_every_member_disconnects_it(self):
        results = {"FROM muster.declared": [("old",)], "SELECT User,": [("old", None), ("manual", None)]}
        for writer, expected in (("a", ["ALTER USER `old`@'%' ACCOUNT LOCK", "KILL 1"]), ("b", ["KILL 1"])):
            self.db.sessions, self.db.changes = {1: ("old", "p:1"), 2: ("manual", "p:2")}, []
            self.assertEqual(self.converge(results, writer), expected)

    def test_a_new_writer_enables_events_after_a_delay(self):
        self.configure(events=True)
        self.patch("muster_mariadb.zones.refresh")
        self.db.results = {"information_schema.tables": [(1,)], "event_scheduler": [("OFF",)], "FROM muster.events": [("db", "e", "ENABLED")],
                           "mysql.event": [("db", "e", "SLAVESIDE_DISABLED", "app@%")]}
        schema = maintenance.Schema(self.state, self.volume)
        for awaits in (True, False, False, False):
            self.assertEqual(self.db.changes, [])
            self.sampled(writer=True, awaits=awaits)
            self.advance(schema.step())
        self.assertEqual(self.db.changes, ["SET SESSION wsrep_on=OFF", "ALTER DEFINER=`app`@`%` EVENT `db`.`e` ENABLE", "SET SESSION wsrep_on=ON",
                                           "SET GLOBAL event_scheduler=ON"])
