"""Compares the package with the image's script on generated inputs, because both can run in one cluster."""
import importlib.machinery
import os
import random
import shutil
import types
from unittest import mock

import fakes
from fakes import AT, CONFIG, OTHER, OURS, VIEW, VIEW_ID, peer
from muster_mariadb.monitor import Monitor
from muster_mariadb.protocol import NIL_UUID, NO_POSITION, OPEN, Position
from muster_mariadb.startup import BOOTSTRAP, Startup
from muster_mariadb.state import State
from muster_mariadb.volume import read

WALL_CLOCK = 1e9


class ImageScript(fakes.MemberTest):
    maxDiff = None

    def setUp(self):
        super().setUp()
        self.random = random.Random(1)
        self.patch("time.time", lambda: WALL_CLOCK)
        self.old = old = types.ModuleType("old")
        importlib.machinery.SourceFileLoader("old", str(fakes.ROOT / "deploy/images/mariadb/muster-mariadb")).exec_module(old)
        for name in ("DATA", "TEMPORARY", "LAST_VIEW", "MARK", "ATTEMPTS", "WHOLE", "HISTORY"):
            setattr(old, name, f"{self.root}{getattr(old, name)}")
        old.config = lambda: CONFIG
        old.sync_directory = lambda _: None
        old.Member.peer = lambda _, name: self.peers.get(name)

    def pick(self, *choices):
        return self.random.choice(choices)

    def sometimes(self):
        return self.random.random() < 0.15

    def draw_peers(self):
        pick, sometimes = self.pick, self.sometimes
        self.peers = {name: peer(name=name, primary=pick(True, False), synced=not sometimes(), writer=sometimes(), followed=sometimes(),
                                 uuid=pick(OURS, OURS, OURS, OTHER, NIL_UUID), history=pick("", OURS, OURS, OTHER), begins=sometimes(),
                                 position=pick(9, 10, 11, 50), queue=pick(0, 1), cached_from=pick(11, 12), bytes=pick(0, 0, 90 << 30, 91 << 30),
                                 members=["a"] if sometimes() else [], bans=sometimes() and sometimes())
                      for name in "bc" if pick(True, False)}

    def fill_volume(self, files, age):
        shutil.rmtree(self.volume.root)
        self.volume.data.mkdir(parents=True)
        for name, text in files.items():
            if text is not None:
                path = self.volume.root / name
                path.parent.mkdir(exist_ok=True)
                path.write_text(text)
                os.utime(path, (WALL_CLOCK - age,) * 2)

    def outcome(self, state, arguments, form):
        self.now, state.stop.wait = 1000.0, lambda _: True
        try:
            result = arguments(form)
        except SystemExit as error:
            result = [f"exit {error.code}"]
        files = {path: path.read_text() for path in self.volume.root.rglob("*") if path.is_file()}
        return result, state.why.replace(str(self.root), ""), self.now, files

    def test_a_start_has_the_same_arguments_refusals_waits_and_files(self):
        pick, seen = self.pick, set()
        recover = self.patch("muster_mariadb.server.recover")
        self.patch("muster_mariadb.config.load", lambda: CONFIG)
        self.patch("muster_mariadb.server.initialize", lambda _: (self.volume.data / "created").touch())
        self.old.make_database = (self.volume.data / "created").touch
        self.old.recovered = lambda: recover.return_value and str(recover.return_value)
        for case in range(400):
            self.draw_peers()
            at = recover.return_value = pick(AT, AT, AT, AT, Position(OTHER, 10), NO_POSITION, None)
            files = {"mysql/ibdata1": "" if at else pick("", None), "mysql/.sst/part": None if at else pick("", None), "tmp/stale": "",
                     "mysql/grastate.dat": pick(f"uuid: {OURS}", f"uuid: {OURS}", f"uuid: {OTHER}", f"uuid: {NIL_UUID}", None),
                     "mysql/gvwstate.dat": pick(VIEW, VIEW, None), "whole-view": pick(f"{VIEW_ID}\n2", f"{VIEW_ID}\n1", "3 x 6\n3", None),
                     "history": pick(OURS, None), "begin-anew": pick(str(AT), f"{OURS}:9", None), "copies-begun": pick(None, None, "1", "2", "x")}
            age, form = pick(-1, 0, 600, 601), pick(True, False)
            self.fill_volume(files, age)
            member = self.old.Member()
            expected = self.outcome(member, member.arguments, form)
            self.fill_volume(files, age)
            state = State(CONFIG, read(self.volume.history))
            self.assertEqual(self.outcome(state, Startup(state, self.volume).arguments, form), expected, case)
            self.assertEqual(state.bootstrapping, member.begins, case)
            seen.add(tuple(argument.partition("=")[0] for argument in expected[0]))
        start, donor = "--wsrep-start-position", "--wsrep-sst-donor"
        self.assertEqual(seen, {("exit 1",), (BOOTSTRAP,), (start, BOOTSTRAP), (donor,), (start, donor)})

    def test_a_running_member_elects_admits_and_reports_the_same(self):
        pick, seen, member, twin, kill = self.pick, set(), self.old.Member(), fakes.Server(), mock.Mock()
        member.server, monitor = mock.Mock(), Monitor(self.state, self.volume, False, kill)
        twin.wsrep = self.db.wsrep
        for step in range(1500):
            self.draw_peers()
            if self.sometimes():
                twin.writer = self.db.writer = pick("a", "b", "c")
                twin.members = self.db.members = pick(["a", "b", "c"], ["b", "a"])
                twin.wsrep.update(cluster_status=pick("Primary", "Primary", "non-Primary"), local_state=pick(4, 4, 4, 2, 3),
                                  ready="OFF" if self.sometimes() else "ON", evs_evict_list=pick("", OTHER, fakes.NODE_B))
                member.leaving = self.state.leaving = self.sometimes()
            for db in (twin, self.db):
                db.sessions, db.changes = {1: ("app", "p:1"), 2: ("app", "direct:1")}, []
            started = self.now
            member.see(twin)
            self.now = started
            monitor.step()
            self.assertEqual([change for change in self.db.changes if "read_only" not in change and "wsrep_mode" not in change], twin.changes, step)
            self.assertEqual(kill.call_count, member.server.kill.call_count, step)
            self.advance(pick(0.25, 0.25, 0.25, 1.5, 1.75))
            proxy, member.history = pick("p", "q"), self.state.history
            self.assertEqual(self.state.check_write(proxy, self.now) == OPEN, member.serves("/write", proxy), step)
            self.assertEqual(self.state.check_read(self.now) == OPEN, member.serves("/read", proxy), step)
            status = self.state.status(self.volume.inspect(), self.now)
            self.assertEqual({key: status[key] for key in status.keys() - {"max_connections", "full", "throttled", "clears_bans"}}, member.status(), step)
            seen |= {key for key, value in status.items() if value} | {change.split()[0] for change in twin.changes}
        self.assertLessEqual({"awaits", "followed", "donor", "KILL", "UPDATE", "SET"}, seen)
        kill.assert_called()

    def test_a_joining_member_reports_the_same(self):
        pick, member, state = self.pick, self.old.Member(), self.state
        member.server = object()
        for case in range(100):
            self.fill_volume({f"mysql/{name}": pick("", None) for name in ("sst_in_progress", ".sst/part", ".sst/xtrabackup_checkpoints")}, 50)
            member.begun = state.started_at = self.now - pick(19, 20, 51)
            member.grew = state.resized_at = self.now - pick(119, 120)
            member.given = state.donor_available = pick(True, False)
            member.recovering = state.recovering = self.sometimes()
            self.assertEqual(state.status(self.volume.inspect(), self.now), member.status(), case)
