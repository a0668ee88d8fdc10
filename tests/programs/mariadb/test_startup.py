"""Starting a member, and the commands of a cold start."""
import contextlib
import io
import json
import signal
from unittest import mock

import fakes
from fakes import AT, NODE_A, OTHER, OURS, peer
from muster_mariadb import commands, pacing
from muster_mariadb.protocol import NIL_UUID
from muster_mariadb.startup import BOOTSTRAP, Startup


class Starting(fakes.MemberTest):
    def setUp(self):
        super().setUp()
        (self.volume.data / "ibdata1").touch()
        self.startup, self.recovery_status = Startup(self.state, self.volume), 0
        self.state.stop.wait = lambda _: True
        self.patch("muster_mariadb.server.RECOVERY_LOG", self.root / "log")
        self.patch("subprocess.run", self.recover)

    def recover(self, command, **_):
        self.assertIn("--wsrep-recover", command)
        (self.root / "log").write_text(f"[Note] WSREP: Recovered position: {AT},0-1-5\n")
        return mock.Mock(returncode=self.recovery_status)

    def position(self):
        with contextlib.redirect_stdout(io.StringIO()) as output:
            commands.position(self.volume)
        return json.loads(output.getvalue())

    def test_form_does_not_bootstrap_a_used_volume(self):
        self.assertEqual(self.startup.arguments(True), [f"--wsrep-start-position={AT}", "--wsrep-sst-donor=,"])

    def test_a_mark_allows_one_bootstrap_and_is_published_before_the_peers_are_queried(self):
        published = []
        self.patch("muster_mariadb.startup.age", lambda _: 1)
        self.patch("muster_mariadb.peers.statuses", lambda: published.append(self.state.bootstrapping) or {})
        commands.mark(self.volume, str(AT))
        self.assertIn(BOOTSTRAP, self.startup.arguments(False))
        self.assertTrue(published[-1])
        self.assertNotIn(BOOTSTRAP, self.startup.arguments(False))

    def test_another_position_cannot_be_marked(self):
        self.assertRaises(SystemExit, commands.mark, self.volume, f"{OURS}:9")
        self.assertFalse(self.volume.mark.exists())

    def test_partial_data_has_no_position(self):
        self.assertEqual(self.position(), {"data": True, "uuid": OURS, "seqno": 10, "last_to_stop": False})
        self.volume.incoming.mkdir()
        self.assertEqual(self.position(), {"data": True, "uuid": NIL_UUID, "seqno": -1, "last_to_stop": False})

    def test_a_failed_recovery_is_not_taken_for_an_empty_volume(self):
        self.recovery_status = 1
        self.assertRaises(RuntimeError, self.startup.arguments, False)

    def test_data_that_the_cluster_lacks_is_not_overwritten(self):
        for other in (peer(uuid=OTHER), peer(position=9)):
            self.peers = {"b": other}
            self.assertRaises(SystemExit, self.startup.arguments, False)

    def test_an_exit_is_reported_only_if_every_voter_can_clear_the_eviction(self):
        self.volume.view.write_text(fakes.VIEW)
        for third, reported in (({}, 0), ({"c": {"size": 3}}, 0), ({"c": peer(size=4)}, 0), ({"c": peer()}, 1)):
            self.peers = {"b": peer()} | third
            self.startup.report_exit(3)
            self.assertEqual([request for request in self.requests if "POST" in request], [("b", "POST", f"/gone/{NODE_A}")] * reported)

    def test_the_gcache_grows_with_the_data_of_the_peers(self):
        self.patch("muster_mariadb.config.SERVER_OPTIONS", self.root / "cnf").write_text('wsrep-provider-options="gcache.size=128M;x=y"\n')
        self.peers = {"b": peer(bytes=5 << 30)}
        self.assertEqual(self.startup.grow_gcache(), ["--wsrep-provider-options=gcache.size=1024M;x=y"])


class Pacing(fakes.MemberTest):
    def test_an_urgent_transfer_has_no_limit(self):
        two = {"b": peer(bytes=1 << 50), "c": peer(synced=False)}
        self.assertEqual(pacing.rate("1", two), (1 << 50) // 3600)
        self.assertEqual([pacing.rate("2", two), pacing.rate("1", {"b": peer(), "c": peer(primary=False)})], [None, None])

    def test_a_fast_receiver_is_held_to_the_limit(self):
        limit, begin, signals = 10 << 20, self.now, []

        def received(_):
            if signals.count(signal.SIGCONT) == 100:
                raise FileNotFoundError
            return signals.count(signal.SIGCONT) * (4 << 20) + (self.now > begin) * (4 << 20)

        self.patch("muster_mariadb.pacing.received", received)
        self.patch("os.kill", lambda _, number: signals.append(number))
        pacing.hold(1, limit)
        self.assertEqual(signals, [signal.SIGSTOP, signal.SIGCONT] * 100)
        self.assertAlmostEqual(self.now - begin, 40, delta=1)
