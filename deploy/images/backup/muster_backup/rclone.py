"""rclone, with the bucket as the remote `bucket`."""
import hashlib
import json
from collections.abc import Callable
from pathlib import Path

from . import process
from .access import bucket_of
from .config import Json, Location, Repository, secret
from .process import ToolError

DIRECTORY_NOT_FOUND = 3

UPLOAD_OPTIONS = {
    # rclone 1.60 would read each upload back by its version id, which R2 does not implement and AWS needs a permission for.
    "no_head": "true",
    # Object Lock requires a checksum, which rclone computes for a stream only in a multipart upload.
    "upload_cutoff": "0",
}

Remotes = dict[str, dict[str, str]]


def crypt_remote(location: Location, *parts: str) -> dict[str, str]:
    """The settings of a remote that encrypts names and content with the location's key."""
    bucket = bucket_of(location.repository)
    path = "/".join([bucket.name, bucket.key(location.path), *parts])
    return {"type": "crypt", "remote": f"bucket:{path}", "password": process.run(["rclone", "obscure", "-"], text=location.key).strip()}


class Rclone:
    def __init__(self, repository: Repository, remotes: Remotes | None = None) -> None:
        self.bucket = bucket_of(repository)
        bucket = {"type": "s3", "provider": "Other", "endpoint": self.bucket.endpoint, "region": repository.region, "no_check_bucket": "true",
                  "force_path_style": str(not self.bucket.is_virtual_hosted).lower(), **UPLOAD_OPTIONS,
                  "access_key_id": secret("access-key"), "secret_access_key": secret("secret-key")}
        sections = {"bucket": bucket, **(remotes or {})}
        text = "".join(f"[{name}]\n" + "".join(f"{key} = {value}\n" for key, value in section.items()) for name, section in sections.items())
        name = hashlib.sha256(json.dumps([[name, section.get("remote")] for name, section in sections.items()]).encode()).hexdigest()[:12]
        self.config = process.write_private(Path(f"/tmp/rclone-{name}.conf"), text)
        # Unlike --ca-cert, this adds to the system's CAs, which Go also reads from /etc/ssl/certs.
        self.env = {"SSL_CERT_FILE": repository.ca_file} if repository.ca_file else {}

    def remote(self, path: str) -> str:
        """rclone's name for a path in the bucket."""
        return f"bucket:{self.bucket.name}/{self.bucket.key(path)}"

    def argv(self, *arguments: str) -> list[str]:
        return ["rclone", f"--config={self.config}", "--log-format=", "--contimeout=15s", "--timeout=2m", *arguments]

    def run(self, *arguments: str, text: str | None = None, on_line: Callable[[str], None] | None = None) -> str:
        return process.run(self.argv(*arguments), self.env, text, on_line)

    def entries(self, remote: str, *options: str) -> list[Json]:
        """The output of `lsjson`; empty for a missing directory."""
        try:
            found: list[Json] = json.loads(self.run("lsjson", "--use-server-modtime", "--no-mimetype", *options, remote))
        except ToolError as error:
            if error.exit_code == DIRECTORY_NOT_FOUND:
                return []
            raise
        return found

    def directories(self, path: str) -> list[str]:
        return sorted(entry["Name"] for entry in self.entries(self.remote(path), "--dirs-only"))
