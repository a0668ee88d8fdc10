"""A repository on loopback that enforces the rules of hosted S3 providers.

MinIO stores the data, and checks signatures, the region and Object Lock. A TLS proxy on port 443 adds the other rules.
"""
import contextlib
import http.client
import random
import ssl
import subprocess
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from lab import BUCKET, REPOSITORY
from s3_lab import UnpatchedServer

HOST = "s3.provider.test"
# What the permissions in docs/guides/backups.md#providers allow.
PARAMETERS = {"list-type", "prefix", "delimiter", "marker", "max-keys", "continuation-token", "encoding-type", "fetch-owner", "delete",
              "uploads", "uploadId", "partNumber"}


def least_privilege(request):
    """AWS: versions and bucket settings need further permissions."""
    if request.query.keys() - PARAMETERS or (request.command in ("PUT", "DELETE") and not request.key):
        return 403, "AccessDenied"


def checksum_required(request):
    """AWS and B2, with a default retention period."""
    if request.command == "PUT" and not request.has("content-md5", "x-amz-checksum-", "x-amz-trailer"):
        return 400, "InvalidRequest"


def no_versions(request):
    """R2."""
    if request.query.keys() & {"versionId", "versions", "versioning"}:
        return 501, "NotImplemented"


def equal_parts(request):
    """R2: only the last part of an upload may have another size."""
    if "uploadId" in request.query:
        sizes = request.server.parts[request.query["uploadId"][0]]
        if request.command == "PUT":
            sizes[int(request.query["partNumber"][0])] = len(request.body)
        elif len({sizes[number] for number in sorted(sizes)[:-1]}) > 1:
            return 400, "InvalidPart"


def basic_headers(request):
    """R2, B2 and Hetzner each lack some of these features."""
    if (request.has("x-amz-tagging", "x-amz-grant-", "x-amz-checksum-", "x-amz-trailer", "x-amz-server-side-encryption")
            or request.headers.get("x-amz-acl", "private") != "private" or request.headers.get("x-amz-storage-class", "STANDARD") != "STANDARD"):
        return 501, "NotImplemented"


def length_required(request):
    if request.has("transfer-encoding"):
        return 411, "MissingContentLength"


RULES = (no_versions, least_privilege, checksum_required, equal_parts, basic_headers, length_required)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def has(self, *prefixes):
        return any(name.lower().startswith(prefixes) for name in self.headers)

    def handle(self):
        with contextlib.suppress(OSError):
            super().handle()

    def serve(self):
        url, host = urlsplit(self.path), self.headers["host"].removesuffix(":443")
        self.headers.replace_header("host", host)
        self.query = parse_qs(url.query, keep_blank_values=True)
        self.key = (url.path.removeprefix(f"/{BUCKET}") if host == HOST else url.path).strip("/")
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        for rule in self.server.rules:
            if refusal := rule(self):
                self.server.refused.append(f"{rule.__name__}: {self.command} {self.path}")
                self.respond(refusal[0], [], f"<Error><Code>{refusal[1]}</Code></Error>".encode())
                return
        with contextlib.closing(http.client.HTTPConnection(self.server.store.address, timeout=120)) as upstream:
            upstream.request(self.command, self.path, self.body or None, dict(self.headers))
            response = upstream.getresponse()
            self.respond(response.status, response.getheaders(), response.read())

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def respond(self, status, headers, body):
        self.send_response_only(status)
        for name, value in ({"Content-Length": len(body)} | dict(headers)).items():
            if name not in ("Transfer-Encoding", "Connection"):
                self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)


class Provider(ThreadingHTTPServer):
    """Its bucket has versioning, and Object Lock with a default retention period. `refused` lists the broken rules."""

    region = "eu-central-1"
    request_queue_size = 64

    def __init__(self, lab):
        self.ip = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}.1"
        super().__init__((self.ip, 443), Handler)
        self.rules, self.refused, self.parts = list(RULES), [], defaultdict(dict)
        login = [(REPOSITORY / name).read_text() for name in ("access-key", "secret-key")]
        self.store = UnpatchedServer(lab, *login, region=self.region, MINIO_DOMAIN=HOST, MINIO_SITE_REGION=self.region)
        self.store.sdk.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
        self.store.sdk.put_object_lock_configuration(Bucket=BUCKET, ObjectLockConfiguration=lock)
        key, certificate = lab.root / "provider.key", lab.root / "provider.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={HOST}",
                        "-addext", f"subjectAltName=DNS:{HOST},DNS:*.{HOST}", "-addext", "basicConstraints=CA:false", "-CA", REPOSITORY / "ca.pem",
                        "-CAkey", REPOSITORY / "ca.key", "-keyout", key, "-out", certificate], check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, key)
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        lab.addCleanup(lambda: (self.shutdown(), self.server_close()))

    def server_bind(self):
        # The base class would look the address up in the DNS.
        self.socket.bind(self.server_address)

    def docker_options(self):
        return [f"--add-host={name}:{self.ip}" for name in (HOST, f"{BUCKET}.{HOST}", f"missing.{HOST}")]
