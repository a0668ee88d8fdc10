"""A running member: its role as the proxies see it, handovers, and its end."""
import json
import subprocess
from unittest import mock

import fakes
import pymysql
from fakes import NODE_B, OURS, peer
from muster_mariadb import commands, endpoints, handover, maintenance, member, sql
from muster_mariadb.monitor import Monitor
from muster_mariadb.protocol import REFUSALS


class Roles(fakes.MemberTest):
    def setUp(self):
        super().setUp()
        self.monitor = Monitor(self.state, self.volume, True, self.fail)

    def get(self, path):
        return endpoints.get(self.state, self.volume, path, "proxy")

    def checks(self):
        return [self.get(path).code for path in ("/write", "/replica", "/read")]

    def poll(self, writer):
        self.db.writer = writer
        self.monitor.step()
        return self.checks()

    def test_a_steady_cluster_is_sampled_less_often_but_a_new_writer_at_once(self):
        for _ in range(30):
            self.advance(self.monitor.watch())
        samples = set()
        for position in range(12):
            self.db.wsrep["last_committed"] = position
            self.advance(self.monitor.watch())
            samples.add(self.state.current(self.now)["position"])
        self.assertIn(len(samples), (3, 4))
        for writer in "ab":
            self.db.writer = writer
            self.monitor.watch()
            self.assertEqual(self.state.sample["writer"], writer == "a")

    def test_transferred_files_are_synced_before_the_member_counts(self):
        (self.volume.data / "aria_log_control").touch()
        synced = []
        self.patch("muster_mariadb.volume.sync", lambda path: synced.append((path.name, self.state.sampled_at)))
        self.poll("b")
        self.poll("b")
        self.assertEqual([at for name, at in synced if name == "aria_log_control"], [0])

    def test_the_proxies_count_as_many_refusals(self):
        self.assertRegex((fakes.ROOT / "coordinator/kinds/src/haproxy/haproxy-2.cfg").read_text(), rf" fall {REFUSALS}\b")

    def test_a_new_writer_waits_until_the_proxies_have_left_the_previous_one(self):
        self.assertEqual(self.poll("b"), [503, 200, 200])
        self.peers = {"b": peer(followed=True)}
        self.assertEqual(self.poll("a"), [503, 503, 200])
        self.peers = {"b": peer()}
        self.assertEqual((self.poll("a"), self.db.read_only), ([200, 503, 200], 0))

    def test_a_former_writer_ends_the_sessions_of_proxies_before_it_becomes_read_only(self):
        self.poll("a")
        self.db.sessions, self.db.changes = {1: ("app", "proxy:1"), 2: ("app", "direct:1")}, []
        for _ in range(REFUSALS):
            self.assertEqual((self.poll("b"), self.db.changes), ([503, 404, 200], []))
        self.poll("b")
        self.assertEqual(self.db.changes[:2], ["KILL 1", "SET SESSION wsrep_on=OFF"])
        self.assertEqual(self.poll("b"), [503, 200, 200])

    def test_a_stalled_writer_keeps_its_sessions_until_it_is_replaced(self):
        self.poll("a")
        self.advance(2)
        maintenance.watch_peers(self.state, self.volume)
        self.assertEqual(self.checks(), [404, 503, 503])
        self.peers = {"b": peer(writer=True)}
        maintenance.watch_peers(self.state, self.volume)
        self.assertEqual(self.checks()[0], 503)
        self.assertEqual(self.poll("a")[0], 503, "the server resumes in its outdated view")
        self.db.wsrep["cluster_conf_id"] = 9
        self.assertEqual(self.poll("a")[0], 200)

    def test_a_single_server_is_the_writer(self):
        self.state.cluster, self.db.results = False, {"FROM muster.identity": [(OURS,)]}
        self.assertEqual(self.get("/uuid").code, 503)
        self.assertEqual((self.poll("b"), self.get("/uuid")[:2]), ([200, 503, 200], (200, OURS)))

    def test_the_key_requirement_follows_the_file(self):
        self.configure(require_primary_key=True)
        self.poll("b")
        self.assertTrue(self.db.ran("STRICT_REPLICATION,REQUIRED_PRIMARY_KEY"))

    def test_a_view_is_recorded_once_its_writes_are_applied(self):
        self.volume.view.write_text(fakes.VIEW)
        self.volume.attempts.write_text("1")
        del self.db.nodes[NODE_B]
        self.poll("b")
        self.assertFalse(self.volume.complete_view.exists() or self.volume.attempts.exists())
        self.db.nodes[NODE_B] = ""
        self.poll("b")
        self.assertEqual((self.volume.complete_view.read_text(), self.volume.history.read_text()), (f"{fakes.VIEW_ID}\n1", OURS))

    def test_a_member_can_evict_only_itself(self):
        self.poll("b")
        self.assertEqual([endpoints.post(self.state, f"/gone/{NODE_B}", client).code for client in ("127.0.0.3", "127.0.0.2")], [503, 200])
        self.assertEqual(len(self.db.ran(f"evs.evict={NODE_B}")), 1)

    def test_no_node_is_evicted_while_a_member_could_not_clear_the_eviction(self):
        self.poll("b")
        for third, code in (({"version": "11.8.3"}, 503), ({"version": "10.11.0"}, 200), ({"version": "11.8.3", "clears_bans": True}, 200)):
            self.peers = {"b": {"name": "b"}, "c": fakes.peer(**third)}
            self.assertEqual(endpoints.post(self.state, f"/gone/{NODE_B}", "127.0.0.2").code, code, third)

    def test_a_fenced_member_is_evicted_only_if_it_refuses_connections_and_the_others_can_clear_that(self):
        self.configure(peers={"a": "127.0.0.1", "b": "127.0.0.2", "c": "127.0.0.3"})
        self.poll("b")
        connect, third = self.patch("socket.create_connection"), {"c": fakes.peer(clears_bans=True)}
        for error, peers, address, code in ((None, third, "127.0.0.2", 503), (TimeoutError, third, "127.0.0.2", 503),
                                            (ConnectionRefusedError, {}, "127.0.0.2", 503), (ConnectionRefusedError, third, "127.0.0.1", 503),
                                            (ConnectionRefusedError, third, "127.0.0.2", 200)):
            connect.side_effect, self.peers = error, peers
            self.assertEqual(endpoints.post(self.state, f"/fenced/{address}", "127.0.0.9").code, code, (error, peers, address))
        self.assertEqual(len(self.db.ran("evs.evict=")), 1)

    def test_every_promotion_converges_the_accounts_once(self):
        check, converge = maintenance.WriteCheck(self.state), self.patch("muster_mariadb.accounts.converge")
        for writer in "aaba":
            self.poll(writer)
            check.step()
            self.assertEqual(json.loads(self.get("/status").body)["writes"], writer == "a")
        self.assertEqual((converge.call_count, len(self.db.ran("muster.beat"))), (2, 3))

    def test_throttling_has_hysteresis(self):
        for now, paused, throttled in ((0, 0, False), (10, 3, False), (20, 9, True), (30, 12, True), (40, 13, False)):
            self.state.pressure.add(now, 1, 200, paused * 10**9)
            self.assertEqual(self.state.pressure.throttled, throttled, now)

    def test_a_connection_is_retried_only_if_none_was_free(self):
        self.patch("pymysql.connect").side_effect = [pymysql.Error(1040), self.db, pymysql.Error(2003), self.db]
        self.assertIs(sql.connect(), self.db)
        self.assertRaises(pymysql.Error, sql.connect)


