"""Signs S3 requests with botocore. No session is created, so it has no default endpoint and searches for no credentials."""
import urllib.parse
from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Signer:
    endpoint: str
    region: str
    access_key: str
    secret_key: str = field(repr=False)

    def sign(self, method: str, path: str, query: Mapping[str, str | bytes], headers: Mapping[str, str]) -> tuple[str, dict[str, str]]:
        """The encoded request target, and all headers to send with it. Bodies are streamed, so they are not signed."""
        # Imported on first use, because an idle backup container should not hold botocore in memory.
        from botocore.auth import S3SigV4Auth
        from botocore.awsrequest import AWSRequest
        from botocore.config import Config
        from botocore.credentials import Credentials

        target = urllib.parse.quote(path, errors="surrogateescape")
        if query:
            target += "?" + urllib.parse.urlencode(query, quote_via=urllib.parse.quote, errors="surrogateescape")
        # botocore signs text as UTF-8, but `http.client` uses Latin-1 to represent any bytes.
        request = AWSRequest(method, self.endpoint + target, {name: value for name, value in headers.items() if value.isascii()})
        request.context["client_config"] = Config(s3={"payload_signing_enabled": method == "GET"})
        S3SigV4Auth(Credentials(self.access_key, self.secret_key), "s3", self.region).add_auth(request)
        return target, {**headers, **dict(request.headers.items())}
