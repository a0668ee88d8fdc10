"""A restic repository in the bucket."""
import contextlib
import json
import tempfile
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from . import process
from .access import bucket_of
from .config import WORK, Json, Location, parse_time, secret
from .driver import BackupInfo, Run, warning
from .errors import Failure, damaged
from .process import ToolError

# Exit codes of restic 0.17 and later.
INCOMPLETE, NO_REPOSITORY, LOCKED, WRONG_PASSWORD = 3, 10, 11, 12

# Without a cache, each directory costs a request. It lasts for one order, so that it cannot hide damage to the repository.
CACHE = WORK / "restic-cache"

# Receives a status message, about once a second.
Progress = Callable[[Json], None]


def reporting(run: Run, phase: str) -> Progress:
    run.progress(phase)
    return lambda status: run.progress(phase, status["percent_done"] * 100)


def plain_text(line: str) -> str:
    """With --json, restic also writes its errors as JSON."""
    try:
        message = json.loads(line)
        text, item = " ".join(message.get("error", message)["message"].split()), message.get("item") or ""
    except (ValueError, KeyError, AttributeError, TypeError):
        return line
    return text if item in text else f"{item}: {text}"


def tag_value(snapshot: Json, name: str) -> str | None:
    """The value of the tag NAME=VALUE."""
    return next((str(tag).partition("=")[2] for tag in snapshot.get("tags") or () if tag.startswith(f"{name}=")), None)


def describe(snapshots: Sequence[Json], lineage: str) -> BackupInfo:
    """The backup that consists of these snapshots, from their tags `backup`, `engine` and `version`."""
    summaries = [snapshot["summary"] for snapshot in snapshots]
    backup, engine, version = (tag_value(snapshots[0], name) or "" for name in ("backup", "engine", "version"))
    return BackupInfo(backup, lineage, "snapshot", min(parse_time(one["backup_start"]) for one in summaries),
                      max(parse_time(one["backup_end"]) for one in summaries), sum(one["total_bytes_processed"] for one in summaries),
                      sum(one["data_added_packed"] for one in summaries), engine, version)


def expired(backups: Sequence[BackupInfo], expire_before: int, keep: Iterable[str]) -> list[BackupInfo]:
    """The backups that a restore to `expire_before` or later does not need. The newest one never expires."""
    older = sorted((one for one in backups if one.finished <= expire_before), key=lambda one: one.finished)
    kept = set(keep)
    return [one for one in older[:-1] if one.id not in kept]


