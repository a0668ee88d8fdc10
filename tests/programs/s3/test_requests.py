"""A request without a valid signature stores nothing, no request overrides a policy's conditions, and ordinary clients work: at a
single server, a member and the proxies."""
import base64
import http.client
import io
import json
import os
import subprocess
import tarfile
import zipfile
import zlib
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

import boto3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from lab import free_port, wait
from servers import BUCKET, GATEWAY, ROOT, SECRET, Servers, client, read
from urllib3 import encode_multipart_formdata

KEY_ONLY = urlencode({"X-Amz-Credential": f"{ROOT}/20260101/us-east-1/s3/aws4_request"})
SEALED_KEY = "X-Minio-Replication-Server-Side-Encryption-Sealed-Key"
SELECT = (b"<SelectObjectContentRequest><Expression>select * from s3object</Expression><ExpressionType>SQL</ExpressionType>"
          b"<InputSerialization><CSV/></InputSerialization><OutputSerialization><CSV/></OutputSerialization></SelectObjectContentRequest>")

# Condition keys that a plain GET cannot satisfy, with a value that a policy accepts.
CLAIMS = ("sub iss aud jti upn name groups given_name family_name middle_name nickname preferred_username profile picture website email "
          "gender birthdate phone_number address scope client_id")
SERVER_KEYS = dict.fromkeys([
    *(f"aws:{name}" for name in ("CurrentTime", "EpochTime", "SecureTransport", "SourceIp", "UserAgent", "principaltype", "userid", "username", "groups")),
    *(f"s3:{name}" for name in ("versionid", "signatureversion", "signatureAge", "authType", "LocationConstraint", "prefix", "delimiter", "max-keys")),
    *(f"s3:object-lock-{name}" for name in ("mode", "legal-hold", "retain-until-date", "remaining-retention-days")),
    *(f"jwt:{name}" for name in CLAIMS.split()),
    "s3:ExistingObjectTag/a", "s3:RequestObjectTag/a", "s3:RequestObjectTagKeys", "ldap:user", "svc:DurationSeconds",
], "forged")
# These are meant to test a header.
HEADER_KEYS = {"aws:Referer": "forged", "s3:x-amz-copy-source": "forged/key", "s3:x-amz-metadata-directive": "COPY",
               "s3:x-amz-content-sha256": "forged", "s3:x-amz-server-side-encryption": "AES256",
               "s3:x-amz-server-side-encryption-customer-algorithm": "AES256", "s3:x-amz-server-side-encryption-aws-kms-key-id": "forged"}


class Request(NamedTuple):
    url: str
    headers: dict[str, str]
    body: bytes = b""
    method: str = "PUT"
    source: str | None = None

    def signed(self, secret: str = SECRET, user: Credentials | None = None) -> "Request":
        request = AWSRequest(self.method, self.url, {"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD"} | self.headers)
        SigV4Auth(user or Credentials(ROOT, secret), "s3", "us-east-1").add_auth(request)
        return self._replace(headers=dict(request.headers))

    def adding(self, headers: dict[str, str]) -> "Request":
        return self._replace(headers=self.headers | headers)

    def send(self) -> http.client.HTTPResponse:
        url = urlsplit(self.url)
        connection = http.client.HTTPConnection(url.netloc, timeout=60, source_address=(self.source, 0) if self.source else None)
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


def get(url: str, headers: dict[str, str] | None = None, method: str = "GET") -> Request:
    return Request(url, headers or {}, method=method)


def allow(action: str, condition: dict[str, Any] | None = None, effect: str = "Allow") -> dict[str, Any]:
    resources = [f"arn:aws:s3:::{BUCKET}/*"] * (action != "ListBucket") + [f"arn:aws:s3:::{BUCKET}"] * (action in ("*", "ListBucket"))
    return {"Effect": effect, "Action": [f"s3:{action}"], "Resource": resources} | ({"Condition": condition} if condition else {})


def equals(key: str, value: str) -> dict[str, Any]:
    return {"StringEquals": {key: [value]}}


