"""The deployed images: one restic snapshot of `docker save` for each, in which restic stores common layers once.

The leading coordinator runs the commands `find-images`, `save-image` and `dump-image`.
"""
import contextlib
import fcntl
import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Collection, Iterator

from . import process
from .config import MUSTER, Config, Json, Location
from .errors import Failure
from .restic import Restic, tag_value

KEY = MUSTER / "keys" / "muster-backup"
FILE = "image.tar"


def repository(config: Config) -> Restic:
    return Restic(Location(config.repository, config.repository.join("images"), KEY))


@contextlib.contextmanager
def writing(config: Config) -> Iterator[Restic]:
    with open("/tmp/images.lock", "w") as lock:
        # The command of a former leader may still be running.
        fcntl.flock(lock, fcntl.LOCK_EX)
        restic = repository(config)
        restic.prepare()
        yield restic


def stored(config: Config, fingerprints: Collection[str]) -> Json:
    """The newest complete snapshot of each. If `save-image` is killed, restic takes the end of the pipe for the end of the file."""
    found = {}
    for snapshot in repository(config).snapshots() if fingerprints and KEY.exists() else ():
        fingerprint, size = tag_value(snapshot, "image") or "", snapshot["summary"]["total_bytes_processed"]
        if fingerprint in fingerprints and tag_value(snapshot, "size") == str(size):
            found[fingerprint] = {"snapshot": snapshot["id"], "sha256": tag_value(snapshot, "sha256"), "size": size}
    return found


def expire(config: Config, needed: Collection[str]) -> None:
    """Deletes the images that no platform snapshot refers to."""
    if KEY.exists():
        with writing(config) as restic:
            restic.forget([one["id"] for one in restic.snapshots() if tag_value(one, "image") not in needed])


def find_command(config: Config, _arguments: list[str]) -> Json:
    """`find-images`, with a JSON array of fingerprints on standard input."""
    return stored(config, json.load(sys.stdin))


def save_command(config: Config, arguments: list[str]) -> Json:
    """`save-image FINGERPRINT NAME SHA256 SIZE`, with the archive on standard input."""
    tags, digest = dict(zip(("image", "name", "sha256", "size"), arguments, strict=True)), hashlib.sha256()
    with writing(config) as restic:
        # restic does not upload data that its index lists, even if the bucket has lost it.
        restic.run("repair", "index")
        argv = restic.argv("backup", "--host=muster", "--stdin", f"--stdin-filename={FILE}", *(f"--tag={key}={value}" for key, value in tags.items()))
        # After a broken pipe, restic's exit code has the cause.
        with process.start(argv, restic.env, subprocess.PIPE, subprocess.DEVNULL) as tool, contextlib.suppress(BrokenPipeError):
            assert tool.stdin
            while part := sys.stdin.buffer.read(1 << 20):
                digest.update(part)
                tool.stdin.write(part)
            if digest.hexdigest() != tags["sha256"]:
                raise Failure("image-incomplete", "the archive did not arrive intact", "it is sent again automatically")
    return {}


def dump_command(config: Config, arguments: list[str]) -> None:
    """`dump-image SNAPSHOT` writes the archive instead of JSON."""
    restic = repository(config)
    os.execvpe("restic", restic.argv("--no-lock", "dump", "--", *arguments, FILE), os.environ | restic.env)


COMMANDS: dict[str, Callable[[Config, list[str]], object]] = {"find-images": find_command, "save-image": save_command, "dump-image": dump_command}
