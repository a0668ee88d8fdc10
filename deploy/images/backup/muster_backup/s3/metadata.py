"""The headers that are stored with an object. Their values are bytes, represented as Latin-1 text, also in manifests."""
import http.client
import re
from collections.abc import Mapping

KEPT = frozenset({"cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires",
                  "x-amz-storage-class", "x-amz-website-redirect-location"})
USER_PREFIXES = ("x-amz-meta-", "x-minio-meta-")

# An object can have more than the 100 headers that Python accepts by default.
vars(http.client)["_MAXHEADERS"] = 20_000


def kept_headers(response: http.client.HTTPResponse) -> dict[str, str]:
    """The content type, user metadata and other headers that the object's writer chose."""
    headers = ((name.lower(), value) for name, value in response.getheaders())
    return {name: value for name, value in headers if name in KEPT or name.startswith(USER_PREFIXES)}


def for_upload(stored: Mapping[str, str]) -> tuple[dict[str, str | bytes], dict[str, str]]:
    """The query and the headers of a request that stores these headers.

    MinIO limits metadata in headers to 2 KiB, but can return more: it encodes text that is not ASCII, and accepts more
    from forms and presigned URLs. The query takes any bytes, except for a path with `.` or `..`.
    """
    headers = {name: value for name, value in stored.items() if any(part.strip() in (".", "..") for part in re.split(r"[/\\]", value))}
    # MinIO stores a name from the query as it is, and one from a header in this spelling.
    query: dict[str, str | bytes] = {"-".join(map(str.capitalize, name.split("-"))): value.encode("latin-1")
                                     for name, value in stored.items() if name not in headers}
    return query, headers
