"""A request without a valid signature stores nothing, and ordinary clients work: at a single server, a member and the proxies."""
import base64
import http.client
import io
import os
import subprocess
import tarfile
import zlib
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from servers import BUCKET, ROOT, SECRET, Servers, client, read
from urllib3 import encode_multipart_formdata

KEY_ONLY = urlencode({"X-Amz-Credential": f"{ROOT}/20260101/us-east-1/s3/aws4_request"})
SEALED_KEY = "X-Minio-Replication-Server-Side-Encryption-Sealed-Key"
SELECT = (b"<SelectObjectContentRequest><Expression>select * from s3object</Expression><ExpressionType>SQL</ExpressionType>"
          b"<InputSerialization><CSV/></InputSerialization><OutputSerialization><CSV/></OutputSerialization></SelectObjectContentRequest>")


class Request(NamedTuple):
    url: str
    headers: dict[str, str]
    body: bytes = b""
    method: str = "PUT"

    def signed(self, secret: str = SECRET) -> "Request":
        request = AWSRequest(self.method, self.url, {"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD"} | self.headers)
        SigV4Auth(Credentials(ROOT, secret), "s3", "us-east-1").add_auth(request)
        return self._replace(headers=dict(request.headers))

    def adding(self, headers: dict[str, str]) -> "Request":
        return self._replace(headers=self.headers | headers)

    def send(self) -> http.client.HTTPResponse:
        url = urlsplit(self.url)
        connection = http.client.HTTPConnection(url.netloc, timeout=60)
        connection.request(self.method, f"{url.path}?{url.query}".rstrip("?"), self.body, self.headers)
        response = connection.getresponse()
        response.read()
        connection.close()
        return response


def with_trailer(url: str, content: bytes = b"content") -> Request:
    """An upload in the format that the AWS SDKs use over TLS."""
    checksum = base64.b64encode(zlib.crc32(content).to_bytes(4, "big"))
    headers = {"X-Amz-Content-SHA256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "Content-Encoding": "aws-chunked",
               "X-Amz-Trailer": "x-amz-checksum-crc32", "X-Amz-Decoded-Content-Length": str(len(content))}
    return Request(url, headers, b"%x\r\n%b\r\n0\r\nx-amz-checksum-crc32:%b\r\n\r\n" % (len(content), content, checksum))


def archive() -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("extracted"))
    return content.getvalue()


def presigned(s3: Any, key: str, operation: str = "put_object", **parameters: str) -> str:
    return s3.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key, **parameters})


def unsafe_requests(s3: Any, upload: str) -> dict[str, tuple[int, Request]]:
    """Each with the status that refuses it."""
    base, copy = f"{s3.meta.endpoint_url}/{BUCKET}", {"X-Amz-Copy-Source": f"/{BUCKET}/private"}
    snowball = with_trailer(f"{base}/archive")._replace(body=archive()).adding({"X-Amz-Meta-Snowball-Auto-Extract": "true"})
    version_2 = presigned(client(s3.meta.endpoint_url, signature="s3"), "two-keys-v2")
    return {
        "no signature": (403, with_trailer(f"{base}/unsigned?{KEY_ONLY}")),
        "no signature, empty header": (403, with_trailer(f"{base}/empty?{KEY_ONLY}").adding({"Authorization": ""})),
        "no signature, encoded name": (403, with_trailer(f"{base}/encoded?{KEY_ONLY.replace('X', '%58')}")),
        "no signature, part": (403, with_trailer(f"{base}/parts?partNumber=1&uploadId={upload}&{KEY_ONLY}")),
        "archive, wrong secret": (501, snowball.signed("wrong")),
        "two access keys, version 2": (403, Request(f"{version_2}&AWSAccessKeyId={ROOT}", {})),
        "unsigned copy source": (403, Request(f"{base}/copy", {}).signed().adding(copy)),
        "unsigned copy source, presigned": (403, Request(presigned(s3, "copy-presigned"), copy)),
        "unsigned copy source, two lists": (403, Request(presigned(s3, "copy-lists") + "&X-Amz-SignedHeaders=x-amz-copy-source", copy)),
        "replication header": (501, Request(f"{base}/sealed", {SEALED_KEY: "x"}).signed()),
        "replication parameter": (501, Request(f"{base}/sealed-query?{SEALED_KEY}=x", {}).signed()),
        "replication source": (501, Request(f"{base}/dated", {"X-Minio-Source-Mtime": "2020-01-01T00:00:00Z"}).signed()),
        "select": (501, Request(f"{base}/private?select=&select-type=2", {}, SELECT, "POST").signed()),
    }


