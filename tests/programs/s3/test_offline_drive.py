"""Server C misses writes, A fails, and C returns: until A is back, one drive has those objects, and two are needed."""
import json
import os
import subprocess
from pathlib import Path

from lab import wait
from servers import BUCKET, ROOT, SECRET, Servers, await_writes, read


class OfflineDrive(Servers):
    maxDiff = None

    def test_an_existing_object_is_unavailable_and_never_missing(self) -> None:
        a, b, c = self.service(3)
        s3 = b.s3
        s3.create_bucket(Bucket="versions")
        s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
        for bucket in (BUCKET, "versions"):
            for key in ("unchanged", "overwritten", "recreated", "deleted"):
                s3.put_object(Bucket=bucket, Key=key, Body=b"old")
            for key in ("recreated", "deleted"):
                s3.delete_object(Bucket=bucket, Key=key)
        c.kill()
        await_writes(s3)
        s3.create_bucket(Bucket="later")
        contents = {"small": b"new", "large": os.urandom(1 << 20), "overwritten": b"new", "recreated": b"new", "directory/": b""}
        written = {(key, bucket): content for key, content in contents.items() for bucket in (BUCKET, "versions", "later")}
        for (key, bucket), content in written.items():
            s3.put_object(Bucket=bucket, Key=key, Body=content)
        self.assertEqual([name for name, content in written.items() if read(s3, *name) != content], [])
        self.assertEqual(read(s3, "never"), 404)

        a.kill()
        c.restart()
        await_writes(s3)
        for server in (b, c):
            self.assertEqual({name: read(server.s3, *name) for name in written}, dict.fromkeys(written, 503))
            for bucket in (BUCKET, "versions"):
                self.assertEqual([read(server.s3, key, bucket) for key in ("unchanged", "deleted", "never")], [b"old", 404, 404])
        for bucket in (BUCKET, "versions"):
            s3.put_object(Bucket=bucket, Key="small", Body=b"new")
            self.assertEqual(read(s3, "small", bucket), b"new", "an unavailable object can be written again")

        a.restart()
        wait("every object", lambda: all(read(s3, *name) == content for name, content in written.items()))

    def test_a_drill_tells_unavailable_from_lost(self) -> None:
        a, b, c = self.service(3)
        config = self.root / "writer.json"
        config.write_text(json.dumps({"engine": "s3", "endpoints": [f"http://{ROOT}:{SECRET}@{b.address}/{BUCKET}"], "run": "drill",
                                      "ledger": str(self.root / "ledger"), "writes_per_second": 5}))
        program = Path(os.environ["MUSTER_BIN_DIR"]) / "muster-writer"

        def verify() -> tuple[int, int, int]:
            report = json.loads(subprocess.check_output([program, "verify", "--config", config], timeout=180))
            return report["acked"], report["lost"], report.get("unavailable")

        c.kill()
        await_writes(b.s3)
        with subprocess.Popen([program, "run", "--config", config], stdout=subprocess.DEVNULL) as writer:
            try:
                wait("ten objects", lambda: b.s3.list_objects_v2(Bucket=BUCKET)["KeyCount"] >= 10)
            finally:
                writer.terminate()
        keys = [entry["Key"] for entry in b.s3.list_objects_v2(Bucket=BUCKET)["Contents"]]
        b.s3.delete_object(Bucket=BUCKET, Key=keys.pop(3))
        a.kill()
        c.restart()
        await_writes(b.s3)
        acknowledged, lost, unavailable = verify()
        self.assertEqual((lost, unavailable), (1, acknowledged - 1))
        a.restart()
        self.assertEqual(verify(), (acknowledged, 1, 0))
