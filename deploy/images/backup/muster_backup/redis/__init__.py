"""Redis and Valkey: an RDB file of each shard, in one restic snapshot."""
import errno
import functools
import json
import shutil
import time
from dataclasses import asdict

from ..config import WORK, Json, Location
from ..driver import BackupInfo, Driver, Inventory, Result, Run, write_json
from ..errors import Failure, human
from ..restic import reporting
from ..snapshots import Snapshots
from .copy import Copier
from .load import masters_without_limits, persist
from .private import keyspace, private_server
from .resp import Connection, ReplyError
from .topology import SLOTS, Service, Shard, retrying, version_of

FILES = WORK / "rdb"
# Describes the RDB files beside it, and is part of the snapshot.
INDEX = FILES / "shards.json"
# The backup that FILES holds, once it has passed the checks.
STAGED = WORK / "staged.json"
# A replica that needs longer to catch up is not used.
CATCH_UP_SECONDS = 5
# The size of the same keys varies by this factor with the history of a server.
SIZE_TOLERANCE = 1.1


def empty_files() -> None:
    STAGED.unlink(missing_ok=True)
    shutil.rmtree(FILES, ignore_errors=True)
    FILES.mkdir()


def release(version: str) -> list[int]:
    """The major and minor version. The file format does not change within them."""
    return [int(number) for number in version.split(".")[:2]]


