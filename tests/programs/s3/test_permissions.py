"""A user can do no more than its policy says, and cannot destroy a retained version."""
import base64
import datetime
import hashlib
import io
import json
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import admin
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import free_port, wait
from servers import BUCKET, ROOT, SECRET, Servers, read
from test_requests import (
    Request,
    allow,
    allow_anybody,
    client_of,
    equals,
    get,
    is_allowed,
    user_with,
    with_trailer,
)

OBJECTS = f"arn:aws:s3:::{BUCKET}/*"


def versioned(s3: Any) -> str:
    """Returns the older of two versions of `key`."""
    s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    older = s3.put_object(Bucket=BUCKET, Key="key", Body=b"old")["VersionId"]
    s3.put_object(Bucket=BUCKET, Key="key", Body=b"new")
    return older


def permanent_user(s3: Any, *statements: dict[str, Any]) -> Credentials:
    """Imported as the agent does it. The policy of temporary keys is evaluated differently."""
    user = Credentials("app", "secret-of-the-app")
    admin.import_accounts(s3, policies={"own": {"Version": "2012-10-17", "Statement": statements}},
                          users={"app": {"secretKey": user.secret_key, "status": "enabled"}}, user_mappings={"app": {"version": 0, "policy": "own"}})
    return user


def retention(days: int) -> dict[str, Any]:
    return {"Mode": "GOVERNANCE", "RetainUntilDate": datetime.datetime.now(datetime.UTC) + datetime.timedelta(days)}


