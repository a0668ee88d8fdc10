"""Fills the worker's volume from a backup or from a stopped member, ready for the first member of a new service."""
import contextlib
import shutil
import subprocess
import time
from pathlib import Path

from .. import process
from ..config import Config, Location
from ..driver import Result, Run
from ..errors import Failure, damaged, require_space
from ..process import ToolError
from ..restic import Restic
from . import applier, catalog, clone, replay, server
from .backup import size_of
from .catalog import Base
from .client import Client, data_directory, series

# Files that belong to a member or to its cluster, not to the data.
NOT_DATA = ("galera.cache", "grastate.dat", "gvwstate.dat", "GRA_*.log", "ibtmp1", f"{catalog.LOG_NAME}.*", "*backup_galera_info")
# The redo log and the temporary tablespace of the temporary server.
SERVER_FILES = 128 << 20


def stage(config: Config, location: Location, run: Run) -> Result:
    restic, directory = Restic(location), data_directory(config)
    run.progress("choosing a backup")
    bases = catalog.bases(restic)
    info = run.source.choose([base.info for base in bases])
    base = next(base for base in bases if base.info is info)
    own = require_version(run.work.get("upgrade_to"))
    prepare = preparer(base, own)
    wanted = replay.plan(location, base, run)
    clear(directory.parent)
    # The logs are stored once, and add about as much to the tables.
    require_space(directory.parent, info.bytes + SERVER_FILES + 2 * sum(log.size for log in wanted.logs))
    started = time.monotonic()
    extract(restic, base, directory, run)
    start = replay.start_position(directory) if wanted.logs else None
    run.progress("preparing the data")
    try:
        process.run([*prepare, "--no-defaults", "--prepare", "--use-memory=128M", f"--target-dir={directory}"])
    except ToolError as error:
        raise damaged(error.detail) from None
    remove_member_files(directory)
    if start:
        run.progress("downloading the binary log")
        replay.download(location, wanted.logs)
    result = Result(info, restored_to=wanted.reaches, warnings=restic.unreadable_snapshots())
    run.progress("starting a temporary server")
    with server.running(config, *(applier.SERVER_OPTIONS if start else ())) as client:
        if series(info.version) < series(own):
            result.checks.append(upgrade_tables(client, run, own))
            result.upgrade_ms = int((time.monotonic() - started) * 1000)
        if start:
            run.progress("replaying the binary log")
            result.warnings += replay.replay(client, wanted, start, run)
            result.checks.append(f"replayed {sum(log.number >= start.log for log in wanted.logs)} binary logs")
        result.warnings += server.warnings(client)
        result.checks.append(check_heartbeat(client, base))
        if run.work.get("thorough"):
            run.progress("checking the tables")
            result.checks.append(server.check_tables(client))
        client.rows(server.DETACH)
    shutil.rmtree(applier.DIRECTORY, ignore_errors=True)
    if run.work["action"] == "clone":
        clone.prepare(config, run, result)
    finish(config, run)
    return result


def upgrade(config: Config, run: Run) -> Result:
    own = require_version(run.work["to"])
    source, directory = Path(config.source_volumes["data"]) / "mysql", data_directory(config)
    if not (source / "ibdata1").exists() or (source / ".sst").exists():
        raise Failure("no-data", "the member's volume holds no complete database", "check `muster status`")
    clear(directory.parent)
    started, total = time.monotonic(), size_of(source) + sum(file.stat().st_size for file in source.glob("ib_logfile*"))
    require_space(directory.parent, total + SERVER_FILES)
    copied = 0

    def copy(origin: str, target: str) -> None:
        nonlocal copied
        run.progress("copying the data", 100 * copied / total)
        copied += Path(shutil.copy(origin, target)).stat().st_size

    shutil.copytree(source, directory, copy_function=copy, ignore=lambda path, names: member_files(source) if path == str(source) else [])
    with server.running(config) as client:
        checks = [upgrade_tables(client, run, own)]
        client.rows(server.DETACH)
    finish(config, run)
    return Result(checks=checks, upgrade_ms=int((time.monotonic() - started) * 1000))


def require_version(wanted: str | None) -> str:
    """The version of this image's server."""
    own = server.own_version()
    if wanted and series(wanted) != series(own):
        raise Failure("unsupported-version", f"this backup image has MariaDB {own}, not {wanted}", "set `backup.image` to an image of the new version")
    return own


def preparer(base: Base, own: str) -> list[str]:
    """The mariadb-backup of the backup's own series."""
    theirs = series(base.info.version)
    if theirs == series(own):
        return ["mariadb-backup"]
    older = Path("/opt/mariadb-{}.{}".format(*theirs))
    for loader in older.glob("ld-linux*"):
        return [str(loader), "--library-path", str(older), str(older / "mariadb-backup")]
    raise Failure("newer-version" if theirs > series(own) else "unsupported-version",
                  f"backup {base.info.id} is of MariaDB {base.info.version}, which MariaDB {own} cannot restore",
                  "restore it into a service of that version with --as, or choose another backup")


def clear(volume: Path) -> None:
    for entry in volume.iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()


def member_files(directory: Path) -> list[str]:
    return [file.name for pattern in NOT_DATA for file in directory.glob(pattern) if file.is_file()]


def remove_member_files(directory: Path) -> None:
    for name in member_files(directory):
        (directory / name).unlink()


def extract(restic: Restic, base: Base, directory: Path, run: Run) -> None:
    directory.mkdir(0o750)
    done = 0
    dump = restic.argv("--no-lock", "dump", base.snapshot, f"/{catalog.STREAM}")
    with process.start(["mbstream", "-x", "-C", str(directory)], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as unpack:
        assert unpack.stdin
        try:
            # If mbstream ends early, its own exit code is the error.
            with contextlib.suppress(BrokenPipeError), process.start(dump, restic.env) as download:
                assert download.stdout
                while chunk := download.stdout.read(1 << 20):
                    unpack.stdin.write(chunk)
                    done += len(chunk)
                    run.progress("downloading the backup", 100 * done / base.info.bytes)
        except ToolError as error:
            raise damaged(error.detail) from None


def upgrade_tables(client: Client, run: Run, version: str) -> str:
    run.progress("upgrading the system tables")
    process.run(client.argv("mariadb-upgrade", "--force", "--silent"))
    return f"mariadb-upgrade to {version} succeeded"


def check_heartbeat(client: Client, base: Base) -> str:
    found = client.heartbeats()
    if found < base.heartbeats:
        raise damaged(f"it has {found} heartbeat writes, but the member had {base.heartbeats} before the backup started")
    return "the data has every heartbeat write from before the backup"


def finish(config: Config, run: Run) -> None:
    if config.engine["galera"]:
        run.progress("assigning a new cluster UUID")
        server.start_new_cluster(config)
