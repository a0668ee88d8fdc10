"""The restriction of a Redis server whose disk is running out."""
import os

from lab import Lab, docker, wait
from restriction_lab import KINDS

IMAGES = ["redis", "redis-8", "valkey"]
USERS = """user default off ~* &* +@all
user muster-admin on >admin ~* &* +@all
user app on >app ~* &* +@all -@admin
user reader on >reader ~* &* +@read
"""
MOVE = "return redis.call('lpush', 'active', redis.call('rpop', 'jobs'))"


class DiskFull(Lab):
    def check(self, recipe: str) -> None:
        flavour, files = recipe.partition("-")[0], self.directory(mode=0o755)
        (files / "secrets").mkdir()
        users = (KINDS / "redis/users.sh").read_text().replace("@CLIENT@", f"{flavour}-cli").replace("@PORT@", "6379")
        for name, text in {"secrets/admin": "admin", "users.acl": USERS, "users.sh": users, "redis.conf": ""}.items():
            (files / name).write_text(text)
        name = f"{self.path}-{recipe}"
        self.addCleanup(docker, "rm", "--force", name, check=False)
        docker("run", "--detach", "--pull=never", "--network=none", "--read-only", f"--name={name}", f"--volume={files}:/muster:ro",
               "--tmpfs=/data:size=64m,uid=6379", f"muster-cache/{recipe}", f"{flavour}-server", "--dir", "/data", "--appendonly", "yes",
               "--save", "", "--aclfile", "/muster/users.acl", "--auto-aof-rewrite-percentage", "0")

        def call(*words: str, user: str = "app", text: str | None = None) -> str:
            login = ["--user", user, "--pass", user.removeprefix("muster-"), "--no-auth-warning"]
            return docker("exec", "-i", name, f"{flavour}-cli", *login, *words, check=False, text=text or "").stdout.strip()

        def probe(verb: str) -> int:
            script = (KINDS / "redis/restrict.sh").read_text().replace("@FAILED@", "70")
            return docker("exec", name, "/bin/sh", "-c", script, "sh", verb, check=False).returncode

        def rights() -> str:
            return call("acl", "list", user="muster-admin").replace(" sanitize-payload", "")

        def megabytes() -> int:
            return int(docker("exec", name, "du", "-sm", "/data").split()[0])

        wait("the server", lambda: call("ping") == "PONG", 15)
        before = rights()
        for number in range(10):
            self.assertEqual(call("-x", "rpush", "jobs", text=os.urandom(2 << 20).hex()), str(number + 1))
        self.assertEqual([probe("lift"), probe("restrict"), probe("restrict")], [1, 0, 0])
        for words in (["set", "a", "1"], ["xgroup", "create", "s", "g", "0", "mkstream"], ["eval", MOVE, "0"]):
            self.assertRegex(call(*words), "NOPERM|can't run|ACL failure")
        self.assertIn("NOPERM", call("del", "jobs", user="reader"))
        self.assertEqual([call("llen", "jobs", user="reader"), call("set", "own", "1", user="muster-admin")], ["10", "OK"])

        # A rewrite that cannot fit is ended.
        call("config", "set", "rdb-key-save-delay", "60000000", user="muster-admin")
        call("bgrewriteaof", user="muster-admin")
        wait("its end", lambda: probe("restrict") == 0 and "aof_last_bgrewrite_status:err" in call("info", user="muster-admin"), 10)
        call("config", "set", "rdb-key-save-delay", "0", user="muster-admin")

        self.assertEqual(call("ltrim", "jobs", "0", "1"), "OK")
        wait("a rewrite", lambda: probe("restrict") == 0 and megabytes() < 15, 20)
        self.assertEqual([probe("lift"), call("set", "a", "1"), call("llen", "jobs")], [1, "OK", "2"])
        self.assertEqual(rights(), before)

    def test_each_flavour(self) -> None:
        for recipe in IMAGES:
            with self.subTest(recipe):
                self.check(recipe)