class ReplicationTarget(BaseHTTPRequestHandler):
    """Accepts every request, and records the methods of those for tags."""

    def respond(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "tagging" in self.path:
            self.server.tagging.append(self.command)
        body = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>" * ("versioning" in self.path)
        self.send_response_only(204 if self.command == "DELETE" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_DELETE = do_GET = do_HEAD = do_PUT = respond


class Permissions(Servers):
    def test_a_deletion_stays_in_its_bucket(self) -> None:
        s3 = self.service(1)[0].s3
        versioned(s3)
        s3.create_bucket(Bucket="other")
        s3.put_object(Bucket="other", Key="key", Body=b"kept")
        user = client_of(s3, user_with(s3, allow("DeleteObject")))
        result = user.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": "../other/key"}, {"Key": "key"}]})
        self.assertEqual((read(s3, "key", "other"), read(s3, "key")), (b"kept", 404))
        self.assertEqual([error["Key"] for error in result["Errors"]], ["../other/key"])

    def test_rights_on_the_objects_do_not_change_the_bucket(self) -> None:
        s3 = self.service(1)[0].s3
        users = [client_of(s3, user_with(s3, allow("*") | resources)) for resources in ({"Resource": [OBJECTS]}, {})]
        self.assertEqual([is_allowed(user.put_bucket_versioning, VersioningConfiguration={"Status": "Enabled"}) for user in users], [False, True])
        self.assertEqual([is_allowed(user.delete_bucket) for user in users], [False, True])

    def test_deleting_a_version_needs_its_own_permission(self) -> None:
        s3 = self.service(1)[0].s3
        keys = permanent_user(s3, allow("DeleteObject"))
        user = client_of(s3, keys)
        self.assertTrue(is_allowed(user.delete_object, Key="key", VersionId="null"), "without versioning")
        old = versioned(s3)
        found = {
            "version": is_allowed(user.delete_object, Key="key", VersionId=old),
            "versions": is_allowed(user.delete_objects, Delete={"Objects": [{"Key": "key", "VersionId": old}]}),
            "forced": get(f"{s3.meta.endpoint_url}/{BUCKET}/key", {"X-Minio-Force-Delete": "true"}, "DELETE").signed(user=keys).send().status != 403,
            "object": is_allowed(user.delete_object, Key="key"),
        }
        self.assertEqual([name for name, allowed in found.items() if allowed], ["object"])
        self.assertTrue(is_allowed(client_of(s3, user_with(s3, allow("*"))).delete_object, Key="key", VersionId=old))

    def test_an_upload_cannot_overwrite_a_version(self) -> None:
        s3 = self.service(1)[0].s3
        old = versioned(s3)
        Request(f"{s3.meta.endpoint_url}/{BUCKET}/key?versionId={old}", {}, b"forged").signed().send()
        self.assertEqual(s3.get_object(Bucket=BUCKET, Key="key", VersionId=old)["Body"].read(), b"old")

    def test_weakening_a_retention_needs_both_permissions(self) -> None:
        s3 = self.service(1)[0].s3
        s3.delete_bucket(Bucket=BUCKET)
        s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
        s3.put_object(Bucket=BUCKET, Key="key", Body=b"")
        put, bypass = allow("PutObjectRetention"), allow("BypassGovernanceRetention")
        changes = [([put], 10), ([put], 1), ([bypass], 1), ([put, bypass], 1)]
        found = [is_allowed(client_of(s3, user_with(s3, *rights)).put_object_retention, Key="key", Retention=retention(days), BypassGovernanceRetention=True)
                 for rights, days in changes]
        self.assertEqual(found, [True, False, False, True])

    def test_a_presigned_request_keeps_its_body(self) -> None:
        s3 = self.service(1)[0].s3
        signed, other = (json.dumps({"Version": "2012-10-17", "Statement": [allow(action) | {"Principal": "*"}]}).encode()
                         for action in ("GetObject", "PutObject"))
        headers = {"X-Amz-Content-Sha256": hashlib.sha256(signed).hexdigest()}
        request, signer = AWSRequest("PUT", f"{s3.meta.endpoint_url}/{BUCKET}?policy=", headers), S3SigV4QueryAuth(Credentials(ROOT, SECRET), "s3", "us-east-1")
        signer.add_auth(request)
        self.assertEqual([Request(request.url, headers, body).send().status for body in (other, signed)], [400, 204])

    def test_the_console_shares_only_objects(self) -> None:
        port = free_port()
        s3 = self.service(1, console=port)[0].s3
        wait("the console", get(f"http://{self.host}:{port}/").send, 60)
        s3.put_object(Bucket=BUCKET, Key="key", Body=b"")
        targets = [s3.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": "key"}), f"{s3.meta.endpoint_url}/minio/health/live"]
        links = [base64.urlsafe_b64encode(target.encode()).decode().rstrip("=") for target in targets]
        self.assertEqual([get(f"http://{self.host}:{port}/api/v1/download-shared-object/{link}").send().status for link in links], [200, 403])

    def test_only_a_permitted_tagging_request_shows_whether_a_key_exists(self) -> None:
        s3 = self.service(1)[0].s3
        for state in ("open", "closed"):
            s3.put_object(Bucket=BUCKET, Key=state, Body=b"", Tagging=f"state={state}")
        actions, is_open = ("GetObjectTagging", "DeleteObjectTagging"), equals("s3:ExistingObjectTag/state", "open")
        requests = [get(f"{s3.meta.endpoint_url}/{BUCKET}/{key}?tagging=", method=method)
                    for key in ("missing", "closed", "open") for method in ("GET", "DELETE")]

        def statuses(*statements: dict[str, Any]) -> list[int]:
            user = user_with(s3, *statements)
            return [request.signed(user=user).send().status for request in requests]
        found = {
            "anonymous": [request.send().status for request in requests],
            "wrong secret": [request.signed("wrong").send().status for request in requests],
            "other rights": statuses(allow("PutObject")),
            "by tag": statuses(*(allow(action, is_open) for action in actions)),
            "permitted": statuses(*map(allow, actions)),
        }
        self.assertEqual(found, dict.fromkeys(found, [403] * 6) | {"by tag": [403] * 4 + [200, 204], "permitted": [404, 404, 200, 204, 200, 204]})

    def test_tagging_requests_do_not_reach_a_replication_target(self) -> None:
        s3 = self.service(1)[0].s3
        versioned(s3)
        remote = ThreadingHTTPServer((self.host, 0), ReplicationTarget)
        remote.tagging = []
        threading.Thread(target=remote.serve_forever).start()
        self.addCleanup(remote.server_close)
        self.addCleanup(remote.shutdown)
        target = {"endpoint": f"{self.host}:{remote.server_port}", "targetbucket": BUCKET, "type": "replication", "region": "us-east-1",
                  "credentials": {"accessKey": "remote", "secretKey": "secret-of-the-target"}}
        arn = json.loads(wait("the target", lambda: admin.call(s3, "PUT", f"set-remote-target?bucket={BUCKET}", admin.encrypted(target)), 60))
        body = ("<ReplicationConfiguration><Rule><Status>Enabled</Status><Priority>1</Priority>"
                "<DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication><DeleteReplication><Status>Disabled</Status></DeleteReplication>"
                f"<Destination><Bucket>{arn}</Bucket></Destination></Rule></ReplicationConfiguration>")
        self.assertEqual(Request(f"{s3.meta.endpoint_url}/{BUCKET}?replication=", {}, body.encode()).signed().send().status, 200)
        url = f"{s3.meta.endpoint_url}/{BUCKET}/missing?tagging="
        requests = [get(url), Request(url, {}, b"<Tagging><TagSet></TagSet></Tagging>"), get(url, method="DELETE")]
        self.assertEqual(([request.signed().send().status for request in requests], remote.tagging), ([404] * 3, []))

    def test_conditions_know_the_signature_of_an_upload_with_a_trailer(self) -> None:
        s3 = self.service(1)[0].s3
        upload, found = with_trailer(f"{s3.meta.endpoint_url}/{BUCKET}/key"), {}
        conditions = {"s3:authType": "REST-HEADER", "s3:signatureversion": "AWS4-HMAC-SHA256"}
        for key, value in conditions.items():
            allow_anybody(s3, allow("PutObject", equals(key, value)))
            users = [user_with(s3, allow("PutObject", equals(key, value))), user_with(s3, allow("*"), allow("PutObject", equals(key, value), "Deny"))]
            found[key] = [request.send().status for request in (*(upload.signed(user=user) for user in users), upload)]
        self.assertEqual(found, {key: [200, 403, 403] for key in conditions})

    def test_listing_an_archive_needs_the_right_to_read_it(self) -> None:
        s3, content = self.service(1)[0].s3, io.BytesIO()
        with zipfile.ZipFile(content, "w") as files:
            files.writestr("file", "content")
        s3.put_object(Bucket=BUCKET, Key="a.zip", Body=content.getvalue(), Tagging="state=closed")
        is_closed, url = equals("s3:ExistingObjectTag/state", "closed"), f"{s3.meta.endpoint_url}/{BUCKET}?list-type=2"
        listings = [get(f"{url}&prefix={prefix}&versionId=null", {"X-Minio-Extract": "true"}) for prefix in ("a.zip%2F", "%2Fa.zip%2F")]
        rights = {
            "read": [allow("GetObject")],
            "read by tag": [allow("GetObject", is_closed)],
            "none": [],
            "denied by tag": [allow("GetObject"), allow("GetObject", is_closed, "Deny")],
            "denied by name": [allow("GetObject"), allow("GetObject", effect="Deny") | {"Resource": [f"arn:aws:s3:::{BUCKET}/a.zip"]}],
            "another version": [allow("GetObject", equals("s3:versionid", "null"))],
            "a prefix of listings": [allow("*", equals("s3:prefix", "a.zip/"))],
        }
        found = {}
        for name, statements in rights.items():
            allow_anybody(s3, allow("ListBucket"), *statements)
            user = user_with(s3, allow("ListBucket"), *statements)
            found[name] = {request.send().status for listing in listings for request in (listing, listing.signed(user=user))}
        self.assertEqual(found, {name: {200 if name.startswith("read") else 403} for name in rights})
