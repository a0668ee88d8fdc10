"""Backups of S3 buckets, with real MinIO servers and a real repository."""
import hashlib
import os
import re
import subprocess
import sys
from pathlib import Path

from lab import (
    BUCKET,
    LINEAGE,
    PACKAGE,
    Lab,
    backup_work,
    docker,
    free_port,
    now_ms,
    source,
    stage_work,
    wait,
)

sys.path.insert(0, str(PACKAGE.parent))
from muster_backup.s3.client import NETWORK_ERRORS, Client, kept_headers
from muster_backup.s3.service import in_parallel, is_ready

IMAGES = ["backup"]
# tests/backup/repository installs it.
MINIO = Path(os.environ.get("MUSTER_CACHE", "/var/cache/muster")) / "repository-server/bin/minio"
PASSWORD = "root-password"


class Server(Client):
    def __init__(self, lab):
        super().__init__(f"127.0.0.1:{free_port()}", "muster", PASSWORD)
        self.ready = f"http://{self.address}/minio/health/cluster"
        home = lab.directory()
        env = {"HOME": str(home), "MINIO_ROOT_USER": "muster", "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off",
               "MINIO_CI_CD": "on"}
        server = subprocess.Popen([MINIO, "server", "--quiet", "--address", self.address, home / "data"], env=env, stdout=subprocess.DEVNULL)
        lab.addCleanup(lambda: (server.kill(), server.wait(), [one.close() for one in self.connections.values()]))
        wait("MinIO", self.serves)

    def send(self, *arguments):
        # The server closes connections that were idle while a backup ran.
        self.reset()
        return super().send(*arguments)

    def serves(self):
        try:
            return is_ready(self.ready) and self.buckets() == []
        except NETWORK_ERRORS:
            return False

    def write(self, key, content, headers=None, bucket="files"):
        self.put(bucket, key, len(content), hashlib.md5(content).hexdigest(), headers or {}, [content])

    def content(self):
        """Each bucket, with the content, headers and tags of each object."""
        def objects(bucket):
            token = ""
            while token is not None:
                page, token = self.page(bucket, token)
                yield from page

        def describe(listed):
            response = self.get(listed.bucket, listed.key)
            return listed.key, (hashlib.sha256(response.read()).hexdigest(), kept_headers(response), listed.tags)

        return {bucket: dict(map(describe, objects(bucket))) for bucket in self.buckets()}


