"""Platform snapshots: saving, the guard against other platforms, re-keying, retention, and reading them for a recovery."""
import hashlib
import json
import os

from lab import (
    BUCKET,
    ENDPOINT,
    LINEAGE,
    PACKAGE,
    REPOSITORY,
    Lab,
    backup_work,
    docker,
    now_ms,
)

IMAGES = ["backup"]

HOUR = 3_600_000
SECRETS = {
    "_secret/token": b"\x00\xffnot text\n",
    "muster-backup/key-notes": b"key-of-notes",
    "muster-backup/key-muster-backup": b"key-of-images",
    "edge/certificate-" + "long." * 60: b"a name that is too long for a file",
    "../outside": b"a name that is a path",
}


def export(platform, at, yaml):
    secrets = {name: {"value": value.hex(), "details": None} for name, value in SECRETS.items()}
    return {"format": 1, "version": "0.2.0", "id": platform, "ancestors": [], "at": at, "spec": {"platform": "shop"}, "yaml": yaml,
            "hosts": {}, "pins": {}, "methods": {"notes": "volumes", "keyless": "postgres"}, "backups": {}, "secrets": secrets}


class Snapshots(Lab):
    def setUp(self):
        super().setUp()
        self.member = self.platform()

    def access(self, passphrase="first", **more):
        keys = {name.replace("-", "_"): (REPOSITORY / name).read_bytes().hex() for name in ("access-key", "secret-key")}
        return {"endpoint": ENDPOINT, "bucket": BUCKET, "path": self.path, "region": "us-east-1", "ca": (REPOSITORY / "ca.pem").read_text(),
                "passphrase": passphrase.encode().hex(), **keys, **more}

    def command(self, name, platform="old", ancestors=(), passphrase="first", **more):
        request = {"access": self.access(passphrase), "platform": platform, "ancestors": list(ancestors), **more}
        return self.member.command(name, text=json.dumps(request))

    def save(self, platform="old", at=None, yaml="muster: 1\r\n", previous=None, **more):
        return self.command("save", platform, snapshot=export(platform, at or now_ms(), yaml), keep_hours=24,
                            previous_passphrase=previous and previous.encode().hex(), **more)

    def run_container(self, *arguments, text=None):
        return docker("run", "--rm", "--interactive", "--pull=never", "--network=host", "--read-only", "--cap-drop=ALL",
                      "--tmpfs=/muster:mode=1777,uid=9480", "--tmpfs=/tmp:mode=1777", "--tmpfs=/work:mode=1777,uid=9480",
                      f"--volume={PACKAGE}:/opt/muster-backup/muster_backup:ro", "muster-cache/backup", *arguments, text=text)

    def recover(self, at=None, **access):
        request = json.dumps({"access": self.access(**access), "at": at})
        return json.loads(self.run_container("python3", "-m", "muster_backup.recover", text=request))

    def restic(self, command, passphrase="first"):
        """Runs restic alone, as the manual describes."""
        script = (f"export AWS_ACCESS_KEY_ID=$(cat /muster/secrets/access-key) AWS_SECRET_ACCESS_KEY=$(cat /muster/secrets/secret-key) "
                  f"RESTIC_PASSWORD={passphrase}; restic --no-cache --cacert /muster/repository-ca.pem "
                  f"-r s3:{ENDPOINT}/{BUCKET}/{self.path}/platform {command}")
        return self.member.exec("sh", "-c", script)

    def assert_fails(self, result, code):
        self.assertEqual(result.get("error", {}).get("code"), code, result)

    def test_a_snapshot_comes_back_with_each_recovery_point(self):
        self.assert_fails(self.recover(), "no-snapshot")
        at = now_ms()
        saved = self.save(at=at)
        self.assertEqual(self.restic("dump latest /keys/notes"), "key-of-notes")
        self.assertEqual(self.member.exec("grep", "-rl", "key-of-notes", "/tmp", "/work", check=False).stdout, "")
        self.assertEqual(self.recover()["points"], {"notes": {"none": None}, "keyless": {"none": None}})

        data = self.directory(9480)
        (data / "file").write_text("content")
        notes = self.container("backup", "volumes", service="notes", mounts={"/volumes/data": data}, volumes={"data": "/volumes/data"},
                               engine={"live": True}, secrets={"secrets/key": "key-of-notes"})
        backup = notes.order(backup_work(stopped=True))["backup"]
        found = self.recover()
        self.assertEqual((found["snapshot"], found["ancestors"], found["export"]), (saved["id"], ["old"], export("old", at, "muster: 1\r\n")))
        point = found["points"]["notes"]["found"]
        self.assertEqual((point["source"]["lineage"], point["source"]["backup"]), (LINEAGE, backup["id"]))
        self.assertEqual(self.recover(at=at)["points"]["notes"]["unusable"]["code"], "outside-window")

        self.assert_fails(self.command("expire", "stranger", service="notes", lineage=LINEAGE), "foreign-repository")
        self.assert_fails(self.command("expire", service="notes", lineage=""), "invalid-lineage")
        self.assertEqual(self.command("expire", service="note", lineage=LINEAGE), {})
        self.assertTrue(self.objects("services/notes"))
        self.assertEqual(self.command("expire", service="notes", lineage=LINEAGE), {})
        self.assertEqual(self.objects("services/"), [])

    def test_images_share_their_layers_and_expire_with_their_snapshots(self):
        self.member = self.platform(secrets={"keys/muster-backup": "key-of-images"})
        base = os.urandom(20 << 20).hex()

        def save_image(name, sent=None, size=None):
            archive = base + name
            digest = hashlib.sha256(archive.encode()).hexdigest()
            return self.member.command("save-image", name, f"web:{name}", digest, str(size or len(archive)), text=sent or archive)

        def find():
            return self.member.command("find-images", text=json.dumps(["one", "two", "three", "cut", "short"]))

        for name, hours in (("one", 50), ("two", 40), ("three", 30)):
            self.assertEqual(save_image(name), {})
            self.save(at=now_ms() - hours * HOUR, images=[name])
        self.assertLess(json.loads(self.rclone("size", "--json", "repository:images"))["bytes"], 36 << 20)
        self.assert_fails(save_image("cut", sent="x"), "image-incomplete")
        save_image("short", size=1 << 30)
        self.assertEqual(set(find()), {"one", "two", "three"})
        self.save(images=["one", "cut"])
        self.assertEqual((set(find()), self.recover()["images"]), ({"one", "three"}, ["one"]))
        self.assertTrue(self.member.exec("muster-backup", "dump-image", find()["one"]["snapshot"]) == base + "one")

    def test_wrong_credentials_change_nothing(self):
        self.save()
        before = sorted(self.objects())
        self.assert_fails(self.save(passphrase="wrong"), "wrong-passphrase")
        self.assert_fails(self.recover(passphrase="wrong"), "wrong-passphrase")
        self.assert_fails(self.recover(secret_key=b"wrong".hex()), "repository-denied")
        self.assert_fails(self.recover(bucket="missing"), "bucket-not-found")
        self.assertEqual(sorted(self.objects()), before)
        self.damage(self.objects("platform/data/")[0])
        self.assert_fails(self.recover(), "snapshot-damaged")

    def test_only_a_recovered_platform_takes_over(self):
        self.save()
        before = sorted(self.objects())
        self.assert_fails(self.save("fresh"), "foreign-repository")
        self.assert_fails(self.save("fresh", passphrase="second", previous="first"), "foreign-repository")
        self.assertEqual(sorted(self.objects()), before)
        self.assertEqual(self.command("check"), {"present": True})

        # Its clock is behind.
        self.assertIn("id", self.save("new", ancestors=["old"], at=now_ms() - HOUR))
        self.assert_fails(self.command("check"), "foreign-repository")
        self.assert_fails(self.save(), "foreign-repository")
        found = self.recover()
        self.assertEqual((found["export"]["id"], found["ancestors"]), ("new", ["new", "old"]))
        self.assertIn("id", self.save("new"), "a rebuilt control plane does not know its ancestors")

        self.restic("forget --tag platform=new --unsafe-allow-remove-all")
        self.assertEqual(self.command("check"), {"present": True})

    def test_a_new_passphrase_replaces_the_previous_one(self):
        self.save()
        self.assertIn("id", self.save(passphrase="second", previous="first"))
        self.assert_fails(self.recover(), "wrong-passphrase")
        self.assertIn("id", self.save(passphrase="second", previous="first"), "the leader did not record the first attempt")

        # A change that was interrupted after the new key was added.
        self.member.exec("sh", "-c", "echo third >/tmp/third")
        self.restic("key add --new-password-file /tmp/third", "second")
        self.assertIn("id", self.save(passphrase="third", previous="second"))
        self.assertEqual(len(self.objects("platform/keys/")), 1)
        self.assertIn("export", self.recover(passphrase="third"))

    def test_retention_keeps_the_snapshot_that_starts_the_period(self):
        now = now_ms()
        for hours in (50, 40, 10, 0):
            self.save(at=now - hours * HOUR, yaml=f"{hours} hours ago")
        self.assertEqual(len(self.objects("platform/snapshots/")), 3)
        self.assertEqual(self.recover(at=now - 24 * HOUR)["export"]["yaml"], "40 hours ago")
        self.assert_fails(self.recover(at=now - 45 * HOUR), "outside-window")
