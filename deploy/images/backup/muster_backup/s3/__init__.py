"""S3 buckets: each object is an encrypted file in the repository, and each backup has a manifest that lists them."""
import contextlib
import functools
import itertools
import sys
import time
from collections.abc import Callable
from dataclasses import asdict

from ..config import Json, Location, now_ms
from ..driver import BackupInfo, Driver, Inventory, Result, Run
from ..errors import Failure, damaged, human
from ..restic import expired
from ..snapshots import unused_id
from .client import NETWORK_ERRORS, Client
from .save import MANIFEST, Saver, objects_of
from .service import Service, in_parallel
from .store import Hashed, Store, Streams, read_manifest

READ_ATTEMPTS = 3


def check(streams: Streams, entry: Json) -> None:
    """Reads one object from the repository, and compares its size and hash."""
    for attempt in range(READ_ATTEMPTS):
        time.sleep(attempt)
        try:
            content = Hashed(streams.read(entry["file"]))
            for _ in content:
                pass
            if (content.size, content.hash.hexdigest()) == (entry["size"], entry["md5"]):
                return
        except NETWORK_ERRORS:
            streams.reset()
    raise damaged(f"the copy of {entry['bucket']}/{entry['key']} is missing or has changed")


def put(streams: Streams, entry: Json, client: Client) -> None:
    # Writing it again would add a version in a bucket with versioning.
    if not client.holds(entry["bucket"], entry["key"], entry["md5"], entry["headers"]):
        headers = entry["headers"] | ({"x-amz-tagging": entry["tags"]} if entry["tags"] else {})
        client.put(entry["bucket"], entry["key"], entry["size"], entry["md5"], headers, streams.read(entry["file"]))


def each_object(run: Run, backup: BackupInfo, phase: str, work: Callable[[Json], None]) -> int:
    """Returns the number of objects in MANIFEST."""
    def sized(entry: Json) -> int:
        work(entry)
        return int(entry["size"])

    count = done = 0
    run.progress(phase, 0)
    for size in in_parallel(sized, objects_of(MANIFEST)):
        count, done = count + 1, done + size
        run.progress(phase, done * 100 / max(backup.bytes, 1))
    if done != backup.bytes:
        raise damaged(f"its manifest lists {done} bytes instead of {backup.bytes}")
    return count


def open_store(location: Location) -> tuple[Store, list[BackupInfo]]:
    store = Store(location)
    backups = store.backups()
    if not backups and store.has_foreign_files(location):
        raise Failure("wrong-key", f"the key does not open the repository at {location.path}", "check that no other platform uses this path")
    return store, backups


class S3(Driver):
    def backup(self, run: Run) -> Result:
        store, backups = open_store(self.destination(run))
        # An interrupted run may have used the current second as its id, and its files must not be overwritten.
        taken = {entry["Name"] for entry in store.rclone.entries("backup:objects", "--dirs-only")} | {one.id for one in backups}
        backup, started = unused_id(taken), now_ms()
        with contextlib.closing(Saver(run, store, backup)) as saver, contextlib.closing(Service(self.config)) as service:
            run.progress("listing the repository")
            if backups and run.work["full"]:
                saver.forget_uploads(backups[-1].id)
            elif backups:
                saver.reuse(backups[-1])
            saver.copy(service, [bucket for bucket in service.call(Client.buckets) if bucket != self.config.engine["own_bucket"]])
            run.progress("checking the repository")
            saver.require_stored()
            info = BackupInfo(backup, run.lineage or "", "snapshot", started, now_ms(), saver.bytes, saver.stored_bytes, "s3")
            store.commit(asdict(info), MANIFEST)
            saver.forget_uploads(backup)
            run.progress("expiring old backups")
            work = run.current_work()
            gone = expired([*backups, info], work["expire_before"], [backup, *work["keep"]])
            kept = [one for one in [*backups, info] if one not in gone]
            try:
                saver.expire(gone, kept)
            except Failure as failure:
                print(f"the backup is complete, but unused files were not removed: {failure.message}", file=sys.stderr, flush=True)
        return Result(info, oldest=kept[0].finished)

    def fetch_manifest(self, run: Run) -> tuple[Store, BackupInfo]:
        store, backups = open_store(self.origin(run))
        backup = run.source.choose(backups)
        store.download_manifest(backup.id, MANIFEST)
        return store, backup

    def stage(self, run: Run) -> Result:
        """Always reads everything: a damaged object must be found before a restore replaces the service's data."""
        store, backup = self.fetch_manifest(run)
        with store.streams() as streams:
            count = each_object(run, backup, "checking objects", functools.partial(check, streams))
        return Result(backup, restored_to=backup.finished, checks=[f"{count} objects ({human(backup.bytes)}) were read, and their hashes match"])

    def load(self, run: Run) -> Result:
        store, backup = self.fetch_manifest(run)
        with store.streams() as streams, contextlib.closing(Service(self.config)) as service:
            for entry in itertools.takewhile(lambda entry: "key" not in entry, read_manifest(MANIFEST)):
                service.call(functools.partial(Client.create_bucket, bucket=entry["bucket"]))
            count = each_object(run, backup, "writing objects", lambda entry: service.call(functools.partial(put, streams, entry), streams))
        return Result(backup, restored_to=backup.finished, checks=[f"{count} objects ({human(backup.bytes)}) were written"])

    @staticmethod
    def inventory(location: Location) -> Inventory:
        return Inventory(open_store(location)[1])


DRIVER = S3
