"""The volumes of an app: one restic snapshot for each slot."""
import contextlib
import os
import shutil
import signal
import stat
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from . import pacing
from .config import Json, Location
from .driver import Driver, Inventory, Result, Run, warning
from .errors import Failure, human
from .process import ToolError
from .restic import INCOMPLETE, Progress, reporting, tag_value
from .snapshots import COMPLETE, DISK_BYTES, Backup, Snapshots

# Each volume is mounted here under its name.
ROOT = "/volumes"
# A final pass that makes no progress for this long is abandoned. restic itself would retry for 15 minutes.
STALL_SECONDS = 20
# restic shows no progress while its uploads are in flight, so those of the final pass are small.
SMALL_UPLOADS = ("--pack-size=4", "--option=s3.connections=3")


def clear(directory: str) -> None:
    for entry in Path(directory).iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()


def disk_usage(paths: Iterable[str]) -> int:
    """`du` also prints a total if files disappear while it runs."""
    output = subprocess.run(["du", "--summarize", "--total", "--block-size=1", *paths], capture_output=True, check=False).stdout
    return int(output.splitlines()[-1].split()[0])


@contextlib.contextmanager
def app_stopped(run: Run) -> Iterator[Progress]:
    """Keeps the app stopped during the block, but only while restic makes progress."""
    done = (0, 0)

    def abandon(*_: object) -> None:
        run.resume_app()
        raise Failure("repository-stalled", f"the repository accepted no data for {STALL_SECONDS} s, so the app was started again",
                      "check the repository, and the host's connection to it")

    def progress(status: Json) -> None:
        nonlocal done
        if (now := (status.get("files_done", 0), status.get("bytes_done", 0))) != done:
            done = now
            signal.alarm(STALL_SECONDS)
            report(status)

    run.await_stop()
    pacing.use_all_cores()
    run.update(state="running")
    report = reporting(run, "copying the last changes")
    signal.signal(signal.SIGALRM, abandon)
    signal.alarm(STALL_SECONDS)
    try:
        yield progress
    finally:
        signal.alarm(0)
        run.resume_app()


class Volumes(Driver):
    def backup(self, run: Run) -> Result:
        store = Snapshots(self.destination(run), cached=True)
        store.restic.prepare_backup(run)
        existing = store.restic.snapshots()
        tags = store.tags(run, self.config.slot, self.config.slots, existing) | {"engine": "volumes"}
        # After a restart of this container, the app need not stop a second time.
        is_saved = any(COMPLETE in (one.get("tags") or ()) and all(tag_value(one, name) == tags[name] for name in ("order", "slot"))
                       for one in existing)
        if not is_saved:
            tags[DISK_BYTES] = str(disk_usage(self.config.volumes.values()))
            summary = self.first_pass(run, store, tags, existing)
            if not self.config.engine.get("live"):
                summary = self.final_pass(run, store, tags, summary)
            store.commit(summary)
        return store.finish(run, tags["backup"])

    def first_pass(self, run: Run, store: Snapshots, tags: dict[str, str], existing: list[Json]) -> Json:
        progress = reporting(run, "copying the volumes")
        previous = [one["id"] for one in existing if tag_value(one, "slot") == tags["slot"]]
        if previous and not run.work["full"]:
            try:
                return self.copy(store, tags, progress, f"--parent={previous[-1]}")
            except Failure as failure:
                # restic reports lost data of the parent snapshot in the same way as an unreadable file.
                if failure.code != "files-unreadable":
                    raise
        return self.copy(store, tags, progress, "--force")

    def final_pass(self, run: Run, store: Snapshots, tags: dict[str, str], first: Json) -> Json:
        tags = tags | {"first-pass-bytes": str(first["data_added_packed"])}
        with app_stopped(run) as progress:
            summary = self.copy(store, tags, progress, f"--parent={first['snapshot_id']}", *SMALL_UPLOADS)
            if not run.current_work()["stopped"]:
                raise Failure("app-started", f"`{self.config.service}` started again before its volumes were copied",
                              f"run `muster backup run {self.config.service}` again")
        return summary

    def copy(self, store: Snapshots, tags: dict[str, str], progress: Progress, *options: str) -> Json:
        try:
            return store.restic.backup(f"slot-{self.config.slot}", tags, *options, *sorted(self.config.volumes.values()), progress=progress)
        except ToolError as error:
            if error.exit_code == INCOMPLETE:
                raise Failure("files-unreadable", f"some files could not be read: {error.detail}",
                              "the log of the backup container lists them; check the host's disk") from None
            raise

    def stage(self, run: Run) -> Result:
        store, volumes = Snapshots(self.origin(run), cached=True), self.config.volumes
        backup = store.choose(run)
        result = Result(backup.info, restored_to=backup.info.finished, warnings=self.unmatched_slots(backup))
        snapshot = backup.snapshots.get(self.config.slot, backup.snapshots[min(backup.snapshots)])
        saved = {Path(path).name for path in snapshot["paths"]}
        common, removed = sorted(saved & volumes.keys()), sorted(saved - volumes.keys())
        if removed and volumes.keys() - saved:
            # This may be a renamed volume, whose data a restore would replace with nothing.
            raise Failure("volumes-differ", f"backup {backup.info.id} has volumes that the spec does not list: {', '.join(removed)}",
                          "list them under `volumes:` again, or choose a newer backup")
        result.warnings += warning("volumes that the spec does not list were not restored", removed) + store.restic.unreadable_snapshots()
        for path in volumes.values():
            clear(path)
        first, filters = Path(volumes[common[0]]), [f"--exclude=/{name}" for name in removed]
        if self.config.slot in backup.snapshots:
            store.require_space(snapshot, first)
            summary = store.restore(run, snapshot, ROOT, Path(ROOT), first, *filters)
            result.checks.append(f"{summary['files_restored']} files and directories ({human(summary.get('total_bytes', 0))}) "
                                 "were restored and read back")
        else:
            # Only the owners and modes of another slot's volumes.
            store.restore(run, snapshot, ROOT, Path(ROOT), first, *filters, "--exclude=/*/*")
        for name in sorted(volumes.keys() - saved):
            self.hand_over(volumes[name], first.stat())
            result.checks.append(f"volume {name} is not in the backup, and is empty")
        return result

    def unmatched_slots(self, backup: Backup) -> list[str]:
        """The same warnings in the workers of all slots."""
        saved, present = backup.snapshots.keys(), set(range(1, self.config.slots + 1))
        return [*warning("members that are not in the backup start with empty volumes", [f"slot {slot}" for slot in sorted(present - saved)]),
                *warning("members beyond `replicas` were not restored", [f"slot {slot}" for slot in sorted(saved - present)])]

    def hand_over(self, path: str, other_volume: os.stat_result) -> None:
        """Gives an empty volume to the app's user. If only the image knows that user, another volume's owner stands in."""
        user = self.config.engine.get("user") or {"uid": other_volume.st_uid, "gid": other_volume.st_gid}
        os.chown(path, user["uid"], user["gid"])
        os.chmod(path, stat.S_IMODE(other_volume.st_mode) | stat.S_IRWXU)

    @staticmethod
    def inventory(location: Location) -> Inventory:
        return Snapshots(location).inventory()


DRIVER = Volumes
