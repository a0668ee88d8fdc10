"""The program behind `copy_from` works through the proxies' filter."""
import json
import os
import subprocess

from servers import BUCKET, ROOT, SECRET, Servers, read


class Copy(Servers):
    def test_every_object_is_copied(self) -> None:
        files, clients = self.directory(mode=0o755), {}
        config = {"ca": "/muster/ca.pem"}
        for role in ("source", "target"):
            self.first_port += 1
            clients[role], _ = self.proxy("haproxy-3", "haproxy/defaults-2-s3", self.service(1)[0])
            config[role] = {"name": role, "endpoint": clients[role].meta.endpoint_url, "user": ROOT, "password_file": "/muster/secret",
                            "buckets": [BUCKET]}
        (files / "copy.json").write_text(json.dumps(config))
        (files / "secret").write_text(SECRET)
        (files / "ca.pem").write_text(next(self.root.glob("*/certificate.pem")).read_text())
        contents = {"report": b"report", "report/thumb.png": b"thumbnail", "large ü": os.urandom(1 << 20)}
        for key, content in contents.items():
            clients["source"].put_object(Bucket=BUCKET, Key=key, Body=content)

        container = self.start("rclone", 9000, {"/muster:ro": files}, "sleep", "600")
        # The copy stops when its standard input is closed.
        with subprocess.Popen(["docker", "exec", "-i", container, "muster-copy", "source", "--final"],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as copy:
            output = copy.stdout.read()
        self.assertEqual(copy.returncode, 0, output)
        self.assertEqual([key for key, content in contents.items() if read(clients["target"], key) != content], [])