def allow_anybody(s3: Any, *statements: dict[str, Any]) -> None:
    statements = [statement | {"Principal": {"AWS": ["*"]}} for statement in statements]
    s3.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def user_with(s3: Any, *statements: dict[str, Any]) -> Credentials:
    """Temporary keys with a policy of their own."""
    sts = boto3.client("sts", endpoint_url=s3.meta.endpoint_url, region_name="us-east-1", aws_access_key_id=ROOT,
                       aws_secret_access_key=SECRET, config=Config(proxies={}))
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})

    def assume_role() -> dict[str, str]:
        try:
            return sts.assume_role(RoleArn="arn:aws:iam:::role/none", RoleSessionName="test", Policy=policy)["Credentials"]
        except ClientError as error:
            raise AssertionError(error) from error
    # A server loads its users after it has started to serve root.
    keys = wait("temporary keys", assume_role, 60)
    return Credentials(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"])


def client_of(s3: Any, user: Credentials) -> Any:
    return client(s3.meta.endpoint_url, aws_access_key_id=user.access_key, aws_secret_access_key=user.secret_key, aws_session_token=user.token)


def forgeries(url: str, key: str, value: str) -> dict[str, Request]:
    """Reads of `url` that offer a value for a condition key, in each spelling."""
    name = key.partition(":")[2]
    canonical = "-".join(word.capitalize() for word in name.split("-"))
    pair, value = f"{quote(name, safe='')}={quote(value, safe='')}", quote(value, safe="")
    encoded = "".join(f"%{byte:02X}" for byte in name.encode())
    queries = [pair, f"{name}={value}", f"{canonical}={value}", f"{name.upper()}={value}", f"{encoded}={value}",
               pair.replace("_", "%5F"), f"{name}=&{pair}&{pair}", f"a=b;{pair}"]
    requests = {f"?{query}": get(f"{url}?{query}") for query in queries}
    if key in SERVER_KEYS and "/" not in name:
        requests[f"header {name}"] = get(url, {name: value})
    return requests


def old_version_requests(base: str, old: str) -> dict[str, Request]:
    url, extract = f"{base}/page.zip?versionId={old}", {"X-Minio-Extract": "true"}
    suffixes = ["", "&versionid=", "&versionid", "&Versionid=", "&%76ersionid=", ";versionid=", "&versionId=", "&partNumber=1"]
    suffixes += [f"&{part}{forged}" for part in ("tagging", "attributes", "acl", "retention") for forged in ("", "&versionid=")]
    requests = {f"{method} {suffix}": get(url + suffix, {"X-Amz-Object-Attributes": "ETag"}, method) for suffix in suffixes
                for method in ("GET", "HEAD")}
    return requests | {
        "header": get(url, {"Versionid": ""}),
        "null": get(f"{base}/page.zip?versionId=null"),
        "null, forged": get(f"{base}/page.zip?versionId=null&versionid="),
        "padded": get(f"{base}/page.zip?versionId=%20{old}"),
        "copy source in a read": get(url, {"X-Amz-Copy-Source": f"{BUCKET}/page.zip?versionId="}),
        "copy": Request(f"{base}/stolen?versionid=", {"X-Amz-Copy-Source": f"{BUCKET}/page.zip?versionId={old}"}),
        "file of an archive": get(f"{base}/page.zip/file?versionId={old}&versionid=", extract),
        "select": Request(f"{url}&versionid=&select&select-type=2", {}, SELECT, "POST"),
        "versions": get(f"{base}?versions&versionid="),
    }


def is_served(request: Request) -> bool:
    return request.send().status not in (400, 403, 501)


def is_allowed(call: Any, **parameters: Any) -> bool:
    try:
        return not call(Bucket=BUCKET, **parameters).get("Errors")
    except ClientError as error:
        if error.response["Error"]["Code"] != "AccessDenied":
            raise
        return False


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

    def assert_none_served(self, requests: dict[str, Request]) -> None:
        self.assertEqual([name for name, request in requests.items() if is_served(request)], [])

    def check_public_bucket(self, s3: Any) -> None:
        base, content = f"{s3.meta.endpoint_url}/{BUCKET}", io.BytesIO()
        with zipfile.ZipFile(content, "w") as files:
            files.writestr("file", "old")
        s3.put_object(Bucket=BUCKET, Key="page.zip", Body=b"unversioned")
        s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        old = s3.put_object(Bucket=BUCKET, Key="page.zip", Body=content.getvalue())["VersionId"]
        s3.put_object(Bucket=BUCKET, Key="page.zip", Body=b"new")
        # The policy of `public: true`, and a place to copy to.
        allow_anybody(s3, allow("GetObject", equals("s3:versionid", "")), allow("PutObject"))
        self.assert_none_served(old_version_requests(base, old))
        for query in ("", "v=2", "name=a.zip&user=b&v=2", f"versionId=&versionId={old}"):
            response = get(f"{base}/page.zip?{query}").send()
            self.assertEqual((response.status, response.getheader("Content-Length")), (200, "3"), query)
        self.assertEqual(s3.get_object(Bucket=BUCKET, Key="page.zip", VersionId=old)["Body"].read(), content.getvalue())
        self.assertEqual(get(presigned(s3, "page.zip", "get_object", VersionId=old)).send().status, 200)
        s3.copy_object(Bucket=BUCKET, Key="restored", CopySource={"Bucket": BUCKET, "Key": "page.zip", "VersionId": old})

    def check_every_key(self, s3: Any) -> None:
        url, requests = f"{s3.meta.endpoint_url}/{BUCKET}/private", {}
        s3.put_object(Bucket=BUCKET, Key="private", Body=b"private")
        statements = {key: allow("*", equals(key, value)) for key, value in (SERVER_KEYS | HEADER_KEYS).items()}
        allow_anybody(s3, *statements.values())
        for key, value in (SERVER_KEYS | HEADER_KEYS).items():
            user = user_with(s3, statements[key])
            for name, request in forgeries(url, key, value).items():
                requests |= {f"anonymous {name}": request, f"signed {name}": request.signed(user=user)}
        requests["signature age"] = get(url, {"X-Amz-Signature-Age": "forged"})
        requests["tagging"] = get(url, {"X-Amz-Tagging": "a=forged"})
        requests["copy source"] = get(url, {"X-Amz-Copy-Source": "a/b?versionId=forged"})
        self.assert_none_served(requests)
        self.assertEqual(get(url, {"Referer": "forged"}).send().status, 200)
        s3.put_object(Bucket=BUCKET, Key="private", Body=b"private", Tagging="a=forged")
        self.assertEqual(get(url).send().status, 200)
        s3.delete_bucket_policy(Bucket=BUCKET)

    def check_listings(self, s3: Any) -> None:
        base = f"{s3.meta.endpoint_url}/{BUCKET}"
        limits = {"StringEquals": {"s3:prefix": ["home/"], "s3:delimiter": ["/"]}, "NumericLessThanEquals": {"s3:max-keys": ["5"]}}
        user = user_with(s3, allow("ListBucket", limits))
        allowed, other = {"prefix": "home/", "delimiter": "/", "max-keys": "5"}, {"prefix": "other/", "delimiter": "x", "max-keys": "6"}
        requests = {}
        for name, value in allowed.items():
            url = f"{base}?{urlencode(allowed | {name: other[name]})}"
            requests |= {f"{name}, header": get(url, {name: value}), f"{name}, repeated": get(f"{url}&{urlencode({name: value})}"),
                         f"{name}, capitalized": get(f"{url}&{urlencode({name.title(): value})}")}
        allow_anybody(s3, allow("ListBucket", limits))
        self.assert_none_served(requests | {f"signed {name}": request.signed(user=user) for name, request in requests.items()})
        self.assertEqual(get(f"{base}?{urlencode(allowed)}").send().status, 200)
        restricted = client_of(s3, user)
        for call in (restricted.list_objects, restricted.list_objects_v2, restricted.list_object_versions):
            self.assertTrue(is_allowed(call, Prefix="home/", Delimiter="/", MaxKeys=5))
        at_top = client_of(s3, user_with(s3, allow("ListBucket", equals("s3:prefix", ""))))
        self.assertEqual([bucket["Name"] for bucket in at_top.list_buckets()["Buckets"]], [BUCKET])

    def check_uploads(self, s3: Any) -> None:
        url, name, reduced = f"{s3.meta.endpoint_url}/{BUCKET}/upload", "x-amz-storage-class", "REDUCED_REDUNDANCY"
        allow_anybody(s3, allow("GetObject"), allow("PutObject", equals(f"s3:{name}", "STANDARD")),
                      allow("PutObject", equals("s3:x-amz-copy-source", f"{BUCKET}/shared")))
        self.assert_none_served({
            "header and parameter": Request(f"{url}?{name.title()}=STANDARD", {name: reduced}),
            "two parameters": Request(f"{url}?{name}={reduced}&{name}=STANDARD", {}),
            "two headers": Request(url, {name: reduced, name.title(): "STANDARD"}),
            "two sources": Request(url, {"x-amz-copy-source": f"{BUCKET}/private", "X-Amz-Copy-Source": f"{BUCKET}/shared"}),
        })
        self.assertEqual([request.send().status for request in (Request(url, {name: "STANDARD"}), Request(f"{url}?{name}=STANDARD", {}))], [200] * 2)

    def check_addresses(self, s3: Any, url: str | None = None) -> None:
        office, app, other_app, stranger, cdn = "198.51.100.7", "127.0.0.2", "127.0.0.3", "198.51.100.99", "192.0.2.5"
        s3.put_object(Bucket=BUCKET, Key="internal", Body=b"")
        allow_anybody(s3, allow("GetObject", {"IpAddress": {"aws:SourceIp": [f"{it}/32" for it in (office, app, GATEWAY, self.host)]}}))
        forwarded = "X-Forwarded-For"
        cases = {
            "an app": (True, app, {}),
            "the office, through the gateway": (True, GATEWAY, {forwarded: office}),
            "a stranger, through the gateway": (False, GATEWAY, {forwarded: stranger, "Forwarded": f"for={office}"}),
            "another app": (False, other_app, {}),
            "forged X-Forwarded-For": (False, other_app, {forwarded: office}),
            "forged chain": (False, other_app, {forwarded: f"{office}, {GATEWAY}"}),
            "forged X-Real-Ip": (False, other_app, {"X-Real-Ip": office}),
            "forged Forwarded": (False, other_app, {"Forwarded": f"for={office}"}),
            "the office, through the CDN": (True, GATEWAY, {forwarded: f"{office}, {cdn}"}),
            "forged, through the CDN": (False, GATEWAY, {forwarded: f"{office}, {stranger}, {cdn}"}),
            "not an address": (False, GATEWAY, {forwarded: f"unknown, {cdn}"}),
        }
        request = get(url or f"{s3.meta.endpoint_url}/{BUCKET}/internal")
        found = {name: request._replace(source=source).adding(headers).send().status == 200 for name, (_, source, headers) in cases.items()}
        self.assertEqual(found, {name: case[0] for name, case in cases.items()})

    def check_conditions(self, s3: Any) -> None:
        for check in (self.check_public_bucket, self.check_every_key, self.check_listings, self.check_uploads, self.check_addresses):
            with self.subTest(check.__name__):
                check(s3)

    def check_proxy(self, recipe: str, golden: str) -> None:
        plain, secure = self.proxy(recipe, golden, self.service(1)[0])
        self.check_refusals(plain, by_proxy=True)
        self.check_internode_read(plain)
        self.check_clients(plain)
        self.check_boto3(secure)
        self.check_conditions(plain)
        # The server would ignore these, so this shows that the proxy protects one that does not.
        url = f"{plain.meta.endpoint_url}/{BUCKET}/private"
        for request in (get(f"{url}?versionid="), get(f"{url}?Sourceip=a"), get(url, {"Username": "a"})):
            response = request.send()
            self.assertEqual((response.status, response.getheader("x-amz-request-id")), (403, None), request)
        self.assertEqual(get(f"{url}?username=a").signed().send().status, 403)

    def test_single_server(self) -> None:
        s3 = self.service(1)[0].s3
        self.check_refusals(s3)
        self.check_clients(s3)
        self.check_conditions(s3)

    def test_member(self) -> None:
        s3 = self.service(3)[0].s3
        self.check_refusals(s3)
        self.check_internode_read(s3)
        self.check_clients(s3)
        self.check_conditions(s3)

    def test_proxy_with_defaults_1(self) -> None:
        self.check_proxy("haproxy", "s3/proxy")

    def test_proxy_with_defaults_2(self) -> None:
        self.check_proxy("haproxy-3", "haproxy/defaults-2-s3")

    def test_conditions_test_the_version_that_is_used(self) -> None:
        s3 = self.service(1)[0].s3
        s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        old, _ = (s3.put_object(Bucket=BUCKET, Key="key", Body=b"")["VersionId"] for _ in range(2))
        user = client_of(s3, user_with(s3, allow("GetObject"), allow("GetObject", equals("s3:versionid", old), "Deny"),
                                       allow("DeleteObject", equals("s3:versionid", "")), allow("DeleteObjectVersion")))
        found = {
            "read": is_allowed(user.get_object, Key="key"),
            "read, upper case": is_allowed(user.get_object, Key="key", VersionId=old.upper()),
            "read, padded": is_allowed(user.get_object, Key="key", VersionId=f" {old}"),
            "delete a version": is_allowed(user.delete_objects, Delete={"Objects": [{"Key": "key", "VersionId": old}]}),
            "delete": is_allowed(user.delete_objects, Delete={"Objects": [{"Key": "key"}]}),
        }
        self.assertEqual([name for name, allowed in found.items() if allowed], ["read", "delete"])

    def test_conditions_tell_stored_tags_from_new_ones(self) -> None:
        s3 = self.service(3)[0].s3
        for key in ("open", "closed"):
            s3.put_object(Bucket=BUCKET, Key=key, Body=b"", Tagging=f"state={key}")
        is_open, is_sealed = equals("s3:ExistingObjectTag/state", "open"), equals("s3:RequestObjectTag/state", "sealed")
        keys = user_with(s3, allow("GetObject", is_open), allow("PutObjectTagging", is_open), allow("PutObject"), allow("PutObject", is_sealed, "Deny"))
        user, tags, url = client_of(s3, keys), {"TagSet": [{"Key": "state", "Value": "open"}]}, f"{s3.meta.endpoint_url}/{BUCKET}/new"
        found = {
            "copy open": is_allowed(user.copy_object, Key="copy", CopySource=f"{BUCKET}/open"),
            "copy open to itself": is_allowed(user.copy_object, Key="open", CopySource=f"{BUCKET}/open", MetadataDirective="REPLACE"),
            "copy closed": is_allowed(user.copy_object, Key="copy", CopySource=f"{BUCKET}/closed", Tagging="state=open"),
            "tag open": is_allowed(user.put_object_tagging, Key="open", Tagging=tags),
            "tag closed": is_allowed(user.put_object_tagging, Key="closed", Tagging=tags),
            "upload": is_served(Request(f"{url}?x-amz-tagging=state%3Dnew", {}).signed(user=keys)),
            "upload sealed": is_served(Request(f"{url}?x-amz-tagging=state%3Dsealed", {}).signed(user=keys)),
        }
        self.assertEqual([name for name, allowed in found.items() if allowed], ["copy open", "copy open to itself", "tag open", "upload"])

    def test_the_console_passes_on_the_true_address(self) -> None:
        port = free_port()
        s3 = self.service(1, console=port)[0].s3
        link = base64.urlsafe_b64encode(f"{s3.meta.endpoint_url}/{BUCKET}/internal".encode()).decode().rstrip("=")
        wait("the console", get(f"http://{self.host}:{port}/").send, 60)
        self.check_addresses(s3, f"http://{self.host}:{port}/api/v1/download-shared-object/{link}")

    def test_a_denial_by_tag_covers_archives_and_attributes(self) -> None:
        s3, content = self.service(1)[0].s3, io.BytesIO()
        with zipfile.ZipFile(content, "w") as files:
            files.writestr("file", "content")
        keys = user_with(s3, allow("*"), allow("GetObject", equals("s3:ExistingObjectTag/state", "closed"), "Deny"))
        extract, attributes = {"X-Minio-Extract": "true"}, {"X-Amz-Object-Attributes": "ETag"}
        for state, status in (("open", 200), ("closed", 403)):
            s3.put_object(Bucket=BUCKET, Key=f"{state}.zip", Body=content.getvalue(), Tagging=f"state={state}")
            url = f"{s3.meta.endpoint_url}/{BUCKET}/{state}.zip"
            requests = [get(f"{url}/file", extract), get(f"{url}/file?tagging=", extract, "HEAD"), get(f"{url}?attributes=", attributes)]
            self.assertEqual([request.signed(user=keys).send().status for request in requests], [status] * 3, state)

    def test_conditions_test_the_fields_of_a_form(self) -> None:
        s3, name = self.service(1)[0].s3, "x-amz-storage-class"
        denials = [allow("PutObject", it, "Deny") for it in (equals("s3:RequestObjectTag/state", "sealed"), equals(f"s3:{name}", "REDUCED_REDUNDANCY"))]
        user = client_of(s3, user_with(s3, allow("PutObject"), *denials))
        tagging = "<Tagging><TagSet><Tag><Key>state</Key><Value>{}</Value></Tag></TagSet></Tagging>".format
        forms = {"new": {"tagging": tagging("new"), name: "STANDARD"}, "sealed": {"tagging": tagging("sealed")}, "reduced": {name: "REDUCED_REDUNDANCY"}}
        for key, fields in forms.items():
            self.upload_form(user, key, fields)
        self.assertEqual([key for key in forms if read(s3, key) == b"content"], ["new"])

    def test_a_replication_field_in_a_form_leaves_the_object_readable(self) -> None:
        s3 = self.service(1)[0].s3
        self.upload_form(s3, "form", {SEALED_KEY: "x"})
        self.assertEqual(read(s3, "form"), b"content")

    def test_headers_that_change_an_upload_need_a_signature(self) -> None:
        s3 = self.service(1)[0].s3
        url = f"{s3.meta.endpoint_url}/{BUCKET}/key"
        key = {"X-Amz-Server-Side-Encryption-Customer-Algorithm": "AES256",
               "X-Amz-Server-Side-Encryption-Customer-Key": base64.b64encode(bytes(32)).decode(),
               "X-Amz-Server-Side-Encryption-Customer-Key-MD5": "cLyPS3KoaSFGi/joRB3OUQ=="}
        requests = [Request(presigned(s3, "key"), {"X-Amz-Tagging": "a=b"}), Request(url, {}).signed().adding({"X-Amz-Meta-Owner": "b"}),
                    Request(url, {"X-Amz-Replication-Status": "REPLICA"}).signed(), Request(url, key).signed()]
        self.assertEqual(([request.send().status for request in requests], read(s3, "key")), ([403, 403, 501, 400], 404))

    def test_disabling_needs_its_own_permission(self) -> None:
        s3 = self.service(1)[0].s3
        user = user_with(s3, {"Effect": "Allow", "Action": ["admin:EnableUser", "admin:EnableGroup"]})
        denied = [Request(f"{s3.meta.endpoint_url}/minio/admin/v3/{call}=nobody&status={status}", {}).signed(user=user).send().status == 403
                  for call in ("set-user-status?accessKey", "set-group-status?group") for status in ("enabled", "disabled")]
        self.assertEqual(denied, [False, True] * 2)

    def test_an_old_signature_stores_nothing(self) -> None:
        s3 = self.service(1)[0].s3
        upload = with_trailer(f"{s3.meta.endpoint_url}/{BUCKET}/late").adding({"X-Amz-Date": "20200101T000000Z"})
        request, signer = AWSRequest("PUT", upload.url, upload.headers), SigV4Auth(Credentials(ROOT, SECRET), "s3", "us-east-1")
        request.context["timestamp"] = upload.headers["X-Amz-Date"]
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        names = signer.signed_headers(signer.headers_to_sign(request))
        authorization = f"AWS4-HMAC-SHA256 Credential={signer.scope(request)}, SignedHeaders={names}, Signature={signature}"
        self.assertEqual((upload.adding({"Authorization": authorization}).send().status, read(s3, "late")), (403, 404))
