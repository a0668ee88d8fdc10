"""The rows of `muster.imports` that `muster import postgres` has stored."""
import json
import sys
import unittest
from dataclasses import asdict
from importlib import import_module
from pathlib import Path

import fakes  # noqa: F401 - replaces psycopg

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "cli/src/commands/import_postgres"))
record = import_module("muster_import.record")


class Format(unittest.TestCase):
    stored = json.loads((HERE / "fixtures/import-1.json").read_text())

    def test_format_1_is_read_whole(self):
        job = record.decode(self.stored)
        self.assertEqual(job.phase, record.FOLLOWING)
        self.assertEqual(asdict(job), self.stored)

    def test_a_newer_format_is_refused(self):
        with self.assertRaises(record.Refused) as caught:
            record.decode({**self.stored, "format": 2, "added": True})
        self.assertEqual(caught.exception.json["code"], "import-newer-format")
