"""Calls of MinIO's admin API, as root."""
import hashlib
import io
import json
import os
import subprocess
import urllib.request
import zipfile
from typing import Any

from lab import wait
from servers import SECRET
from test_requests import Request


def call(s3: Any, method: str, path: str, body: bytes = b"") -> bytes:
    request = Request(f"{s3.meta.endpoint_url}/minio/admin/v3/{path}", {}, body, method).signed()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(request.url, body or None, request.headers, method=method), timeout=60) as response:
        return response.read()


def import_archive(s3: Any, archive: bytes) -> None:
    # A server loads its users after it has started to serve root.
    wait("the import", lambda: not json.loads(call(s3, "PUT", "import-iam-v2", archive))["failed"], 60)


def import_accounts(s3: Any, **files: dict[str, Any]) -> None:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name, entries in files.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(entries))
    import_archive(s3, content.getvalue())


def encrypted(document: dict[str, Any]) -> bytes:
    """The body of a call that can hold secrets: one fragment, with PBKDF2 and AES-GCM."""
    salt, nonce = os.urandom(32), os.urandom(8)
    key = hashlib.pbkdf2_hmac("sha256", SECRET.encode(), salt, 8192)
    last_fragment = b"\x80" + aes_gcm(key, nonce + bytes(4), b"", b"")
    return salt + b"\x02" + nonce + aes_gcm(key, nonce + (1).to_bytes(4, "little"), json.dumps(document).encode(), last_fragment)


def aes_gcm(key: bytes, nonce: bytes, text: bytes, associated: bytes) -> bytes:
    """Neither Python's library nor `openssl enc` has this mode."""
    counters = b"".join(nonce + counter.to_bytes(4) for counter in range(1, len(text) // 16 + 3))
    blocks = subprocess.run(["openssl", "enc", "-aes-256-ecb", "-nopad", "-K", key.hex()], input=bytes(16) + counters,
                            capture_output=True, check=True).stdout
    hash_key, mask = int.from_bytes(blocks[:16]), int.from_bytes(blocks[16:32])
    sealed = bytes(byte ^ blocks[32 + index] for index, byte in enumerate(text))
    hashed = b"".join(part + bytes(-len(part) % 16) for part in (associated, sealed))
    hashed += (8 * len(associated)).to_bytes(8) + (8 * len(sealed)).to_bytes(8)
    tag = 0
    for start in range(0, len(hashed), 16):
        factor, tag = tag ^ int.from_bytes(hashed[start:start + 16]), 0
        for bit in reversed(range(128)):
            tag ^= factor * (hash_key >> bit & 1)
            factor = factor >> 1 ^ (0xE1 << 120) * (factor & 1)
    return sealed + (tag ^ mask).to_bytes(16)
