"""Which files and requests the launcher's extensions discard."""
import contextlib
import socket
import struct
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

import fakes

first_start, rewind = fakes.load("launcher.first_start"), fakes.load("launcher.rewind")
SEGMENT = 16 << 20


class FirstStart(unittest.TestCase):
    def survives(self, program, file):
        """Whether a data directory with this file is kept by the start that follows the program."""
        data = Path(self.enterContext(tempfile.TemporaryDirectory()), "pgdata")
        data.mkdir()
        (data / file).touch()
        with contextlib.suppress(KeyboardInterrupt):
            first_start.Bootstrap(mock.Mock(data_dir=data)).fill(program)
        first_start.Bootstrap(mock.Mock(data_dir=data))
        return data.exists()

    def test_an_interrupted_or_failed_copy_is_removed(self):
        self.assertFalse(self.survives(mock.Mock(side_effect=KeyboardInterrupt), "PG_VERSION"))
        self.assertFalse(self.survives(lambda: False, "PG_VERSION"))

    def test_a_complete_copy_is_kept(self):
        self.assertTrue(self.survives(lambda: True, "PG_VERSION"))

    def test_data_that_a_server_has_run_on_is_kept_despite_the_marker(self):
        self.assertTrue(self.survives(lambda: False, "postmaster.opts"))


class Backlog(unittest.TestCase):
    def is_served(self, method, leave, queued):
        with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
            request, handle = self.enterContext(listener.accept()[0]), mock.Mock(side_effect=ConnectionResetError)
            client.sendall(method + b" /primary HTTP/1.0\r\n\r\n")
            leave(client)
            time.sleep(queued)
            fakes.load("launcher.backlog").serve(request, handle)
            return handle.called

    def test_a_queued_check_is_skipped_once_its_client_has_closed_or_reset(self):
        def reset(client):
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.close()

        self.assertFalse(self.is_served(b"GET", socket.socket.close, 0.6))
        self.assertFalse(self.is_served(b"OPTIONS", reset, 0.6))

    def test_a_waiting_client_and_a_command_are_served(self):
        self.assertTrue(self.is_served(b"GET", lambda _: None, 0.6))
        self.assertTrue(self.is_served(b"POST", socket.socket.close, 0.6))


class Rewind(unittest.TestCase):
    source = rewind.parse_history(3, "1\t0/3000100\treason\n\n2\t1/2000200\treason\n")

    def test_the_divergence_is_the_earlier_end_of_the_last_common_timeline(self):
        for timeline, text, expected in ((1, "", 0x3000100), (2, "1\t0/3000100", 0x102000200), (2, "1\t0/2000000", 0x2000000)):
            self.assertEqual(rewind.divergence(rewind.parse_history(timeline, text), self.source), expected)

    def test_the_segment_of_a_switch_has_the_new_timeline(self):
        segments = rewind.Segments(self.source, SEGMENT)
        names = ["000000010000000000000002", "000000020000000000000003", "000000030000000100000002"]
        self.assertEqual([segments.name(number) for number in (2, 3, 258)], names)
        self.assertEqual(segments.number(names[2]), 258)
