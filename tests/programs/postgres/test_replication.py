"""The WAL limit, and the progress of a replica."""
import unittest

import fakes

guards, progress = fakes.load("replication.guards"), fakes.load("replication.progress")
GIB = 1 << 30


def published(position, seconds):
    """The report after a copy of 1000 bytes has run for this long."""
    tracker = progress.Progress()
    for now in range(0, seconds + 1, 5):
        tracker.record(now, ("copy", position(now), 1000))
    return tracker.published


class Replication(unittest.TestCase):
    def test_wal_gets_a_quarter_of_the_disk_and_at_most_half_of_what_is_available(self):
        limits = [guards.wal_limit(80 * GIB, free * GIB, wal * GIB) / GIB for free, wal in ((70, 0), (10, 0), (5, 5), (0, 0))]
        self.assertEqual(limits, [20, 5, 5, 0.5])

    def test_a_steady_copy_has_an_estimate(self):
        self.assertEqual(published(lambda now: 10 * now, 25), {"left": 750, "total": 1000, "seconds": 75, "advancing": True})

    def test_a_stalled_copy_reports_no_progress(self):
        self.assertIsNone(published(lambda _: 100, 60))

    def test_a_copy_that_keeps_starting_over_is_not_advancing(self):
        self.assertFalse(published(lambda now: now % 30, 200)["advancing"])
