"""The tails of PostgreSQL's WAL: archiving without forced segment switches, and restores that end in an open segment."""
import contextlib
import re
import socket
import threading
import time
from pathlib import Path

from lab import LINEAGE, docker, now_ms, wait
from postgres_lab import Member, PostgresLab

IMAGES = ["backup", "backup-postgres-15", "backup-postgres-17"]
OPEN_SEGMENT = "SELECT pg_walfile_name(pg_current_wal_insert_lsn())"
# Arguments: a segment, and the length of the tail that replaces its first piece.
PUSH_CUT_TAIL = f"""
import sys
from muster_backup.config import Config
from muster_backup.postgres import pgbackrest, tail, wal
content = open(f"/data/pgdata/pg_wal/{{sys.argv[1]}}", "rb").read(int(sys.argv[2]))
tail.push(pgbackrest.PgBackRest(Config.read().location("db", "{LINEAGE}")), tail.Tail(wal.Segment.parse(sys.argv[1]), content), 0)
"""
# Arguments: a segment, and lengths. Prints the offset of the last commit of each such tail.
LAST_COMMITS = """
import sys
from muster_backup.postgres import wal
content = open(f"/data/pgdata/pg_wal/{sys.argv[1]}", "rb").read()
for length in sys.argv[2:]:
    commit = wal.last_commit(content[:int(length)], wal.Segment.parse(sys.argv[1]))
    print(commit.lsn % wal.SEGMENT_BYTES if commit else 0)
"""


def write_megabytes(member: Member, count: float) -> None:
    member.sql(f"SELECT pg_logical_emit_message(true, 'test', repeat('x', {int(count * 2**20)}))")


def probe_timeout(member: Member) -> str:
    """Runs the member's probe, and returns `archive_timeout`."""
    member.shell("sh /muster/archive-timeout.sh")
    time.sleep(0.3)
    return member.sql("SHOW archive_timeout")


def set_timeout(member: Member, seconds: int) -> None:
    """As Patroni does."""
    member.shell(f"echo 'archive_timeout = {seconds}' >>$PGDATA/postgresql.conf; pg_ctl reload")


def replace_sidecar(member: Member) -> None:
    docker("kill", member.sidecar.name)
    member.start_sidecar()


class Tails(PostgresLab):
    def test_a_lost_volume_is_restored_to_the_last_minute(self) -> None:
        member = self.primary()
        first = member.back_up()
        member.write("a")
        write_megabytes(member, 2.5)
        member.archive_tail()
        after_b = member.write("b")
        segment = member.sql(OPEN_SEGMENT)
        write_megabytes(member, 1)
        member.write("c")
        written = now_ms()
        member.write("d")
        member.archive("the next tail, which nothing requests", lambda archive: archive["archived_to"] >= written)
        self.assertLess(now_ms() - written, 70_000)
        self.assertEqual(member.sql(OPEN_SEGMENT), segment)
        member.kill()
        self.assertEqual(sorted(Path(path).name for path in self.objects(f"/{segment}")), [f"{segment}.00.tail", f"{segment}.02.tail"])
        worker = self.worker()
        self.assertEqual([self.restored(worker, after_b), self.restored(worker, thorough=True)], [list("ab"), list("abcd")])
        self.assertEqual(self.inventory()["windows"], [{"from": first["finished"], "to": worker.staged["restored_to"] - 1}])

    def test_pieces_are_encrypted_and_expire_with_their_segment(self) -> None:
        member = self.primary()
        member.back_up()
        member.write("a")
        member.archive_tail()
        piece = max(self.objects(".tail"))
        self.assertTrue(self.rclone("cat", f"repository:{piece}").startswith(b"Salted__"))
        member.back_up(full=True)
        self.assertIn(piece, self.objects(".tail"))
        member.back_up(expire_before=now_ms())
        self.assertNotIn(piece, self.objects(".tail"))


class TailsOn15(Tails):
    version = "15"


