"""The rows of `muster.imports` that `muster import postgres` has stored."""
import json
import sys
import unittest
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import fakes  # noqa: F401 - replaces psycopg

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[2] / "cli/src/commands/import_postgres"))
record = import_module("muster_import.record")


class Format(unittest.TestCase):
    stored = json.loads((HERE / "fixtures/import-1.json").read_text())

    def test_each_format_is_read_whole(self):
        for number, excluded in ((1, []), (2, ["auth"])):
            stored = json.loads((HERE / f"fixtures/import-{number}.json").read_text())
            job = record.decode(stored)
            self.assertEqual((job.phase, job.excluded), (record.FOLLOWING, excluded))
            self.assertEqual(job.encode(), stored)

    def test_a_newer_format_is_refused(self):
        with self.assertRaises(record.Refused) as caught:
            record.decode({**self.stored, "format": 3, "added": True})
        self.assertEqual(caught.exception.json["code"], "import-newer-format")


class Selection(unittest.TestCase):
    def select(self, database=None, **phases):
        jobs = {name: record.decode({**Format.stored, "database": name, "phase": phase}) for name, phase in phases.items()}
        job = record.select(jobs, database)
        return job and job.database

    def test_the_import_in_progress_is_the_default(self):
        self.assertEqual(self.select(shop="done", blog="following", wiki="aborted"), "blog")

    def test_an_aborted_import_is_not_selected(self):
        self.assertIsNone(self.select(blog="aborted"))
        self.assertIsNone(self.select("blog", shop="done", blog="aborted"))

    def test_a_finished_import_does_not_replace_an_aborted_one(self):
        self.assertEqual(self.select(shop="done"), "shop")
        with self.assertRaises(record.Refused):
            self.select(shop="done", blog="aborted")


class Versions(unittest.TestCase):
    def test_a_minor_version_that_cannot_export_a_snapshot_is_refused(self):
        target, source = (SimpleNamespace(info=SimpleNamespace(server_version=version)) for version in (170002, 120003))
        with self.assertRaises(record.Refused) as caught:
            import_module("muster_import.check").check(target, source, record.decode(Format.stored))
        self.assertIn("12.10 or later", caught.exception.json["hint"])
