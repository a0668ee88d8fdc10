"""Backups of files that consist of one restic snapshot for each slot. Redis and app volumes use them."""
import shutil
import time
from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from .config import Json, Location, format_id, now_ms
from .driver import BackupInfo, Inventory, Result, Run
from .errors import Failure, damaged, require_space
from .process import ToolError
from .restic import Restic, describe, expired, reporting, tag_value

# restic leaves a snapshot even if it could not read every file, so only those that got this tag afterwards count.
COMPLETE = "complete"
# The tag with the disk space of the files. With sparse files or hard links, that is less than the sum of their sizes.
DISK_BYTES = "disk-bytes"
# With less free space than this, a failed restore is attributed to the disk.
DISK_FULL_BYTES = 1 << 20


@dataclass
class Backup:
    info: BackupInfo
    # By slot.
    snapshots: dict[int, Json]


def unused_id(taken: Collection[str | None]) -> str:
    """The current time as a backup id."""
    while (backup := format_id(now_ms())) in taken:
        time.sleep(0.2)
    return backup


class Snapshots:
    def __init__(self, location: Location, cached: bool = False) -> None:
        self.restic = Restic(location, cached)
        self.lineage = location.lineage

    def tags(self, run: Run, slot: int, slots: int, existing: list[Json]) -> dict[str, str]:
        """The tags that tie a snapshot to its backup. All slots of an order use the id that the first one chose."""
        ids = [tag_value(one, "backup") for one in existing if tag_value(one, "order") == str(run.number)]
        backup = (ids and ids[0]) or unused_id({tag_value(one, "backup") for one in existing})
        return {"backup": backup, "order": str(run.number), "slot": str(slot), "slots": str(slots)}

    def commit(self, summary: Json) -> None:
        self.restic.run("tag", f"--add={COMPLETE}", summary["snapshot_id"])

    def backups(self, snapshots: list[Json]) -> list[Backup]:
        """Those in which every slot is complete, oldest first."""
        groups: dict[str | None, dict[int, Json]] = defaultdict(dict)
        for snapshot in snapshots:
            if COMPLETE in (snapshot.get("tags") or ()):
                groups[tag_value(snapshot, "backup")][int(tag_value(snapshot, "slot") or 1)] = snapshot
        complete = [group for group in groups.values() if all(tag_value(one, "slots") == str(len(group)) for one in group.values())]
        return sorted((Backup(self.describe(list(group.values())), group) for group in complete), key=lambda one: one.info.finished)

    def describe(self, snapshots: list[Json]) -> BackupInfo:
        info = describe(snapshots, self.lineage)
        info.stored_bytes += sum(int(tag_value(one, "first-pass-bytes") or 0) for one in snapshots)
        return info

    def inventory(self) -> Inventory:
        return Inventory([one.info for one in self.backups(self.restic.snapshots())])

    def finish(self, run: Run, backup: str) -> Result:
        """If the backup is now complete, removes expired backups and the snapshots of unfinished ones."""
        snapshots = self.restic.snapshots()
        backups = self.backups(snapshots)
        new = next((one.info for one in backups if one.info.id == backup), None)
        if new is None:
            return Result(self.describe([one for one in snapshots if tag_value(one, "backup") == backup and COMPLETE in one["tags"]]))
        run.progress("expiring old backups")
        work = run.current_work()
        gone = expired([one.info for one in backups], work["expire_before"], [backup, *work["keep"]])
        kept = [one for one in backups if one.info not in gone]
        needed = {snapshot["id"] for one in kept for snapshot in one.snapshots.values()}
        warnings = self.restic.expire([one["id"] for one in snapshots if one["id"] not in needed and tag_value(one, "order")])
        return Result(new, oldest=kept[0].info.finished, warnings=warnings)

    def choose(self, run: Run) -> Backup:
        backups = self.backups(self.restic.snapshots())
        info = run.source.choose([one.info for one in backups])
        return next(one for one in backups if one.info is info)

    @staticmethod
    def require_space(snapshot: Json, disk: Path) -> None:
        size = snapshot["summary"]["total_bytes_processed"]
        require_space(disk, min(size, int(tag_value(snapshot, DISK_BYTES) or size)))

    def restore(self, run: Run, snapshot: Json, folder: str, target: Path, disk: Path, *filters: str) -> Json:
        """Restores a folder of the snapshot, and reads the files back. `disk` is a path on the file system that receives them."""
        options = ["--verify", "--sparse", "--include-xattr=user.*", "--include-xattr=system.posix_acl_*", f"--target={target}"]
        try:
            return self.restic.summarized("--no-lock", "restore", f"{snapshot['id']}:{folder}", *options, *filters,
                                          progress=reporting(run, "downloading"))
        except ToolError as error:
            if shutil.disk_usage(disk).free < DISK_FULL_BYTES:
                raise Failure("not-enough-disk", "the host's disk filled up during the restore", "free disk space, or add a host") from None
            raise damaged(error.detail) from None
