"""AWS Signature Version 4 for S3 requests."""
import hashlib
import hmac
import time
import urllib.parse
from collections.abc import Mapping
from dataclasses import dataclass, field

EMPTY_PAYLOAD = hashlib.sha256().hexdigest()
UNSIGNED_PAYLOAD = "UNSIGNED-PAYLOAD"


@dataclass(frozen=True)
class Signer:
    host: str
    region: str
    access_key: str
    secret_key: str = field(repr=False)
    payload: str

    def sign(self, method: str, path: str, query: Mapping[str, str], headers: Mapping[str, str]) -> tuple[str, dict[str, str]]:
        """The encoded request target, and all headers to send with it."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope = f"{now[:8]}/{self.region}/s3/aws4_request"
        path = urllib.parse.quote(path, errors="surrogateescape")
        search = urllib.parse.urlencode(sorted(query.items()), quote_via=urllib.parse.quote, errors="surrogateescape")
        sent = {**headers, "host": self.host, "x-amz-content-sha256": self.payload, "x-amz-date": now}
        names = sorted(sent)
        lines = [f"{name}:{' '.join(sent[name].split())}" for name in names]
        canonical = "\n".join([method, path, search, *lines, "", ";".join(names), self.payload])
        digest = hashlib.sha256(canonical.encode("latin-1")).hexdigest()
        key = f"AWS4{self.secret_key}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        sent["authorization"] = f"AWS4-HMAC-SHA256 Credential={self.access_key}/{scope}, SignedHeaders={';'.join(names)}, Signature={key.hex()}"
        return f"{path}?{search}" if search else path, sent
