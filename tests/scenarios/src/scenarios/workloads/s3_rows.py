"""Tries what SDKs and tools ask of a bucket, and prints {check: "ok" or the error} as JSON.

Usage: s3_rows.py ENDPOINT BUCKET CHECKS, where CHECKS is `user`, `tools` or `owner`. The keys are in the environment.
"""

import hashlib
import io
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

ENDPOINT, BUCKET, CHECKS = sys.argv[1:]
s3 = boto3.client("s3", endpoint_url=ENDPOINT, region_name="us-east-1", config=Config(signature_version="s3v4"))
PART = b"p" * (5 << 20)


def refused(code, call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        if error.response["Error"]["Code"] != code:
            raise
    else:
        raise AssertionError(f"accepted instead of {code}")


def http(method, url, data=None, headers=None):
    return urllib.request.urlopen(urllib.request.Request(url, data, headers or {}, method=method), timeout=60)


def run(*words, **env):
    done = subprocess.run(words, env=os.environ | env, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr[-300:]
    return done.stdout


def find_bucket():
    assert BUCKET in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]
    s3.head_bucket(Bucket=BUCKET)
    s3.get_bucket_location(Bucket=BUCKET)


def ensure_bucket():
    refused("BucketAlreadyOwnedByYou", s3.create_bucket, Bucket=BUCKET)


def objects():
    s3.put_object(Bucket=BUCKET, Key="a", Body=b"a", ACL="public-read", ChecksumAlgorithm="CRC32")
    s3.copy_object(Bucket=BUCKET, Key="b", CopySource=f"{BUCKET}/a")
    s3.upload_fileobj(io.BytesIO(PART * 2), BUCKET, "c")
    assert s3.get_object(Bucket=BUCKET, Key="b", Range="bytes=0-0")["Body"].read() == b"a"
    refused("404", s3.head_object, Bucket=BUCKET, Key="missing")
    answer = s3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": "b"}, {"Key": "c"}]})
    assert len(answer["Deleted"]) == 2, answer


def resume_upload():
    upload = {"Bucket": BUCKET, "Key": "resumed"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    s3.upload_part(**upload, PartNumber=1, Body=b"p")
    assert s3.list_multipart_uploads(Bucket=BUCKET, Prefix="resumed")["Uploads"]
    assert len(s3.list_parts(**upload)["Parts"]) == 1
    s3.abort_multipart_upload(**upload)


def tags():
    tagging = {"TagSet": [{"Key": "k", "Value": "v"}]}
    s3.put_object_tagging(Bucket=BUCKET, Key="a", Tagging=tagging)
    assert s3.get_object_tagging(Bucket=BUCKET, Key="a")["TagSet"] == tagging["TagSet"]
    s3.delete_object_tagging(Bucket=BUCKET, Key="a")


def read_settings():
    s3.get_bucket_versioning(Bucket=BUCKET)
    s3.get_bucket_acl(Bucket=BUCKET)
    s3.get_object_acl(Bucket=BUCKET, Key="a")
    s3.get_object_attributes(Bucket=BUCKET, Key="a", ObjectAttributes=["ETag"])
    assert s3.list_object_versions(Bucket=BUCKET)["Versions"]
    refused("NoSuchLifecycleConfiguration", s3.get_bucket_lifecycle_configuration, Bucket=BUCKET)
    refused("ObjectLockConfigurationNotFoundError", s3.get_object_lock_configuration, Bucket=BUCKET)


def browser_upload():
    url = s3.generate_presigned_url("put_object", Params={"Bucket": BUCKET, "Key": "browser"})
    origin = {"Origin": "https://shop.example.test"}
    preflight = http("OPTIONS", url, headers=origin | {"Access-Control-Request-Method": "PUT"})
    assert preflight.headers["Access-Control-Allow-Origin"] == origin["Origin"]
    assert "etag" in http("PUT", url, b"x", origin).headers["Access-Control-Expose-Headers"].lower()
    form = s3.generate_presigned_post(BUCKET, "form")
    fields = [word for name, value in form["fields"].items() for word in ("--form-string", f"{name}={value}")]
    run("curl", "-fsS", *fields, "-F", "file=x;filename=x", form["url"])


def nothing_more():
    refused("AccessDenied", s3.create_bucket, Bucket="another")
    refused("AccessDenied", s3.delete_bucket, Bucket=BUCKET)
    refused("AccessDenied", s3.delete_bucket_policy, Bucket=BUCKET)
    refused("AccessDenied", s3.put_bucket_versioning, Bucket=BUCKET, VersioningConfiguration={"Status": "Suspended"})
    refused("AccessDenied", s3.list_objects_v2, Bucket="muster-canary")


def rclone():
    remote = f":s3,provider=Minio,env_auth=true,endpoint='{ENDPOINT}':{BUCKET}/rclone"
    run("rclone", "--retries=1", "copyto", __file__, remote)
    assert run("rclone", "cat", remote) == Path(__file__).read_text()


def restic():
    env = {"RESTIC_REPOSITORY": f"s3:{ENDPOINT}/{BUCKET}/restic", "RESTIC_PASSWORD": "test"}
    for words in (["init"], ["backup", __file__], ["check", "--read-data"]):
        run("restic", "--no-cache", *words, **env)


def registry():
    """Pushes a layer in two chunks, as Docker does: the registry resumes a multipart upload for each."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{free.getsockname()[1]}"
    storage = {"region": "us-east-1", "regionendpoint": ENDPOINT, "bucket": BUCKET, "secure": False}
    config = {"version": "0.1", "http": {"addr": address}, "storage": {"s3": storage, "redirect": {"disable": True}}}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(config, file)
        file.flush()
        server = subprocess.Popen(["docker-registry", "serve", file.name], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            for _ in range(100):
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0:
                        break
                time.sleep(0.2)
            blobs, digest = f"http://{address}/v2/app/blobs", "sha256:" + hashlib.sha256(PART * 2).hexdigest()
            url = http("POST", f"{blobs}/uploads/").headers["Location"]
            for _ in range(2):
                url = http("PATCH", url, PART, {"Content-Type": "application/octet-stream"}).headers["Location"]
            http("PUT", f"{url}&digest={digest}")
            assert http("GET", f"{blobs}/{digest}").read() == PART * 2
        finally:
            server.kill()
            server.wait()


def manage(bucket=BUCKET):
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    s3.delete_bucket_lifecycle(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    version = s3.put_object(Bucket=bucket, Key="open/a", Body=b"a")["VersionId"]
    s3.put_object_acl(Bucket=bucket, Key="open/a", ACL="private")
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/open/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    assert http("GET", f"{ENDPOINT}/{bucket}/open/a").read() == b"a"
    s3.delete_bucket_policy(Bucket=bucket)
    s3.delete_object(Bucket=bucket, Key="open/a", VersionId=version)


def create_buckets():
    s3.create_bucket(Bucket="tenant-1")
    manage("tenant-1")
    s3.delete_bucket(Bucket="tenant-1")
    refused("AccessDenied", s3.create_bucket, Bucket="another")
    refused("AccessDenied", s3.delete_bucket, Bucket=BUCKET)


def admit_by_address():
    """Leaves one object for the platform's networks, and one for visitors."""
    internal = {"aws:SourceIp": ["10.0.0.0/8", "172.16.0.0/12"]}
    conditions = {"internal": {"IpAddress": internal}, "external": {"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}, "NotIpAddress": internal}}
    statements = []
    for key, condition in conditions.items():
        s3.put_object(Bucket=BUCKET, Key=key, Body=b"a")
        statements.append({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{BUCKET}/{key}", "Condition": condition})
    s3.put_bucket_policy(Bucket=BUCKET, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    assert http("GET", f"{ENDPOINT}/{BUCKET}/internal", headers={"X-Forwarded-For": "198.51.100.7"}).read() == b"a"


results = {}
for check in {
    "user": [find_bucket, ensure_bucket, objects, resume_upload, tags, read_settings, browser_upload, nothing_more],
    "tools": [rclone, restic, registry],
    "owner": [manage, create_buckets, admit_by_address],
}[CHECKS]:
    try:
        check()
        results[check.__name__] = "ok"
    except (AssertionError, ClientError, urllib.error.URLError) as error:
        results[check.__name__] = repr(error)
print(json.dumps(results))