class Restic:
    def __init__(self, location: Location, cached: bool = False) -> None:
        self.location = location
        self.cache_option = f"--cache-dir={CACHE}" if cached else "--no-cache"

    @property
    def env(self) -> dict[str, str]:
        repository, bucket = self.location.repository, bucket_of(self.location.repository)
        profile = f"[default]\naws_access_key_id = {secret('access-key')}\naws_secret_access_key = {secret('secret-key')}\n"
        return {
            "RESTIC_REPOSITORY": f"s3:{bucket.endpoint}/{bucket.name}/{bucket.key(self.location.path)}",
            "RESTIC_PASSWORD_FILE": str(self.location.key_file),
            "RESTIC_PROGRESS_FPS": "1",
            "AWS_SHARED_CREDENTIALS_FILE": str(process.write_private(Path("/tmp/s3-credentials"), profile)),
            "AWS_DEFAULT_REGION": repository.region,
            # /tmp is small, and pack files are assembled on disk.
            "TMPDIR": "/work",
            "GOGC": "20",
            **({"RESTIC_CACERT": repository.ca_file} if repository.ca_file else {}),
        }

    def argv(self, *arguments: str) -> list[str]:
        """A command line for `process.start`, to be used with `env`."""
        lookup = "dns" if bucket_of(self.location.repository).is_virtual_hosted else "path"
        return ["restic", self.cache_option, "--retry-lock=2m", f"--option=s3.bucket-lookup={lookup}", *arguments]

    def run(self, *arguments: str, text: str | None = None, on_line: Callable[[str], None] | None = None, cwd: str | None = None) -> str:
        try:
            return process.run(self.argv(*arguments), self.env, text, on_line, cwd)
        except ToolError as error:
            if error.exit_code == WRONG_PASSWORD:
                raise Failure("wrong-key", f"the key does not open the repository at {self.location.path}",
                              "check the secret `backup-passphrase`, and that no other platform uses this path") from None
            raise ToolError("restic", error.exit_code, [plain_text(line) for line in error.tail]) from None

    def exists(self) -> bool:
        try:
            self.run("--no-lock", "cat", "config")
        except ToolError as error:
            if error.exit_code == NO_REPOSITORY:
                return False
            raise
        return True

    def prepare(self) -> None:
        """Creates the repository, or removes the locks of a killed writer. Only the one writer calls this."""
        if self.exists():
            self.run("unlock", "--remove-all")
        else:
            self.run("init")

    def prepare_backup(self, run: Run) -> None:
        """restic does not upload data that its index lists. This removes lost data from the index, and for `full` also corrupt data."""
        run.progress("checking the repository")
        self.prepare()
        uncached = Restic(self.location)
        uncached.run("repair", "index")
        if run.work["full"] and (packs := uncached.corrupt_packs()):
            run.progress("repairing the repository")
            # It salvages the intact parts of each pack, and leaves a copy in the working directory.
            with tempfile.TemporaryDirectory(dir=WORK) as directory:
                try:
                    uncached.run("repair", "packs", *packs, cwd=directory)
                except ToolError as error:
                    raise damaged(error.detail) from None

    def corrupt_packs(self) -> list[str]:
        """Reads all data. The check also fails for old backups that lack data, which a new one does not depend on."""
        lines: list[str] = []
        try:
            # It uses a temporary cache below the given one.
            Restic(self.location, cached=True).run("--json", "check", "--read-data", on_line=lines.append)
        except ToolError:
            if not lines or not json.loads(lines[-1])["num_errors"]:
                raise
        return json.loads(lines[-1])["broken_packs"] or []

    def snapshots(self, *filters: str) -> list[Json]:
        """Oldest first; none if there is no repository."""
        try:
            found: list[Json] = json.loads(self.run("--no-lock", "snapshots", "--json", *filters))
        except ToolError as error:
            if error.exit_code == NO_REPOSITORY:
                return []
            raise
        return found

    def unreadable_snapshots(self) -> list[str]:
        """A warning about those that `snapshots` skips. A restore may have taken an older backup because of them."""
        def listed() -> set[str]:
            return set(self.run("--no-lock", "list", "snapshots").split())

        skipped = listed() - {one["id"] for one in self.snapshots()}
        # A running backup may have deleted some in between.
        return warning("damaged restic snapshots were ignored, and may be of a newer backup", sorted(one[:8] for one in skipped and skipped & listed()))

    def summarized(self, *arguments: str, progress: Progress | None = None, text: str | None = None, cwd: str | None = None) -> Json:
        """Runs `backup` or `restore`, and returns its summary message."""
        summary: Json = {}

        def read(line: str) -> None:
            with contextlib.suppress(ValueError):
                message = json.loads(line)
                if message.get("message_type") == "summary":
                    summary.update(message)
                elif progress and "percent_done" in message:
                    progress(message)

        self.run("--json", *arguments, text=text, on_line=read, cwd=cwd)
        return summary

    def backup(self, host: str, tags: dict[str, str], *arguments: str, progress: Progress | None = None, text: str | None = None,
               cwd: str | None = None) -> Json:
        """Returns the summary, with `snapshot_id`. `host` must not depend on the container, or snapshots would not be grouped.

        Exit code 3 raises an error but leaves a snapshot, so a backup of files must be marked complete afterwards.
        """
        options = [f"--host={host}", *(f"--tag={name}={value}" for name, value in tags.items())]
        return self.summarized("backup", *options, *arguments, progress=progress, text=text, cwd=cwd)

    def forget(self, snapshots: Sequence[str]) -> None:
        """Deletes these snapshots, and the data that only they use."""
        if snapshots:
            self.run("forget", "--prune", *snapshots)

    def expire(self, snapshots: Sequence[str]) -> list[str]:
        """Like `forget`, but returns a failure as a warning: restic frees no space while a damaged backup remains."""
        try:
            self.forget(snapshots)
        except ToolError as error:
            return [f"the data of expired backups was not deleted: {error.detail}"]
        return []