class Redis(Driver):
    def backup(self, run: Run) -> Result:
        store = Snapshots(self.destination(run))
        store.restic.prepare_backup(run)
        tags = store.tags(run, 1, 1, store.restic.snapshots())
        try:
            # The files go to disk first: a slow repository would keep the server's fork alive, and delay its real replicas.
            version = retrying(run, functools.partial(self.fetch, run))
            summary = store.restic.backup("redis", tags | {"engine": self.config.engine["name"], "version": version}, "--force", ".",
                                          progress=reporting(run, "uploading"), cwd=str(FILES))
        finally:
            shutil.rmtree(FILES, ignore_errors=True)
        store.commit(summary)
        return store.finish(run, tags["backup"])

    def fetch(self, run: Run, service: Service) -> str:
        """Fills FILES, and returns the newest version among the servers that wrote them."""
        empty_files()
        shards = service.shards()
        index = [self.fetch_shard(run, service, shard, number, len(shards)) for number, shard in enumerate(shards, 1)]
        # A key whose slot moved between two snapshots would be in both or in neither.
        service.require_unchanged(shards)
        write_json(INDEX, index)
        return max((str(entry["version"]) for entry in index), key=release)

    def fetch_shard(self, run: Run, service: Service, shard: Shard, number: int, count: int) -> Json:
        def tick() -> None:
            run.progress("fetching snapshots", (number - 1) * 100 / count)

        path = FILES / f"shard-{number}.rdb"
        address = next(iter(service.synced(shard, CATCH_UP_SECONDS, 1)), shard.master)
        with service.connect(address) as server:
            entry = {"file": path.name, "slots": shard.slots, "version": version_of(server.info()), "databases": server.setting("databases"),
                     "maxmemory": server.setting("maxmemory")}
            try:
                with open(path, "wb") as file:
                    server.fetch_rdb(file, tick)
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    raise Failure("not-enough-disk", "the host of the backup container has no space for the RDB files", "free disk space") from None
                raise
        return entry

    def stage(self, run: Run) -> Result:
        started, engine = time.monotonic(), self.config.engine
        store = Snapshots(self.origin(run))
        backup = store.choose(run)
        with private_server(engine, None, engine["databases"]) as scratch:
            empty = scratch.info()
            self.require_readable(backup.info, version_of(empty))
            empty_files()
            store.require_space(backup.snapshots[1], FILES)
            store.restore(run, backup.snapshots[1], "/", FILES, FILES)
            index = json.loads(INDEX.read_text())
            loaded, slot_bytes = self.rehearse(run, index, scratch)
        warnings = self.require_memory(index, sum(int(info["used_memory"]) - int(empty["used_memory"]) for info in loaded), slot_bytes)
        warnings += store.restic.unreadable_snapshots()
        write_json(STAGED, asdict(backup.info))
        keys, expired = (sum(int(info[f"rdb_last_load_keys_{what}"]) for info in loaded) for what in ("loaded", "expired"))
        checks = [f"{engine['name']} {version_of(empty)} loaded every RDB file ({len(index)}), with valid checksums",
                  f"{keys} keys, and {expired} that have expired",
                  "a scratch server with the service's settings accepted every key and function"]
        upgrade_ms = int((time.monotonic() - started) * 1000) if run.work.get("upgrade_to") else None
        return Result(backup.info, restored_to=backup.info.finished, checks=checks, warnings=warnings, upgrade_ms=upgrade_ms)

    def rehearse(self, run: Run, index: list[Json], scratch: Connection) -> tuple[list[dict[str, str]], list[int]]:
        """Sends the commands of a load to the scratch server. Returns the INFO of each loaded file, and the bytes of each hash slot."""
        def after_batch(fraction: float) -> None:
            # The container has memory for one copy of a shard, which is the source.
            scratch.call("FLUSHDB", "SYNC")
            run.progress("loading the keys into a scratch server", (len(loaded) - 1 + fraction) * 100 / len(index))

        copier = Copier([scratch] * SLOTS)
        loaded: list[dict[str, str]] = []
        for entry in index:
            with private_server(self.config.engine, FILES / entry["file"], entry["databases"]) as source:
                loaded.append(source.info())
                self.require_databases(list(keyspace(loaded[-1])))
                try:
                    copier.copy(source, after_batch)
                except ReplyError as error:
                    raise Failure("command-rejected", f"a server with the settings of `{self.config.service}` rejects the data: {error}",
                                  "check the service's `parameters`, or choose another backup") from None
        return loaded, copier.slot_bytes

    def require_readable(self, backup: BackupInfo, version: str) -> None:
        name = self.config.engine["name"]
        if backup.engine != name:
            raise Failure("wrong-engine", f"backup {backup.id} is of {backup.engine} {backup.version}, but the service runs {name}; "
                          "their file formats differ", f"restore it into a service with `flavour: {backup.engine}`")
        if release(backup.version) > release(version):
            raise Failure("newer-version", f"backup {backup.id} is of {name} {backup.version}, which {name} {version} cannot read",
                          "restore it into a service of that version or a newer one")

    def require_databases(self, used: list[int]) -> None:
        if (highest := max(used, default=0)) >= self.config.engine["databases"]:
            hint = "restore it into a service that is not a cluster" if self.config.engine["cluster"] else "raise `parameters.databases`"
            raise Failure("too-few-databases", f"the backup has keys in database {highest}, which the service does not have", hint)

    def require_memory(self, index: list[Json], total: int, slot_bytes: list[int]) -> list[str]:
        """Returns a warning if the service will be full."""
        shards, limit = self.config.engine["shards"], self.config.engine["maxmemory"]
        # A new cluster divides the slots into equal ranges.
        fullest = max(sum(slot_bytes[SLOTS * shard // shards:SLOTS * (shard + 1) // shards]) for shard in range(shards))
        needed = total * fullest // (sum(slot_bytes) or 1)
        message = f"the backup needs {human(needed)} in a member, but `maxmemory` is {human(limit)}"
        # One command or script can take a server far beyond its limit. Backups of 0.2.0 do not record the limit.
        held_it = len(index) == shards and all(0 < entry.get("maxmemory", 0) <= limit for entry in index)
        if needed > limit * SIZE_TOLERANCE and not held_it:
            raise Failure("exceeds-maxmemory", message, "raise the service's `maxmemory` or `resources.memory`")
        return [f"{message}: the restored service will evict keys or reject writes"] if needed > limit else []

    def load(self, run: Run) -> Result:
        staged = BackupInfo(**json.loads(STAGED.read_text())) if STAGED.exists() else None
        if staged is None or (staged.lineage, staged.id) != (run.source.lineage, run.source.backup):
            self.stage(run)
            staged = BackupInfo(**json.loads(STAGED.read_text()))
        keys = retrying(run, functools.partial(self.write, run))
        return Result(staged, restored_to=staged.finished, checks=[f"{keys} keys were written, and are on the disks of the members"])

    def write(self, run: Run, service: Service) -> int:
        index = json.loads(INDEX.read_text())

        def progress(done: int, fraction: float) -> None:
            run.progress("writing keys", (done + fraction) * 100 / len(index))

        shards = service.shards()
        with masters_without_limits(service, shards) as owners:
            copier = Copier(owners)
            for done, entry in enumerate(index):
                with private_server(service.engine, FILES / entry["file"], entry["databases"]) as server:
                    copier.copy(server, functools.partial(progress, done))
            run.progress("waiting for replicas and disks")
            for shard in shards:
                persist(service, shard)
        # After a failover, the new master may lack some of the writes.
        service.require_unchanged(shards)
        return copier.keys

    @staticmethod
    def inventory(location: Location) -> Inventory:
        return Snapshots(location).inventory()


DRIVER = Redis
