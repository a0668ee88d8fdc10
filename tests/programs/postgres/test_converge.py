"""Accounts, locales, dynamic settings and errors."""
import unittest
from unittest import mock

import fakes

accounts, common, databases, main = (fakes.load(f"converge.{name}") for name in ("accounts", "common", "databases", "main"))


class Converge(unittest.TestCase):
    def test_a_removed_user_is_disabled_before_it_is_disconnected_and_no_password_is_sent(self):
        db = mock.MagicMock()
        db.pgconn.encrypt_password.return_value = b"verifier"
        db.execute.return_value.fetchall.side_effect = [[("old", True)], [("old", False)]]
        with mock.patch.object(accounts, "secret", return_value="plain-text"):
            accounts.converge(db, {"users": ["app"]})
        sent = "\n".join(str(call.args) for call in db.execute.call_args_list)
        self.assertRegex(sent, r"(?s)ROLE app PASSWORD verifier LOGIN NOSUPERUSER.*ROLE old NOLOGIN.*pg_terminate_backend.*'old'")
        self.assertNotRegex(sent, "plain-text|DROP|ROLE postgres .*NOSUPERUSER")

    def test_the_dynamic_settings_keep_a_pause_and_are_written_only_if_they_differ(self):
        with mock.patch.object(main, "server") as server:
            server.get.return_value = {"ttl": 20, "pause": True}
            for ttl in (20, 30):
                main.store_settings({"ttl": ttl})
        self.assertEqual([call.args[2] for call in server.send.call_args_list], [{"ttl": 30, "pause": True}])

    def test_only_errors_that_a_retry_cannot_fix_are_recorded(self):
        problems = common.Problems()
        for state in (None, "55P03", "42501", "57P01"):
            with problems.step(str(state)):
                raise fakes.Error(state)
        self.assertEqual((problems.permanent, problems.transient.sqlstate), (["42501: refused"], "57P01"))

    def test_another_spelling_is_the_same_locale(self):
        row = {"datcollate": "en_US.utf8", "datctype": "en_US.utf8"}
        databases.check_locale(row, "en_US.UTF-8", None)
        for locale, icu in (("de_DE.UTF-8", None), (None, "en-US")):
            self.assertRaises(common.Refused, databases.check_locale, row, locale, icu)
