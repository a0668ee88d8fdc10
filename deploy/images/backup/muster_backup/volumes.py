"""The volumes of an app: one restic snapshot for each slot."""
import os
import shutil
import stat
from pathlib import Path

from .config import Json, Location
from .driver import Driver, Inventory, Result, Run
from .errors import Failure, human
from .process import ToolError
from .restic import INCOMPLETE, tag_value
from .snapshots import COMPLETE, Backup, Snapshots

# Each volume is mounted here under its name.
ROOT = "/volumes"


def clear(directory: str) -> None:
    for entry in Path(directory).iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()


class Volumes(Driver):
    def backup(self, run: Run) -> Result:
        store = Snapshots(self.destination(run))
        store.restic.prepare()
        existing = store.restic.snapshots()
        tags = store.tags(run, self.config.slot, self.config.slots, existing) | {"engine": "volumes"}
        # After a restart of this container, the app need not stop a second time.
        is_saved = any(COMPLETE in (one.get("tags") or ()) and all(tag_value(one, name) == tags[name] for name in ("order", "slot"))
                       for one in existing)
        if not is_saved:
            summary = self.copy(run, store, tags, "copying the volumes")
            if not self.config.engine.get("live"):
                summary = self.final_pass(run, store, tags | {"first-pass-bytes": str(summary["data_added_packed"])})
            store.commit(summary)
        return store.finish(run, tags["backup"])

    def final_pass(self, run: Run, store: Snapshots, tags: dict[str, str]) -> Json:
        run.await_stop()
        run.update(state="running")
        summary = self.copy(run, store, tags, "copying the last changes")
        if not run.current_work()["stopped"]:
            raise Failure("app-started", f"`{self.config.service}` started again before its volumes were copied",
                          f"run `muster backup run {self.config.service}` again")
        run.resume_app()
        return summary

    def copy(self, run: Run, store: Snapshots, tags: dict[str, str], phase: str) -> Json:
        run.progress(phase)
        try:
            # The parent snapshot is the slot's newest, even if the list of volumes has changed.
            return store.restic.backup(f"slot-{self.config.slot}", tags, "--group-by=host", *sorted(self.config.volumes.values()),
                                       progress=lambda percent: run.progress(phase, percent))
        except ToolError as error:
            if error.exit_code == INCOMPLETE:
                raise Failure("files-unreadable", f"some files could not be read: {error.detail}",
                              "the log of the backup container lists them; check the host's disk") from None
            raise

    def stage(self, run: Run) -> Result:
        store, volumes = Snapshots(self.origin(run)), self.config.volumes
        backup = store.choose(run)
        snapshot = self.snapshot_of_slot(backup)
        saved = sorted(Path(path).name for path in snapshot["paths"])
        if removed := [name for name in saved if name not in volumes]:
            raise Failure("volumes-differ", f"backup {backup.info.id} has volumes that the spec does not list: {', '.join(removed)}",
                          "list them under `volumes:` again, or choose a newer backup")
        for path in volumes.values():
            clear(path)
        first = Path(volumes[saved[0]])
        summary = store.restore(run, snapshot, ROOT, Path(ROOT), first)
        checks = [f"{snapshot['summary']['total_files_processed']} files ({human(summary.get('total_bytes', 0))}) were restored and read back"]
        for name in sorted(volumes.keys() - saved):
            self.hand_over(volumes[name], first.stat())
            checks.append(f"volume {name} is not in the backup, and is empty")
        return Result(backup.info, restored_to=backup.info.finished, checks=checks)

    def snapshot_of_slot(self, backup: Backup) -> Json:
        if len(backup.snapshots) != self.config.slots or self.config.slot not in backup.snapshots:
            slots = ", ".join(map(str, sorted(backup.snapshots)))
            raise Failure("replicas-differ", f"backup {backup.info.id} has the volumes of {len(backup.snapshots)} members (slots {slots}), "
                          f"but the service has {self.config.slots}", f"set `replicas: {len(backup.snapshots)}`, or choose another backup")
        return backup.snapshots[self.config.slot]

    def hand_over(self, path: str, other_volume: os.stat_result) -> None:
        """Gives an empty volume to the app's user. If only the image knows that user, another volume's owner stands in."""
        user = self.config.engine.get("user") or {"uid": other_volume.st_uid, "gid": other_volume.st_gid}
        os.chown(path, user["uid"], user["gid"])
        os.chmod(path, stat.S_IMODE(other_volume.st_mode) | stat.S_IRWXU)

    @staticmethod
    def inventory(location: Location) -> Inventory:
        return Snapshots(location).inventory()


DRIVER = Volumes