class Handovers(fakes.MemberTest):
    def test_a_stopping_writer_prefers_free_space_and_then_a_short_queue(self):
        for b, c, successor in ((peer(), peer(), "b"), (peer(queue=21), peer(), "c"), (peer(free=0), peer(queue=21), "c"),
                                (peer(leaving=True), peer(free=0), "c"), (peer(leaving=True), peer(synced=False), "a")):
            self.peers, self.db.writer = {"b": b, "c": c}, "a"
            self.sampled(writer=True)
            handover.leave(self.state)
            self.assertEqual(self.db.writer, successor)

    def test_a_full_disk_moves_the_role_only_to_a_member_with_space(self):
        self.sampled(writer=True)
        self.free, self.db.writer = 1 << 20, "a"
        for free, expected in ((100 << 20, (3, "a")), (256 << 20, (63, "b"))):
            self.peers = {"b": peer(free=free)}
            self.assertEqual((handover.check_disk(self.state, self.volume), self.db.writer), expected)

    def test_take_needs_a_synced_member_and_waits_for_open_transactions(self):
        self.db.wsrep["local_state"] = 2
        self.assertRaises(SystemExit, commands.main, "take")
        self.db.wsrep["local_state"], self.peers = 4, {"b": {"/open": ["5 12:00"]}}
        commands.main("take")
        self.assertEqual((self.db.writer, round(self.now)), ("a", 1009))

    def test_a_server_that_exits_unasked_is_a_failure(self):
        self.assertEqual([member.supervise(self.state, mock.Mock(**{"poll.return_value": code})) for code in (0, -9, 7)], [1, 1, 7])

    def test_only_a_server_that_never_responded_is_killed(self):
        self.state.stop.set()
        process = mock.Mock(**{"poll.return_value": None, "wait.side_effect": [subprocess.TimeoutExpired("", 5), -9, 0]})
        self.assertEqual(member.supervise(self.state, process), -9)
        self.sampled()
        self.assertEqual(member.supervise(self.state, process), 0)
        process.wait.assert_called_with(None)
        self.assertEqual((process.kill.call_count, self.now), (1, 1001.2))
