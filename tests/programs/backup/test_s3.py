"""Backups of S3 buckets, with real MinIO servers and a real repository."""
import base64
import gzip
import io
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import (
    BUCKET,
    LINEAGE,
    PACKAGE,
    backup_work,
    docker,
    now_ms,
    stage_work,
    wait,
)
from s3_lab import PASSWORD, S3Lab, Server, UnpatchedServer

IMAGES = ["backup", "backup-s3"]


class S3(S3Lab):
    maxDiff = None

    def setUp(self):
        super().setUp()
        self.server = Server(self)
        self.server.sdk.create_bucket(Bucket="files")
        self.sidecar = self.worker(self.server, "backup")

    def write_many(self, keys):
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key: self.server.write(key, b"x"), keys))

    def decrypted(self):
        """The rclone remote of the service's backups."""
        password = self.rclone("obscure", "key-of-db").decode().strip()
        return f":crypt,remote='repository:services/db/{LINEAGE}/s3',password={password}:"

    def small_disk(self, size):
        name = f"{self.path}-work"
        docker("volume", "create", "--opt=type=tmpfs", "--opt=device=tmpfs", f"--opt=o=size={size},uid=9480", name)
        self.addCleanup(docker, "volume", "rm", name, check=False)
        return name

    def assert_round_trip(self):
        report = self.sidecar.order(backup_work())
        restored = self.restored(report["backup"])
        self.assertEqual(restored.content(), self.server.content())
        self.assertFalse(report.get("warnings") or restored.staged.get("warnings"))
        return restored

    def test_any_file_name_in_a_header_is_restored(self):
        for name in ("voilà.pdf", "Расход.pdf", "公司.pdf", "a\u00a0b\u2003c", "../à/../x", "two  spaces\tand a tab"):
            self.server.sdk.put_object(Bucket="files", Key=name.replace(".", ""), Body=b"x", ContentDisposition=f'attachment; filename="{name}"')
        self.server.write("latin-1", b"x", {"content-disposition": b"\xa0voil\xe0 \x85\xff\xa0", "cache-control": b"\xe0/../\x85"})
        self.assert_round_trip()

    def test_any_metadata_is_restored(self):
        cases = {
            "grows when encoded": {"x-amz-meta-title": ("я" * 900).encode()},
            "many": {f"x-amz-meta-{number}": "v" for number in range(120)},
            "not XML names": {"x-amz-meta-a+b!&'*": "<UserMetadata>&", "x-amz-meta-snake_case.x": ""},
            "paths": {"x-amz-meta-from": "../a", "x-amz-meta-dot": ".", "x-amz-tagging": "path=a/../b&empty=&plus=a%2Bb+c"},
            "other": {"x-minio-meta-a": "b", "x-amz-storage-class": "REDUCED_REDUNDANCY", "expires": "Thu, 01 Jan 2037 00:00:00 GMT"},
            "form": {"content-type": "application/x-www-form-urlencoded", "content-language": "de", "expires": "0"},
        }
        for key, headers in cases.items():
            self.server.write(key, b"a=b", headers)
        self.assert_round_trip()

    def test_any_key_is_restored(self):
        keys = ["line\nbreak\r", "\x01\x7f", " spaces ", "back\\slash", "<&>\"'", "~*;=,", "😀\ufffe", "e\u0301", "é", "...", "%", "x/xl.meta",
                "/".join(["я" * 100] * 5), "full folder/", "a[minio_cache:v2,return:]"]
        self.write_many(keys)
        self.assertEqual(sorted(self.assert_round_trip().keys()), sorted(keys))

    def test_keys_below_another_key_are_restored_across_pages(self):
        keys = ["report", "report-2", "report/thumb.png", "report/thumb.png/a/b", "zebra", *(f"report/{number}" for number in range(1100))]
        self.write_many(keys)
        self.server.write("report", os.urandom(1 << 20))
        restored = self.restored(self.sidecar.order(backup_work())["backup"])
        self.assertEqual(restored.read("report/thumb.png")[0], b"x")
        self.assertEqual(restored.keys(), sorted(keys))

    def test_what_cannot_be_saved_is_reported(self):
        server = UnpatchedServer(self)
        server.sdk.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        for bucket in ("public", "custom"):
            server.sdk.create_bucket(Bucket=bucket)
            statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
            server.sdk.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        server.sdk.put_bucket_tagging(Bucket="custom", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        rule = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1}}
        server.sdk.put_bucket_lifecycle_configuration(Bucket="custom", LifecycleConfiguration={"Rules": [rule]})
        warnings = self.worker(server, "backup", engine={"public": ["public"]}).order(backup_work()).get("warnings", [])
        self.assertEqual([one.split(" are not saved: ") for one in warnings[1:]],
                         [["older versions of objects", "locked"], ["lifecycle rules", "custom"], ["object locks", "locked"],
                          ["bucket tags", "custom"], ["bucket policies", "custom"]])
        self.assertIn("`a/b` beside `a`", warnings[0])

    def test_a_rejected_object_fails_verification_and_never_replaces_live_data(self):
        self.write_many(["a", "rejected", "z"])
        self.server.write("rejected", os.urandom(8 << 20))
        backup = self.sidecar.order(backup_work())["backup"]
        # As if a server with other limits had accepted the key.
        manifest, edited = f"{self.decrypted()}manifests/{backup['id']}.jsonl.gz", self.root / "manifest"
        edited.write_bytes(gzip.compress(gzip.decompress(self.rclone("cat", manifest)).replace(b'"rejected"', b'"a//b"')))
        self.rclone("copyto", "--ignore-times", edited, manifest)
        for role in ("verify", "restore"):
            error = self.worker(self.server, role).order(stage_work(), "failed")["error"]
            self.assertEqual(error["code"], "objects-rejected")
            self.assertIn("files/a//b", error["message"])
        empty = self.restored(backup)
        self.assertEqual(empty.keys(), ["a", "z"])
        self.assertIn("files/a//b", empty.loaded["warnings"][0])

    def test_an_object_that_fills_most_of_the_drive_is_restored(self):
        server = Server(self, size="160m")
        server.sdk.create_bucket(Bucket="files")
        server.sdk.upload_fileobj(io.BytesIO(os.urandom((100 << 20) + 1)), "files", "large", {"Metadata": {"a": "b"}, "Tagging": "c=d"})
        backup = self.worker(server, "backup").order(backup_work())["backup"]
        self.assertEqual(self.restored(backup, Server(self, size="160m")).content(), server.content())
        self.assertEqual(self.worker(server, "restore").order(stage_work(), "failed")["error"]["code"], "not-enough-disk")

    def test_verification_needs_less_disk_space_than_the_objects(self):
        for number in range(40):
            self.server.write(str(number), os.urandom(1 << 20))
        self.server.write("large", os.urandom(40 << 20))
        self.sidecar.order(backup_work())
        verifier = self.worker(self.server, "verify", mounts={"/work": self.small_disk("32m")}, engine={"versioned": ["files"]})
        self.assertIn("a scratch server accepted them", verifier.order(stage_work())["checks"][-1])
        self.damage(self.objects()[0])
        self.assertEqual(verifier.order(stage_work(), "failed")["error"]["code"], "backup-damaged")

    def test_a_repeated_load_adds_no_version(self):
        self.server.write("small", b"x", {"x-amz-meta-a": "ü".encode()})
        self.server.sdk.upload_fileobj(io.BytesIO(bytes(32 << 20)), "files", "large")
        backup, target = self.sidecar.order(backup_work())["backup"], Server(self)
        target.sdk.create_bucket(Bucket="files")
        target.sdk.put_bucket_versioning(Bucket="files", VersioningConfiguration={"Status": "Enabled"})
        self.restored(backup, self.restored(backup, target))
        self.assertEqual(len(target.sdk.list_object_versions(Bucket="files")["Versions"]), 2)

    def test_a_backup_with_an_unreadable_summary_stays_the_newest(self):
        self.sidecar.order(backup_work())
        self.server.write("new", os.urandom(5000))
        newest = self.sidecar.order(backup_work())["backup"]
        summary = self.rclone("backend", "encode", self.decrypted(), f"backups/{newest['id']}.json").decode().strip()
        self.damage(self.objects(summary)[0])
        resolved = self.platform().command("resolve", "db")["backup"]
        self.assertEqual((resolved["id"], resolved["bytes"]), (newest["id"], 5000))
        restored = self.restored(resolved)
        self.assertEqual(restored.content(), self.server.content())
        self.assertIn(newest["id"], restored.staged["warnings"][0])

    def test_a_backup_of_0_2_0_is_restored_also_by_an_image_without_a_server(self):
        fixture = json.loads(Path(__file__).with_name("s3-0.2.0.json").read_text())
        for path, content in fixture["repository"].items():
            (self.root / "file").write_bytes(base64.b64decode(content))
            self.rclone("copyto", self.root / "file", f"repository:{path}")
        for recipe, warnings in (("backup-s3", 0), ("backup", 1)):
            restored = self.restored(fixture["backup"], recipe=recipe)
            self.assertEqual(json.loads(json.dumps(restored.content())), fixture["content"])
            self.assertEqual(len(restored.staged["warnings"]), warnings)

    def test_every_backup_is_restored_exactly_until_it_expires(self):
        server = self.server
        server.sdk.create_bucket(Bucket="empty")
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
        server.sdk.delete_object(Bucket="files", Key="deleted")
        server.sdk.put_object_tagging(Bucket="files", Key="retagged", Tagging={"TagSet": [{"Key": "team", "Value": "other"}]})
        server.sdk.copy_object(Bucket="files", Key="empty", CopySource="files/empty", MetadataDirective="REPLACE", Metadata={"new": "value"})
        second_content = server.content()
        self.assertEqual(second_content["files"]["retagged"][2], {"team": "other"})
        server.write("canary", b"not saved", bucket="muster-canary")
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
        self.write_many(f"new/{number}" for number in range(1100))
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
        content, headers = target.read("it's $(a) key/ü")
        self.assertEqual((content, headers["content-type"], headers["x-amz-meta-author"]), (b"content", "text/x-note", "ada"))