class S3(Lab):
    def setUp(self):
        super().setUp()
        self.server = Server(self)
        self.server.create_bucket("files")
        self.sidecar = self.worker(self.server, "backup")

    def worker(self, server, role, **secrets):
        down = f"127.0.0.1:{free_port()}"
        members = [{"address": down, "ready": f"http://{down}/"}, {"address": server.address, "ready": server.ready}]
        engine = {"members": members, "user": "muster", "password_file": "/muster/secrets/root", "own_bucket": "muster-canary", "retry_seconds": 3}
        return self.container("backup", "s3", role, secrets={"secrets/root": PASSWORD, **secrets}, engine=engine)

    def restored(self, backup):
        server, origin = Server(self), source("backup", backup["id"])
        worker = self.worker(server, "restore")
        worker.order(stage_work(origin))
        worker.order({"action": "load", "source": origin})
        return server

    def test_every_backup_is_restored_exactly_until_it_expires(self):
        server = self.server
        server.create_bucket("empty")
        headers = {"content-type": "text/x-secret", "cache-control": "max-age=5", "content-encoding": "gzip", "x-amz-meta-owner": "two  spaces",
                   "x-amz-tagging": "team=a%20b"}
        for key in ["a b+c%2F?#&.txt", "ünï/cödé", "folder/", "n" * 250, "changed", "deleted", "retagged"]:
            server.write(key, b"" if key.endswith("/") else key.encode(), headers)
        server.write("empty", b"")
        server.write("large", os.urandom(6 << 20))
        first, first_content = self.sidecar.order(backup_work())["backup"], server.content()
        self.assertEqual(first_content["files"]["changed"][1]["x-amz-meta-owner"], "two  spaces")
        self.assertFalse(self.objects("changed") + self.objects("manifests"), "names are encrypted")

        server.write("changed", b"CHANGED", headers)
        server.request("DELETE", "/files/deleted").read()
        tags = b"<Tagging><TagSet><Tag><Key>team</Key><Value>other</Value></Tag></TagSet></Tagging>"
        server.request("PUT", "/files/retagged", {"tagging": ""}, {"content-length": str(len(tags))}, [tags]).read()
        second_content = server.content()
        self.assertEqual(second_content["files"]["retagged"][2], "team=other")
        server.create_bucket("muster-canary")
        second = self.sidecar.order(backup_work())["backup"]
        self.assertEqual(second["stored_bytes"], len(b"CHANGED"))
        self.assertEqual(self.restored(first).content(), first_content)

        third = self.sidecar.order(backup_work(expire_before=now_ms()))
        self.assertEqual(third["oldest"], second["finished"])
        self.assertEqual(len(self.objects()), len(second_content["files"]) + 4, "the objects, two manifests and two summaries")
        self.assertEqual(self.restored(second).content(), second_content)

    def test_a_killed_run_is_no_backup_and_the_next_one_continues_it(self):
        self.server.write("old", b"old")
        first = self.sidecar.order(backup_work())["backup"]
        list(in_parallel(lambda number: self.server.write(f"new/{number}", b"x"), range(1100)))
        self.sidecar.assign(backup_work())
        wait("some uploads", lambda: len(self.objects()) > 100)
        docker("kill", self.sidecar.name)
        verifier = self.worker(self.server, "verify")
        self.assertEqual(verifier.order(stage_work())["backup"], first)
        docker("start", self.sidecar.name)
        second = self.sidecar.await_state("done")["backup"]
        self.assertEqual(second["bytes"], 1103)
        self.assertLess(second["stored_bytes"], 1100)
        self.assertIn("1101 objects", verifier.order(stage_work())["checks"][0])
        self.assertEqual(len(self.objects()), 1101 + 4)

    def test_a_damaged_or_missing_object_fails_verification_and_is_uploaded_again(self):
        self.server.write("large", os.urandom(300_000))
        verifier = self.worker(self.server, "verify")
        self.sidecar.order(backup_work())
        self.rclone("deletefile", f"repository:{self.objects()[0]}")
        self.assertEqual(verifier.order(stage_work(), "failed")["error"]["code"], "backup-damaged")
        self.assertEqual(self.sidecar.order(backup_work())["backup"]["stored_bytes"], 300_000)
        self.damage(self.objects()[0])
        self.assertIn("files/large", verifier.order(stage_work(thorough=False), "failed")["error"]["message"])
        self.sidecar.order(backup_work(full=True))
        verifier.order(stage_work())
        stranger = self.worker(self.server, "verify", **{"secrets/key": "another key"})
        self.assertEqual(stranger.order(stage_work(), "failed")["error"]["code"], "wrong-key")

    def test_the_manual_restore_works_as_documented(self):
        self.server.write("it's $(a) key/ü", b"content", {"content-type": "text/x-note", "x-amz-meta-author": "ada"})
        backup, target = self.sidecar.order(backup_work())["backup"], Server(self)
        guide = (PACKAGE.parents[3] / "docs/guides/restore-manually.md").read_text()
        script = re.search(r"## S3 buckets.*?```sh\n(.*?)```", guide, re.DOTALL)[1]
        script = script.replace("BUCKET/PATH/services/SERVICE/LINEAGE", f"{BUCKET}/{self.path}/services/db/{LINEAGE}").replace("ID.", f"{backup['id']}.")
        self.objects()
        with open(self.root / "rclone.conf", "a") as config:
            config.write(f"[target]\ntype = s3\nprovider = Minio\nendpoint = http://{target.address}\n"
                         f"access_key_id = muster\nsecret_access_key = {PASSWORD}\n")
        env = {"PATH": os.environ["PATH"], "KEY": "key-of-db", "RCLONE_CONFIG": str(self.root / "rclone.conf"),
               "RCLONE_CA_CERT": str(self.sidecar.files / "repository-ca.pem")}
        subprocess.run(["sh", "-ec", script], env=env, check=True, stdout=subprocess.DEVNULL)
        response = target.get("files", "it's $(a) key/ü")
        self.assertEqual((response.read(), response.getheader("content-type"), response.getheader("x-amz-meta-author")),
                         (b"content", "text/x-note", "ada"))
