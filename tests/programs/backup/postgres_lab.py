"""PostgreSQL members with their backup containers. The tests do Patroni's work, so that they control each failover."""
import time
import uuid
from pathlib import Path

from lab import (
    LINEAGE,
    Lab,
    backup_work,
    docker,
    now_ms,
    source,
    stage_work,
    wait,
)
from link import Link

KIND = Path(__file__).resolve().parents[3] / "coordinator/kinds/src/postgres"
UID = 5432
SETTINGS = """
listen_addresses = ''
archive_mode = on
archive_command = '/bin/sh /muster/pgbackrest-spool.sh %p %f'
wal_keep_size = 128MB
max_wal_size = 64MB
min_wal_size = 32MB
shared_buffers = 16MB
wal_retrieve_retry_interval = 200ms
"""
TABLES = """CREATE TABLE ledger (entry text); CREATE INDEX ON ledger (entry);
CREATE SCHEMA muster; CREATE TABLE muster.heartbeat AS SELECT now() AS at;"""


class Member:
    """A container for a server, and its sidecar."""

    def __init__(self, lab, volume, lineage=LINEAGE):
        self.lab, self.volume, self.link, self.lineage = lab, volume, Link(), lineage
        lab.addCleanup(self.link.cut)
        self.socket = f"/sockets/{uuid.uuid4().hex[:6]}"
        self.name = lab.start(lab.recipe, UID, {"/data": volume, "/muster:ro": KIND, "/sockets": lab.sockets}, "sleep", "infinity",
                              options=[f"--tmpfs=/run/postgresql:size=1m,uid={UID},gid={UID}"])
        self.start_sidecar()

    def start_sidecar(self):
        self.sidecar = self.lab.container(self.lab.recipe, "postgres", uid=UID, mounts={"/data": self.volume}, volumes={"data": "/data"},
                                          repository=self.link.repository(self.lab.path), engine={"tails": self.lab.tails})
        self.sidecar.assign(lineage=self.lineage)

    def shell(self, script, text=None):
        return docker("exec", "-i", "--env=PGDATA=/data/pgdata", "--env=PGHOST=/data", self.name, "sh", "-ec", script, text=text).strip()

    def sql(self, statements):
        return self.shell("psql -XAtq -v ON_ERROR_STOP=1", statements)

    def start(self):
        self.shell(f"cat >>$PGDATA/postgresql.conf; mkdir -p {self.socket}; pg_ctl start -l /tmp/log -o '-k /data,{self.socket}'", SETTINGS)
        return self

    def clone(self, primary):
        self.shell(f"pg_basebackup -h {primary.socket} -D $PGDATA -R -c fast")
        return self.start()

    def follow(self, primary):
        self.sql(f"ALTER SYSTEM SET primary_conninfo = 'host={primary.socket}'; SELECT pg_reload_conf()")

    def catch_up(self, primary):
        end = primary.sql("SELECT pg_current_wal_flush_lsn()")
        wait("the standby", lambda: self.sql(f"SELECT pg_last_wal_replay_lsn() >= '{end}'") == "t")

    def kill(self):
        """As if its host had lost power."""
        docker("kill", self.name, self.sidecar.name)

    def write(self, entry, switch=False):
        """Returns an instant after this write and before the next."""
        self.sql(f"INSERT INTO ledger VALUES ('{entry}'); UPDATE muster.heartbeat SET at = now();" + switch * "SELECT pg_switch_wal()")
        instant = now_ms()
        time.sleep(0.005)
        return instant

    def write_segments(self, count):
        """Full segments, which a sparse file does not shrink."""
        self.sql(count * "SELECT pg_logical_emit_message(true, 'test', repeat('x', 16000000)); SELECT pg_switch_wal(); CHECKPOINT;")

    def archive(self, what, check):
        def reached():
            report = self.sidecar.report()["archive"]
            assert report and check(report), f"{report}\n{self.sidecar.logs()}"
            return report
        return wait(what, reached, 90)

    def drain(self):
        """Archives everything that was written."""
        self.sql("SELECT pg_current_xact_id(); SELECT pg_switch_wal()")
        waiting = "find /data/pgdata/pg_wal/archive_status -name '*.ready'; find /data/spool -name '0*'"
        wait("an empty spool", lambda: self.shell(waiting) == "", 90)

    def archive_tail(self):
        """Archives everything that was written, as a restore requests it."""
        flush = now_ms()
        self.sidecar.assign(lineage=self.lineage, flush=flush)
        self.archive("the tail", lambda archive: (archive["archived_to"] or 0) >= flush)

    def back_up(self, **work):
        """Returns when the backup's window has begun."""
        backup = self.sidecar.order(backup_work(**work), lineage=self.lineage)["backup"]
        time.sleep(max(0, backup["finished"] - now_ms()) / 1000)
        return backup


class PostgresLab(Lab):
    version = "17"
    tails = True

    def setUp(self):
        super().setUp()
        self.recipe, self.sockets = f"backup-postgres-{self.version}", self.directory(UID)

    def volume(self, size="2g"):
        name = f"{self.path}-{uuid.uuid4().hex[:6]}"
        docker("volume", "create", "--opt=type=tmpfs", "--opt=device=tmpfs", f"--opt=o=size={size},uid={UID},gid={UID},mode=700", name)
        self.addCleanup(docker, "volume", "rm", name, check=False)
        return name

    def primary(self, size="2g"):
        member = Member(self, self.volume(size))
        member.shell("initdb --data-checksums --no-sync -E UTF8")
        member.start().sql(TABLES)
        return member

    def standby(self, primary):
        return Member(self, self.volume()).clone(primary)

    def worker(self, size="2g", **config):
        volume = self.volume(size)
        config = {"volumes": {"data": "/data"}, "engine": {"version": self.version}, **config}
        worker = self.container(self.recipe, "postgres", "restore", UID, {"/data": volume}, **config)
        worker.volume = volume
        return worker

    def restored(self, worker, *target, thorough=False, assignment=None, **origin):
        """Stages a restore, and returns the ledger's entries."""
        worker.staged = worker.order(stage_work(source(*target, **origin), thorough), **assignment or {})
        script = """export PGDATA=/data/pgdata; pg_ctl start -s -l /tmp/log -o "-k /tmp -h '' -c archive_mode=off"
                    psql -XAt -h /tmp -c 'SELECT entry FROM ledger ORDER BY 1'; pg_ctl stop -s"""
        return worker.exec("sh", "-ec", script).split()

    def refused(self, worker, *target, **origin):
        return worker.order(stage_work(source(*target, **origin)), expect="failed")["error"]["code"]

    def segments(self):
        """The paths of the complete WAL segments, oldest first."""
        return sorted(path for path in self.objects("/archive/") if path.endswith(".zst"))

    def inventory(self):
        if not hasattr(self, "reader"):
            self.reader = self.platform()
        lineage = self.reader.command("list", "db")["lineages"][-1]
        self.assertIsNone(lineage["error"])
        return lineage
