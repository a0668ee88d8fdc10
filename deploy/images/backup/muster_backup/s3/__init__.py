"""S3 buckets: each object is an encrypted file in the repository, and each backup has a manifest that lists them."""
import contextlib
import json
from dataclasses import asdict

from ..config import WORK, Location, now_ms
from ..driver import BackupInfo, Driver, Inventory, Result, Run, warning, write_json
from ..errors import Failure, human
from ..restic import expired
from ..snapshots import unused_id
from . import scratch, survey
from .client import Client
from .load import Loader
from .save import MANIFEST, Saver
from .service import Service
from .store import Store

# The objects that the trial load of this restore has reported as rejected.
REJECTED_FILE = WORK / "rejected.json"
REJECTED = "the server rejects objects"
NO_SUMMARY = "the summaries of backups cannot be read, so their manifests were used"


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
            buckets = [bucket for bucket in service.call(Client.buckets) if bucket != self.config.engine["own_bucket"]]
            omissions = survey.omissions(service, self.config, buckets)
            saver.copy(service, buckets)
            warnings = warning("objects were not saved", saver.refused) + omissions + warning(NO_SUMMARY, store.without_summary)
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
                warnings.append(f"unused files were not removed: {failure.message}")
        return Result(info, oldest=kept[0].finished, warnings=warnings)

    def fetch_manifest(self, run: Run) -> tuple[Store, BackupInfo]:
        store, backups = open_store(self.origin(run))
        backup = run.source.choose(backups)
        store.download_manifest(backup.id, MANIFEST)
        return store, backup

    def stage(self, run: Run) -> Result:
        """Always loads everything: whatever can fail must do so before a restore replaces the service's data."""
        store, backup = self.fetch_manifest(run)
        is_restore = self.config.role == "restore"
        if is_restore:
            survey.require_capacity(self.config)
        with store.streams() as streams, scratch.trial(self.config, streams) as loader:
            loaded = loader.run(run, backup, "checking objects")
        warnings = warning(REJECTED, loaded.rejected)
        # After a disaster, one object must not make all others unavailable.
        if loaded.rejected and (not is_restore or survey.serves_objects(self.config)):
            raise Failure("objects-rejected", warnings[0], "a restore into an empty service loads all other objects")
        write_json(REJECTED_FILE, loaded.rejected)
        warnings += warning("the server changes the headers of objects", loaded.altered) + warning(NO_SUMMARY, store.without_summary)
        checks = [f"{loaded.objects - len(loaded.rejected)} objects ({human(backup.bytes)}) were read, and their hashes match"]
        if not scratch.has_server():
            warnings.append("the objects were not loaded into a scratch server, because this backup image has no `minio`")
        elif loaded.too_large:
            checks.append(f"a scratch server accepted them, {len(loaded.too_large)} without their content for lack of disk space")
        else:
            checks.append("a scratch server accepted them")
        return Result(backup, restored_to=backup.finished, checks=checks, warnings=warnings)

    def load(self, run: Run) -> Result:
        store, backup = self.fetch_manifest(run)
        with store.streams() as streams, contextlib.closing(Service(self.config)) as service:
            loaded = Loader(service, streams).run(run, backup, "writing objects")
        warnings = warning(REJECTED, loaded.rejected)
        if set(loaded.rejected).difference(json.loads(REJECTED_FILE.read_text()) if REJECTED_FILE.exists() else ()):
            raise Failure("objects-rejected", warnings[0], "all other objects were written; `muster data ls` shows the data that was replaced")
        written = f"{loaded.objects - len(loaded.rejected)} objects ({human(backup.bytes)}) were written"
        return Result(backup, restored_to=backup.finished, checks=[written], warnings=warnings)

    @staticmethod
    def inventory(location: Location) -> Inventory:
        return Inventory(open_store(location)[1])


DRIVER = S3
