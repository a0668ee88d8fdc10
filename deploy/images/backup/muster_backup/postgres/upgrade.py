"""A major upgrade: copies a stopped cluster, and runs pg_upgrade on the copy. The original is only read."""

import shutil
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from .. import process
from ..config import WORK, Config
from ..driver import Result, Run
from ..errors import Failure, require_space
from . import handover
from .server import Server, bindir, control_data

SCRATCH = WORK / "upgrade"
# For the new cluster's catalogs and WAL. Indexes that are rebuilt need space beyond this.
NEW_CLUSTER_BYTES = 256 << 20
JOBS = "--jobs=2"
LOGICAL_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' ORDER BY 1"
# Each index with the collations of its columns, expressions and predicate. pg_upgrade keeps the OIDs of indexes, but not the
# versions that were recorded for built-in collations, so the old cluster has to be asked for those.
INDEX_COLLATIONS = """
WITH used AS (
  SELECT indexrelid AS index, unnest(indcollation) AS collation FROM pg_index
  UNION SELECT objid, refobjid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_collation'::regclass)
SELECT used.index, c.collname, CASE c.collprovider WHEN 'd' THEN {of_database} ELSE {of_collation} END
FROM used JOIN pg_class i ON i.oid = used.index AND i.relkind = 'i' AND i.relpersistence <> 't' AND i.oid >= 16384
  JOIN pg_collation c ON c.oid = used.collation JOIN pg_database d ON d.datname = current_database()
"""
RECORDED = INDEX_COLLATIONS.format(of_database="d.datcollversion", of_collation="c.collversion")
ACTUAL = INDEX_COLLATIONS.format(of_database="pg_database_collation_actual_version(d.oid)", of_collation="pg_collation_actual_version(c.oid)")
REFRESH_VERSIONS = r"""
SELECT format('ALTER COLLATION %s REFRESH VERSION', oid::regcollation) FROM pg_collation
WHERE oid >= 16384 AND collencoding IN (-1, pg_char_to_encoding(getdatabaseencoding())) AND collversion <> pg_collation_actual_version(oid)
\gexec
SELECT format('ALTER DATABASE %I REFRESH COLLATION VERSION', datname) FROM pg_database
WHERE datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)
\gexec
"""
# Muster sets this parameter of Debian's builds, which PostgreSQL 18 rejects. The new primary sets the one that its version has.
RESET_EXTENSION_PATH = r"SELECT format('ALTER ROLE postgres RESET %I', name) FROM pg_settings WHERE name = 'extension_destdir' \gexec"
OUTDATED_EXTENSIONS = "SELECT quote_ident(name), default_version FROM pg_available_extensions WHERE installed_version <> default_version ORDER BY 1"


def rehearse(config: Config, run: Run, staged: Result) -> Result:
    """Upgrades the cluster that was just restored. It is copied too, so that the time is that of a real upgrade."""
    source = Path(config.volumes["data"], "staged")
    shutil.rmtree(source, ignore_errors=True)
    source.with_name("pgdata").rename(source)
    result = _upgrade(config, run, source, run.work["upgrade_to"], consume=True)
    shutil.rmtree(source)
    return replace(staged, checks=staged.checks + result.checks, upgrade_ms=result.upgrade_ms)


def upgrade(config: Config, run: Run) -> Result:
    """Upgrades the stopped primary's data, and leaves a cluster that a new Patroni adopts."""
    return _upgrade(config, run, Path(config.source_volumes["data"], "pgdata"), run.work["to"], consume=False)


def _upgrade(config: Config, run: Run, source: Path, to: str, consume: bool) -> Result:
    started = time.monotonic()
    old, new = Path(config.volumes["data"], "old"), Path(config.volumes["data"], "pgdata")
    for leftover in (old, new, SCRATCH):
        shutil.rmtree(leftover, ignore_errors=True)
    SCRATCH.mkdir()
    version, control = _inspect(source, to)
    parameters = config.engine.get("parameters") or {}
    _copy(run, source, old, control["Latest checkpoint's REDO WAL file"], consume)
    run.progress("reading the old catalogs")
    (old / "postgresql.auto.conf").write_text("")
    # The server refuses to start with fewer slots, or a lower WAL level, than its slots need.
    for_slots = {"wal_level": "logical", "max_replication_slots": len(list((old / "pg_replslot").iterdir())) + 100}
    with Server(old, SCRATCH / "server", bindir(version), {**parameters, **for_slots}) as server:
        server.start()
        notes = [f"the logical slot {name} was not carried over" for (name,) in server.query(LOGICAL_SLOTS)]
        recorded = {name: server.query(RECORDED, name) for name in server.databases()}
        server.query(RESET_EXTENSION_PATH)
        server.stop()
    handover.clean(old)
    _pg_upgrade(run, (old, version), (new, to), control, parameters)
    shutil.rmtree(old)
    with Server(new, SCRATCH / "server", bindir(to), parameters) as server:
        server.start()
        for database, collations in recorded.items():
            notes += _adapt(run, server, database, collations)
        notes += [f"the subscription {name} is disabled" for (name,) in server.query("SELECT subname FROM pg_subscription WHERE NOT subenabled")]
        run.progress("analyzing")
        process.run([str(bindir(to) / "vacuumdb"), "--all", "--analyze-only", "--quiet", JOBS], server.environment())
        server.stop()
    handover.clean(new)
    return Result(checks=[f"pg_upgrade from {version} to {to}", *notes[:20]], upgrade_ms=int((time.monotonic() - started) * 1000))


