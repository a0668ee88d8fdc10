"""One backup run. Its lists of objects are in SQLite, so its memory does not grow with their number."""
import contextlib
import functools
import gzip
import json
import sqlite3
from collections.abc import Iterator
from pathlib import Path

from ..config import WORK, Json
from ..driver import BackupInfo, Run
from ..errors import Failure, human
from .client import Client, Listed, chunks
from .metadata import kept_headers
from .service import Service, TransferFailed, in_parallel
from .store import Hashed, Store, Streams, manifest_path, read_manifest, summary_path

MANIFEST = WORK / "manifest.jsonl.gz"
SCHEMA = """
    -- Uploads that a run can reuse. Those of an interrupted run stay here for the next one.
    CREATE TABLE IF NOT EXISTS uploaded (name TEXT PRIMARY KEY, entry TEXT) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS stored (file TEXT PRIMARY KEY, size INTEGER) WITHOUT ROWID;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
"""
FILES_PER_FOLDER = 1000
DELETE_BATCH = 5000


def name_of(bucket: str, key: str) -> str:
    return json.dumps([bucket, key])


class Saver:
    def __init__(self, run: Run, store: Store, backup: str) -> None:
        self.run, self.store, self.backup = run, store, backup
        self.database = sqlite3.connect(WORK / f"uploads-{run.lineage}.sqlite")
        self.database.executescript(SCHEMA)
        self.bytes = self.stored_bytes = 0
        # Objects that the server refuses to return, such as those encrypted with a client's key.
        self.refused: list[str] = []

    def close(self) -> None:
        self.database.commit()
        self.database.close()

    def forget_uploads(self, backup: str) -> None:
        """Prevents the reuse of files that this backup or an earlier run uploaded."""
        self.database.execute("DELETE FROM uploaded WHERE json_extract(entry, '$.file') < ?", (f"objects/{backup}/~",))

    def reuse(self, previous: BackupInfo) -> None:
        """Lets this run refer to the files of an earlier one. If its manifest is damaged, everything is uploaded again."""
        with contextlib.suppress(Failure):
            rows = ((name_of(entry["bucket"], entry["key"]), json.dumps(entry)) for entry in self.entries_of(previous.id))
            self.database.executemany("INSERT OR IGNORE INTO uploaded VALUES (?, ?)", rows)

    def entries_of(self, backup: str) -> Iterator[Json]:
        self.store.download_manifest(backup, MANIFEST)
        return objects_of(MANIFEST)

    def list_stored(self) -> None:
        def add(file: str, size: int) -> None:
            self.database.execute("INSERT OR REPLACE INTO stored VALUES (?, ?)", (file, size))

        self.database.execute("DELETE FROM stored")
        self.store.files("objects", add)

    def is_stored(self, entry: Json) -> bool:
        return self.database.execute("SELECT 1 FROM stored WHERE file = ? AND size = ?", (entry["file"], entry["size"])).fetchone() is not None

    def unchanged(self, listed: Listed) -> Json | None:
        row = self.database.execute("SELECT entry FROM uploaded WHERE name = ?", (name_of(listed.bucket, listed.key),)).fetchone()
        entry: Json | None = row and json.loads(row[0])
        return entry if entry and entry["version"] == listed.version and self.is_stored(entry) else None

    def copy(self, service: Service, buckets: list[str]) -> None:
        """Uploads what has changed, and writes MANIFEST."""
        self.list_stored()
        with self.store.streams() as streams, gzip.open(MANIFEST, "wt", compresslevel=3) as manifest:
            def save(item: tuple[int, Listed, Json | None]) -> tuple[Json | None, bool]:
                number, listed, known = item
                file = f"objects/{self.backup}/{number // FILES_PER_FOLDER}/{number}"
                try:
                    entry = known or service.call(functools.partial(upload, listed, streams, file), streams)
                except TransferFailed as failure:
                    if not failure.rejection:
                        raise
                    self.refused.append(f"{listed.bucket}/{listed.key} ({failure.rejection})")
                    entry = None
                return entry and entry | {"tags": listed.tags}, known is None

            manifest.writelines(json.dumps({"bucket": bucket}) + "\n" for bucket in buckets)
            listing = (listed for bucket in buckets for listed in service.objects(bucket))
            items = ((number, listed, self.unchanged(listed)) for number, listed in enumerate(listing))
            for count, (entry, is_new) in enumerate(in_parallel(save, items)):
                if entry is None:
                    continue
                manifest.write((line := json.dumps(entry)) + "\n")
                self.bytes += entry["size"]
                if is_new:
                    self.stored_bytes += entry["size"]
                    with self.database:
                        self.database.execute("INSERT OR REPLACE INTO uploaded VALUES (?, ?)", (name_of(entry["bucket"], entry["key"]), line))
                if count % 1000 == 0:
                    self.run.progress(f"copying objects: {count} done ({human(self.bytes)})" if count else "copying objects")

    def require_stored(self) -> None:
        self.list_stored()
        for entry in objects_of(MANIFEST):
            if not self.is_stored(entry):
                raise Failure("upload-lost", f"the copy of {entry['bucket']}/{entry['key']} disappeared from the repository during the backup",
                              "check that nothing else deletes from the repository, and run the backup again")

    def expire(self, gone: list[BackupInfo], kept: list[BackupInfo]) -> None:
        """Summaries go first, so an interruption leaves no backup that lacks files. Needs `list_stored`."""
        self.store.delete([summary_path(one.id) for one in gone])
        manifests: list[str] = []
        self.store.files("manifests", lambda file, _: manifests.append(file))
        needed = {*self.store.summary_times(), *(one.id for one in kept)}
        for backup in needed:
            self.database.executemany("DELETE FROM stored WHERE file = ?", ((entry["file"],) for entry in self.entries_of(backup)))
        self.store.delete([file for file in manifests if file < manifest_path(self.backup) and file not in map(manifest_path, needed)])
        # Files of a later run belong to a container that has replaced this one.
        unused = self.database.execute("SELECT file FROM stored WHERE file < ?", (f"objects/{self.backup}/",))
        while rows := unused.fetchmany(DELETE_BATCH):
            self.store.delete([file for (file,) in rows])


def objects_of(manifest: Path) -> Iterator[Json]:
    return (entry for entry in read_manifest(manifest) if "key" in entry)


def upload(listed: Listed, streams: Streams, file: str, client: Client) -> Json | None:
    """The object's line in the manifest, or None if it was deleted meanwhile."""
    response = client.get(listed.bucket, listed.key)
    if response is None:
        # A server that is restarting can deny an existing object.
        if client.lists(listed.bucket, listed.key):
            raise ConnectionError(f"{listed.bucket}/{listed.key} is listed, but cannot be read")
        return None
    size, content = int(response.getheader("Content-Length", "")), Hashed(chunks(response))
    streams.write(file, size, content)
    return {"bucket": listed.bucket, "key": listed.key, "size": size, "md5": content.hash.hexdigest(), "headers": kept_headers(response),
            "version": listed.version, "file": file}
