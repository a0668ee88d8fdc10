"""Redis and Valkey: an RDB file of each shard, in one restic snapshot."""
import contextlib
import errno
import functools
import json
import shutil
import time
from dataclasses import asdict

from ..config import WORK, Json, Location
from ..driver import BackupInfo, Driver, Inventory, Result, Run, write_json
from ..errors import Failure, human
from ..snapshots import Snapshots
from .load import Loader
from .private import keyspace, private_server
from .topology import Service, Shard, retrying, version_of

FILES = WORK / "rdb"
# Describes the RDB files beside it, and is part of the snapshot.
INDEX = FILES / "shards.json"
# The backup that FILES holds, once it has passed the checks.
STAGED = WORK / "staged.json"
# A replica that needs longer to catch up is not used.
CATCH_UP_SECONDS = 5
# What a member needs within `maxmemory` besides its keys: the empty server, and the buffers of a load.
OVERHEAD_BYTES = 3 << 20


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
        store.restic.prepare()
        tags = store.tags(run, 1, 1, store.restic.snapshots())
        try:
            # The files go to disk first: a slow repository would keep the server's fork alive, and delay its real replicas.
            version = retrying(run, functools.partial(self.fetch, run))
            run.progress("uploading")
            summary = store.restic.backup("redis", tags | {"engine": self.config.engine["name"], "version": version}, ".",
                                          progress=lambda percent: run.progress("uploading", percent), cwd=str(FILES))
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
            entry = {"file": path.name, "slots": shard.slots, "version": version_of(server.info()), "databases": server.setting("databases")}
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
        with private_server(engine, None) as server:
            empty = server.info()
        self.require_readable(backup.info, version_of(empty))
        empty_files()
        store.restore(run, backup.snapshots[1], "/", FILES, FILES)
        index = json.loads(INDEX.read_text())
        loaded = []
        for done, entry in enumerate(index):
            run.progress("loading the files into a private server", done * 100 / len(index))
            with private_server(engine, FILES / entry["file"], entry["databases"]) as server:
                loaded.append(server.info())
        # A backup is valid even if the service, as it is configured now, could not take it.
        if self.config.role != "verify":
            self.require_databases([database for info in loaded for database in keyspace(info)])
            self.require_memory([int(info["used_memory"]) - int(empty["used_memory"]) for info in loaded])
        write_json(STAGED, asdict(backup.info))
        keys, expired = (sum(int(info[f"rdb_last_load_keys_{what}"]) for info in loaded) for what in ("loaded", "expired"))
        checks = [f"{engine['name']} {version_of(empty)} loaded every RDB file ({len(index)}), with valid checksums",
                  f"{keys} keys, and {expired} that have expired"]
        upgrade_ms = int((time.monotonic() - started) * 1000) if run.work.get("upgrade_to") else None
        return Result(backup.info, restored_to=backup.info.finished, checks=checks, upgrade_ms=upgrade_ms)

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

    def require_memory(self, sizes: list[int]) -> None:
        engine = self.config.engine
        # With another number of shards, this assumes that keys are spread evenly.
        needed = max(sizes) if len(sizes) == engine["shards"] else sum(sizes) // engine["shards"]
        # A cache is normally full, and makes space by evicting. Other servers would reject the last keys.
        if not engine["eviction"].startswith("allkeys"):
            backlog = max(engine["maxmemory"] // 16, 1 << 20) if engine["replicas"] else 0
            needed += OVERHEAD_BYTES + backlog
        if needed > engine["maxmemory"]:
            raise Failure("exceeds-maxmemory", f"the backup needs {human(needed)} in each member, but `maxmemory` is {human(engine['maxmemory'])}",
                          "raise the service's `maxmemory` or `resources.memory`")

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

        with contextlib.ExitStack() as stack:
            loader = Loader(service, stack)
            for done, entry in enumerate(index):
                with private_server(service.engine, FILES / entry["file"], entry["databases"]) as server:
                    loader.copy(server, functools.partial(progress, done))
            run.progress("waiting for replicas and disks")
            for shard in loader.shards:
                loader.persist(shard)
            # After a failover, the new master may lack some of the writes.
            service.require_unchanged(loader.shards)
            return loader.keys

    @staticmethod
    def inventory(location: Location) -> Inventory:
        return Snapshots(location).inventory()


DRIVER = Redis
