"""MinIO servers with their backup containers. The tests read and write with boto3, as an app would."""
import hashlib
import http.client
import os
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from lab import Lab, free_port, source, stage_work, wait

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
http.client._MAXHEADERS = 1000
# tests/programs/backup/repository installs it.
UNPATCHED = Path(os.environ.get("MUSTER_CACHE", "/var/cache/muster")) / "repository-server/bin/minio"
RECIPE, PASSWORD = "backup-s3", "root-password"
STORED = ("cache-control", "content-", "expires", "x-amz-meta-", "x-minio-meta-", "x-amz-storage-class")


class Server:
    """The server of Muster's image, on a drive of this size."""

    def __init__(self, lab, user="muster", password=PASSWORD, region="us-east-1", size="4g", **settings):
        self.address, self.size = f"127.0.0.1:{free_port()}", size
        self.ready = f"http://{self.address}/minio/health/cluster"
        config = Config(signature_version="s3v4", proxies={}, s3={"addressing_style": "path"})
        self.sdk = boto3.client("s3", region, endpoint_url=f"http://{self.address}", aws_access_key_id=user, aws_secret_access_key=password, config=config)
        lab.addCleanup(self.sdk.close)
        self.start(lab, {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CI_CD": "on",
                         **settings})
        wait("MinIO", lambda: self.send("GET", self.ready))

    def start(self, lab, env):
        options = [f"--tmpfs=/data:size={self.size},mode=1777", *(f"--env={name}={value}" for name, value in env.items())]
        lab.start(RECIPE, 9000, {}, "minio", "server", "--quiet", "--address", self.address, "/data", options=options)

    def send(self, method, url, body=None, headers=None):
        connection, parts = http.client.HTTPConnection(self.address, timeout=120), urlsplit(url)
        try:
            connection.request(method, f"{parts.path}?{parts.query}", body, headers or {})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        assert response.status == 200, (url, response.status, content)
        return content, {name.lower(): value for name, value in response.getheaders()}

    def write(self, key, content, headers=None, bucket="files"):
        """Sends the headers unsigned, so that they can be any bytes, as with other SDKs."""
        def add_headers(request, **_):
            request.headers.update(headers)

        if headers:
            self.sdk.meta.events.register("before-send.s3.PutObject", add_headers)
        self.sdk.put_object(Bucket=bucket, Key=key, Body=content)
        if headers:
            self.sdk.meta.events.unregister("before-send.s3.PutObject", add_headers)

    def read(self, key, bucket="files"):
        return self.send("GET", self.sdk.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key}))

    def keys(self, bucket="files"):
        return [one["Key"] for page in self.sdk.get_paginator("list_objects_v2").paginate(Bucket=bucket) for one in page.get("Contents", ())]

    def content(self):
        """Each bucket, with the content, headers and tags of each object."""
        def describe(key, bucket):
            content, headers = self.read(key, bucket)
            tags = self.sdk.get_object_tagging(Bucket=bucket, Key=key)["TagSet"] if "x-amz-tagging-count" in headers else []
            return (hashlib.sha256(content).hexdigest(), {name: value for name, value in headers.items() if name.startswith(STORED)},
                    {tag["Key"]: tag["Value"] for tag in tags})

        buckets = {one["Name"] for one in self.sdk.list_buckets()["Buckets"]} - {"muster-canary"}
        return {bucket: {key: describe(key, bucket) for key in self.keys(bucket)} for bucket in buckets}


class UnpatchedServer(Server):
    """A release of MinIO as its makers published it."""

    def start(self, lab, env):
        home = lab.directory()
        argv = [UNPATCHED, "server", "--quiet", "--address", self.address, home / "data"]
        server = subprocess.Popen(argv, env={"HOME": str(home), **env}, stdout=subprocess.DEVNULL)
        lab.addCleanup(lambda: (server.kill(), server.wait()))


class S3Lab(Lab):
    def worker(self, server, role, recipe=RECIPE, mounts=None, engine=None, **secrets):
        """A container with the configuration and limits that Muster renders."""
        down = f"127.0.0.1:{free_port()}"
        members = [{"address": down, "ready": f"http://{down}/"}, {"address": server.address, "ready": server.ready}]
        login = {"members": members, "user": "muster", "password_file": "/muster/secrets/root", "own_bucket": "muster-canary"}
        engine = {"retry_seconds": 3, **({} if role == "verify" else login), **(engine or {})}
        return self.container(recipe, "s3", role, mounts=mounts, secrets={"secrets/root": PASSWORD, **secrets}, engine=engine,
                              options=["--memory=512m", "--pids-limit=200"])

    def restored(self, backup, server=None, **worker):
        server, origin = server or Server(self), source("backup", backup["id"])
        container = self.worker(server, "restore", **worker)
        server.staged = container.order(stage_work(origin))
        server.loaded = container.order({"action": "load", "source": origin})
        return server