class Damage(PostgresLab):
    def test_a_commit_that_is_cut_is_no_recovery_target(self) -> None:
        member = self.primary()
        member.back_up()
        member.write("a")
        # The commit record of so many subtransactions spans pages.
        member.sql("BEGIN;" + 5000 * "SAVEPOINT s; INSERT INTO ledger VALUES ('cut'); RELEASE s;" + "COMMIT")
        segment = member.sql(OPEN_SEGMENT)
        member.write("b")
        docker("pause", member.name)
        member.sidecar.assign(lineage=None)
        dump = member.sidecar.exec("pg_waldump", f"/data/pgdata/pg_wal/{segment}", check=False).stdout
        records = [(int(lsn, 16) % 2**24, int(size), kind) for size, lsn, kind in re.findall(r"/ *(\d+), tx:.* lsn: 0/(\w+),.*? desc: (\w+)", dump)]
        start, size, _ = max((record for record in records if record[2] == "COMMIT"), key=lambda record: record[1])
        previous = max(offset for offset, _, kind in records if kind == "COMMIT" and offset < start)
        pages = range(start // 8192 * 8192 + 8192, start + size, 8192)
        end = next(offset for offset, _, _ in records if offset > start)
        cuts = [start, start + 8, start + 24, start + 40, *(page + extra for page in pages for extra in (0, 8, 24, 32)), end - 32]
        cuts = [cut for cut in cuts if cut <= end - 32]
        self.assertGreater(len(pages), 1)
        found = member.sidecar.exec("python3", "-c", LAST_COMMITS, segment, *map(str, [*cuts, end])).split()
        self.assertEqual(list(map(int, found)), [previous] * len(cuts) + [start])
        self.assertLess(end, 2**21)
        member.sidecar.exec("python3", "-c", PUSH_CUT_TAIL, segment, str(pages[0]))
        self.assertEqual(self.restored(self.worker()), ["a"])

    def test_a_damaged_tail_is_an_error_until_its_segment_replaces_it(self) -> None:
        member = self.primary()
        member.back_up()
        after_a = member.write("a")
        for entry in "bcd":
            write_megabytes(member, 1)
            member.write(entry)
            member.archive_tail()
        # Any further upload, such as the periodic one, adds a fourth piece. With this one, it always exists.
        member.archive_tail()
        docker("kill", member.sidecar.name)
        first, second, third, _ = sorted(self.objects(f"/{member.sql(OPEN_SEGMENT)}"))
        worker = self.worker()
        self.rclone("moveto", f"repository:{second}", "repository:aside")
        self.assertEqual(self.refused(worker), "backup-damaged")
        self.rclone("moveto", "repository:aside", f"repository:{second}")
        self.damage(third)
        self.assertEqual([self.refused(worker), self.restored(worker, after_a)], ["backup-damaged", ["a"]])
        member.start_sidecar()
        wait("the complete segment", lambda: self.objects(first.replace(".00.tail", "-")))
        self.assertEqual(self.restored(worker), list("abcd"))

    def test_a_tail_does_not_fill_a_gap(self) -> None:
        member = self.primary()
        member.back_up()
        after_a = member.write("a")
        segment = member.sql(OPEN_SEGMENT)
        member.archive_tail()
        after_b = member.write("b", switch=True)
        member.write("c")
        member.archive_tail()
        member.kill()
        self.rclone("deletefile", f"repository:{self.objects(f'/{segment}-')[0]}")
        worker = self.worker()
        self.assertEqual([self.refused(worker), self.refused(worker, after_b)], ["archive-gap"] * 2)
        self.assertEqual(self.restored(worker, after_a), ["a"])
        self.assertTrue(after_a <= self.inventory()["windows"][0]["to"] < after_b)


class Failover(PostgresLab):
    def test_the_new_timeline_has_only_a_tail(self) -> None:
        old = self.primary()
        new = self.standby(old)
        old.back_up()
        after_a = old.write("a")
        new.catch_up(old)
        new.sql("ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf()")
        wait("the end of replication", lambda: old.sql("SELECT count(*) FROM pg_stat_replication") == "0")
        old.write("lost")
        old.archive_tail()
        old.kill()
        worker = self.worker()
        self.assertEqual(self.restored(worker), ["a", "lost"])
        new.sql("SELECT pg_promote()")
        after_b = new.write("b")
        new.write("c")
        new.archive_tail()
        new.kill()
        (piece,) = self.objects("/0000000200000000/")
        self.assertEqual([self.restored(worker, at) for at in (after_a, after_b, "latest")], [["a"], list("ab"), list("abc")])
        self.damage(piece)
        self.assertEqual(self.refused(worker), "backup-damaged")

    def test_a_promoted_member_that_lost_is_not_followed(self) -> None:
        primary = self.primary()
        loser = self.standby(primary)
        primary.back_up()
        loser.catch_up(primary)
        loser.sql("SELECT pg_promote()")
        loser.write("abandoned")
        loser.archive_tail()
        loser.kill()
        primary.write("a")
        primary.archive_tail()
        self.assertEqual(self.restored(self.worker()), ["a"])

    def test_a_second_promotion_at_the_same_position_keeps_the_first_tail(self) -> None:
        old = self.primary()
        first, second = self.standby(old), self.standby(old)
        old.back_up()
        old.shell("pg_ctl stop")
        first.sql("SELECT pg_promote()")
        first.write("a")
        first.archive_tail()
        first.kill()
        second.sql("SELECT pg_promote()")
        second.write("other")
        archive = second.archive("the conflict", lambda archive: archive["needs_lineage"])
        self.assertIn("tail", archive["error"]["message"])
        self.assertEqual(self.restored(self.worker()), ["a"])


class Timeout(PostgresLab):
    tails = False

    def test_it_is_raised_only_while_tails_are_archived(self) -> None:
        # Without tails, the repository is that of an earlier version.
        member = self.primary()
        set_timeout(member, 60)
        member.back_up()
        member.write("a")
        member.archive_tail()
        self.assertEqual((probe_timeout(member), self.objects(".tail")), ("1min", []))
        self.tails = True
        replace_sidecar(member)
        member.write("b")
        member.archive_tail()
        self.assertEqual(probe_timeout(member), "1h")
        self.assertEqual(self.restored(self.worker()), list("ab"))

        def age_lease() -> None:
            member.shell("touch -d '76 seconds ago' /data/spool/tail-lease")

        member.link.cut()
        member.sidecar.assign(flush=now_ms())
        member.archive("the outage", lambda archive: archive["error"])
        age_lease()
        wait("the lease during an outage", lambda: probe_timeout(member) == "1h", 20)
        member.link.restore()
        member.sql("ALTER SYSTEM SET work_mem = '5MB'")
        self.tails = False
        replace_sidecar(member)
        age_lease()
        self.assertEqual((probe_timeout(member), member.sql("SHOW work_mem")), ("1min", "5MB"))

    def test_commits_do_not_wait_for_a_standby_on_a_slow_link(self) -> None:
        primary = self.primary()
        standby = self.standby(primary)
        standby.sql(f"ALTER SYSTEM SET primary_conninfo = 'host={self.throttled(primary)}'; SELECT pg_reload_conf()")
        primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()")
        set_timeout(primary, 5)

        def longest_commit() -> float:
            primary.write("caught up")
            script = """cd /tmp; rm -f commits.*; echo "INSERT INTO ledger VALUES ('x')" >insert.sql
                        pgbench --no-vacuum --file=insert.sql --rate=50 --time=12 --log --log-prefix=commits >/dev/null; cat commits.*"""
            return max(int(fields[2]) - int(fields[6]) for fields in map(str.split, primary.shell(script).splitlines())) / 1e6

        with_switches = longest_commit()
        self.tails = True
        replace_sidecar(primary)
        wait("the raised timeout", lambda: probe_timeout(primary) == "1h")
        with_tails = longest_commit()
        self.assertTrue(with_switches > 3 and with_tails < 1.5, (with_switches, with_tails))

    def throttled(self, member: Member) -> str:
        """The directory of a socket that forwards to the member's at 4 MB/s."""
        (self.sockets / "slow").mkdir()
        listener = socket.socket(socket.AF_UNIX)
        self.addCleanup(listener.close)
        listener.bind(str(self.sockets / "slow/.s.PGSQL.5432"))
        (self.sockets / "slow/.s.PGSQL.5432").chmod(0o777)
        listener.listen()

        def copy(origin: socket.socket, target: socket.socket) -> None:
            with contextlib.suppress(OSError), origin:
                while data := origin.recv(1 << 16):
                    time.sleep(len(data) / 4e6)
                    target.sendall(data)

        def accept() -> None:
            with contextlib.suppress(OSError):
                while True:
                    client, server = listener.accept()[0], socket.socket(socket.AF_UNIX)
                    server.connect(str(self.sockets / Path(member.socket).name / ".s.PGSQL.5432"))
                    for ends in ((client, server), (server, client)):
                        threading.Thread(target=copy, args=ends, daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()
        return "/sockets/slow"