class Requests(Servers):
    maxDiff = None

    def check_refusals(self, s3: Any, by_proxy: bool = False) -> None:
        s3.put_object(Bucket=BUCKET, Key="private", Body=b"private")
        upload = s3.create_multipart_upload(Bucket=BUCKET, Key="parts")["UploadId"]
        requests = unsafe_requests(s3, upload)
        responses = {name: request.send() for name, (_, request) in requests.items()}
        self.assertEqual(with_trailer(f"{s3.meta.endpoint_url}/{BUCKET}/wrong").signed("wrong").send().status, 403)
        self.assertEqual(with_trailer(f"{s3.meta.endpoint_url}/{BUCKET}/anonymous").send().status, 403)
        found = {
            "objects": [entry["Key"] for entry in s3.list_objects_v2(Bucket=BUCKET)["Contents"]],
            "parts": len(s3.list_parts(Bucket=BUCKET, Key="parts", UploadId=upload).get("Parts", [])),
            "wrong status": {name: response.status for name, response in responses.items() if response.status != requests[name][0]},
        }
        self.assertEqual(found, {"objects": ["private"], "parts": 0, "wrong status": {}})
        if by_proxy:
            self.assertEqual([name for name, response in responses.items() if response.getheader("x-amz-request-id")], [], "reached the server")

    def check_internode_read(self, s3: Any) -> None:
        self.assertEqual(Request(f"{s3.meta.endpoint_url}/minio/storage/data0/v63/rmpl", {}, method="POST").send().status, 501)

    def check_boto3(self, s3: Any) -> None:
        for key, content in {"small ü+%41": b"small", "multipart": os.urandom(9 << 20)}.items():
            s3.upload_fileobj(io.BytesIO(content), BUCKET, key, {"Metadata": {"snowball": "true"}})
            s3.copy({"Bucket": BUCKET, "Key": key}, BUCKET, f"{key} copy")
            self.assertTrue(read(s3, f"{key} copy") == content, key)

    def upload_form(self, s3: Any, key: str, fields: dict[str, str]) -> None:
        form = s3.generate_presigned_post(BUCKET, key, dict(fields), [{name: value} for name, value in fields.items()])
        body, content_type = encode_multipart_formdata(form["fields"] | {"file": ("file", b"content")})
        Request(form["url"], {"Content-Type": content_type}, body, "POST").send()

    def check_clients(self, s3: Any) -> None:
        endpoint = s3.meta.endpoint_url
        self.check_boto3(s3)
        with_trailer(f"{endpoint}/{BUCKET}/trailer").signed().send()
        Request(presigned(s3, "v4"), {"X-Amz-Acl": "private"}, b"content").send()
        Request(presigned(client(endpoint, signature="s3"), "v2"), {}, b"content").send()
        Request(presigned(s3, "copied", "copy_object", CopySource=f"{BUCKET}/v4"), {"X-Amz-Copy-Source": f"{BUCKET}/v4"}).send()
        self.upload_form(s3, "form", {})
        settings = {"PROVIDER": "Minio", "ENDPOINT": endpoint, "ACCESS_KEY_ID": ROOT, "SECRET_ACCESS_KEY": SECRET}
        env = {"PATH": os.environ["PATH"]} | {f"RCLONE_S3_{name}": value for name, value in settings.items()}
        for command in (["rcat", f":s3:{BUCKET}/sent"], ["moveto", f":s3:{BUCKET}/sent", f":s3:{BUCKET}/rclone"]):
            subprocess.run(["rclone", "--config=", *command], input=b"content", env=env, check=True)
        keys = ["trailer", "v4", "v2", "copied", "form", "rclone"]
        self.assertEqual({key: read(s3, key) for key in keys}, dict.fromkeys(keys, b"content"))

    def check_proxy(self, recipe: str, golden: str) -> None:
        plain, secure = self.proxy(recipe, golden, self.service(1)[0])
        self.check_refusals(plain, by_proxy=True)
        self.check_internode_read(plain)
        self.check_clients(plain)
        self.check_boto3(secure)

    def test_single_server(self) -> None:
        s3 = self.service(1)[0].s3
        self.check_refusals(s3)
        self.check_clients(s3)

    def test_member(self) -> None:
        s3 = self.service(3)[0].s3
        self.check_refusals(s3)
        self.check_internode_read(s3)
        self.check_clients(s3)

    def test_proxy_with_defaults_1(self) -> None:
        self.check_proxy("haproxy", "s3/proxy")

    def test_proxy_with_defaults_2(self) -> None:
        self.check_proxy("haproxy-3", "haproxy/defaults-2-s3")

    def test_a_replication_field_in_a_form_leaves_the_object_readable(self) -> None:
        s3 = self.service(1)[0].s3
        self.upload_form(s3, "form", {SEALED_KEY: "x"})
        self.assertEqual(read(s3, "form"), b"content")

    def test_an_old_signature_stores_nothing(self) -> None:
        s3 = self.service(1)[0].s3
        upload = with_trailer(f"{s3.meta.endpoint_url}/{BUCKET}/late").adding({"X-Amz-Date": "20200101T000000Z"})
        request, signer = AWSRequest("PUT", upload.url, upload.headers), SigV4Auth(Credentials(ROOT, SECRET), "s3", "us-east-1")
        request.context["timestamp"] = upload.headers["X-Amz-Date"]
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        names = signer.signed_headers(signer.headers_to_sign(request))
        authorization = f"AWS4-HMAC-SHA256 Credential={signer.scope(request)}, SignedHeaders={names}, Signature={signature}"
        self.assertEqual((upload.adding({"Authorization": authorization}).send().status, read(s3, "late")), (403, 404))
