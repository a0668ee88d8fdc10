"""A user can do no more than its policy says, and cannot destroy a retained version."""
import base64
import datetime
import hashlib
import io
import json
import zipfile
from typing import Any

from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import free_port, wait
from servers import BUCKET, ROOT, SECRET, Servers, read
from test_requests import Request, allow, client_of, get, is_allowed, user_with

OBJECTS = f"arn:aws:s3:::{BUCKET}/*"


def versioned(s3: Any) -> str:
    """Returns the older of two versions of `key`."""
    s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    older = s3.put_object(Bucket=BUCKET, Key="key", Body=b"old")["VersionId"]
    s3.put_object(Bucket=BUCKET, Key="key", Body=b"new")
    return older


def permanent_user(s3: Any, *statements: dict[str, Any]) -> Credentials:
    """Imported as the agent does it. The policy of temporary keys is evaluated differently."""
    user, content = Credentials("app", "secret-of-the-app"), io.BytesIO()
    files = {"policies": {"own": {"Version": "2012-10-17", "Statement": statements}},
             "users": {"app": {"secretKey": user.secret_key, "status": "enabled"}}, "user_mappings": {"app": {"version": 0, "policy": "own"}}}
    with zipfile.ZipFile(content, "w") as archive:
        for name, entries in files.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(entries))
    request = Request(f"{s3.meta.endpoint_url}/minio/admin/v3/import-iam-v2", {}, content.getvalue())
    wait("the user", lambda: request.signed().send().status == 200, 60)
    return user


def retention(days: int) -> dict[str, Any]:
    return {"Mode": "GOVERNANCE", "RetainUntilDate": datetime.datetime.now(datetime.UTC) + datetime.timedelta(days)}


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