def _inspect(source: Path, to: str) -> tuple[str, dict[str, str]]:
    """The cluster's version and control data, if it can be upgraded."""
    if not (source / "PG_VERSION").is_file():
        raise Failure("no-data", "the primary's volume has no PostgreSQL cluster")
    version = (source / "PG_VERSION").read_text().strip()
    if not all(major.isdigit() and bindir(major).is_dir() for major in (version, to)) or int(version) >= int(to):
        raise Failure("unsupported-upgrade", f"this image cannot upgrade PostgreSQL {version[:20]} to {to}")
    control = control_data(source, version)
    # A standby's state is `shut down in recovery`, and its data may lack writes.
    if (state := control["Database cluster state"]) != "shut down":
        raise Failure("not-shut-down", f"the data is not that of a cleanly stopped primary: its state is `{state}`",
                      "run CHECKPOINT, so that the server stops sooner, and start the upgrade again")
    if any((source / "pg_tblspc").iterdir()):
        raise Failure("unsupported-upgrade", "the cluster has tablespaces", "move their tables to `pg_default`, and drop them")
    return version, control


def _copy(run: Run, source: Path, target: Path, checkpoint: str, consume: bool) -> None:
    """With `consume`, each file is deleted once it is copied."""
    # After a clean shutdown only the last checkpoint record is read, which can span two segments.
    segments = sorted(path for path in (source / "pg_wal").glob("?" * 24) if path.name >= checkpoint)[:2]
    paths = [path for path in source.rglob("*") if path.is_dir() or path.relative_to(source).parts[0] != "pg_wal"] + segments
    total, copied = sum(path.stat().st_size for path in paths), 0
    require_space(target.parent, NEW_CLUSTER_BYTES + (0 if consume else total))
    target.mkdir(mode=0o700)
    for path in sorted(paths):
        copy = target / path.relative_to(source)
        copied += path.stat().st_size
        if path.is_dir():
            copy.mkdir(mode=0o700)
            continue
        shutil.copy(path, copy)
        if consume:
            path.unlink()
        run.progress("copying the data", 100 * copied / total)


def _pg_upgrade(run: Run, old: tuple[Path, str], new: tuple[Path, str], control: Mapping[str, str], parameters: Mapping[str, object]) -> None:
    (old_data, version), (data, to) = old, new
    run.progress("creating the new cluster")
    checksums = ["--data-checksums"] if control["Data page checksum version"] != "0" else ["--no-data-checksums"] * (int(to) >= 18)
    # pg_upgrade replaces this encoding and locale with those of the old cluster.
    process.run([str(bindir(to) / "initdb"), f"--pgdata={data}", "--username=postgres", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync",
                 "--auth-local=peer", "--auth-host=reject", f"--wal-segsize={int(control['Bytes per WAL segment']) >> 20}", *checksums])
    (old_data / "postgresql.conf").write_text("")
    (old_data / "pg_hba.conf").write_text("local all postgres peer\n")
    # Not as options of pg_upgrade, which passes those through a shell.
    settings = "".join("{} = '{}'\n".format(name, str(value).replace("\\", "\\\\").replace("'", "''")) for name, value in parameters.items())
    for cluster in (old_data, data):
        (cluster / "postgresql.auto.conf").write_text(settings)
    run.progress("running pg_upgrade")
    output: list[str] = []
    try:
        # It runs all checks of `--check` first. The links are into the copy.
        process.run([str(bindir(to) / "pg_upgrade"), "--link", JOBS, "--username=postgres", f"--socketdir={SCRATCH}", f"--old-datadir={old_data}",
                     f"--new-datadir={data}", f"--old-bindir={bindir(version)}", f"--new-bindir={bindir(to)}"],
                    {"LC_MESSAGES": "C"}, on_line=output.append, cwd=SCRATCH)
    except process.ToolError as error:
        raise _refusal(output + error.tail, data / "pg_upgrade_output.d") from error


def _refusal(output: list[str], reports: Path) -> Failure:
    """The objects that pg_upgrade lists in files come first, because the message has a limited length."""
    listed = [" ".join(path.read_text(errors="replace")[:200].split()) for path in sorted(reports.glob("*/*.txt"))]
    logged = [line for path in sorted(reports.glob("*/log/*.log")) for line in path.read_text(errors="replace").splitlines()
              if "ERROR:" in line or "FATAL:" in line]
    print(*output, *logged, sep="\n", flush=True)
    passed = max((index for index, line in enumerate(output) if line.rstrip().endswith(" ok")), default=-1)
    # After an error, pg_upgrade stops the server, which ends the other jobs' sessions with FATAL.
    causes = [line for line in logged if "ERROR:" in line] or logged
    detail = " ".join(" ".join([*listed, *([] if listed else causes[-1:]), *output[passed + 1:]]).split())
    return Failure("upgrade-refused", f"pg_upgrade failed: {detail}", "change this in the running service, and rehearse the upgrade again")


def _adapt(run: Run, server: Server, database: str, recorded: list[list[str]]) -> list[str]:
    """Updates a database's extensions, and rebuilds the indexes whose sort order may have changed."""
    run.progress("updating extensions")
    notes = []
    for name, version in server.query(OUTDATED_EXTENSIONS, database):
        server.query(f"ALTER EXTENSION {name} UPDATE", database)
        notes.append(f"{database}: updated the extension {name} to {version}")
    actual = {tuple(row) for row in server.query(ACTUAL, database)}
    stale = sorted({int(index) for index, collation, version in recorded if version and (index, collation, version) not in actual})
    for done, index in enumerate(stale):
        run.progress("rebuilding indexes", 100 * done / len(stale))
        server.query(f"SELECT format('REINDEX INDEX %s', {index}::regclass) \\gexec", database)
    server.query(REFRESH_VERSIONS, database)
    return notes + [f"{database}: rebuilt {len(stale)} indexes whose collation has a new version"] * bool(stale)
