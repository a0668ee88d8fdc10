"""Every backup tool against the rules of hosted S3 providers, in both forms of the address. See provider.py."""
import json
import os

import test_mariadb
from lab import (
    BUCKET,
    LINEAGE,
    PACKAGE,
    REPOSITORY,
    Lab,
    backup_work,
    docker,
    now_ms,
    wait,
)
from postgres_lab import PostgresLab
from provider import HOST, Provider
from s3_lab import S3Lab, Server
from test_platform import export

IMAGES = ["backup", "backup-s3", "backup-mariadb-11", "backup-postgres-17"]
# As Muster splits https://HOST/backups/prod/eu and https://backups.HOST/prod/eu.
PATH_STYLE = {"endpoint": f"https://{HOST}:443", "bucket": BUCKET, "path": "prod/eu"}
VIRTUAL_HOSTED = {"endpoint": f"https://{BUCKET}.{HOST}:443", "bucket": "prod", "path": "eu"}


class AtProvider(Lab):
    """New containers use `address`."""

    address = VIRTUAL_HOSTED

    def setUp(self):
        super().setUp()
        self.provider = Provider(self)

    def tearDown(self):
        self.assertEqual(self.provider.refused, [])

    def container(self, *arguments, options=(), **config):
        config["repository"] = {"region": Provider.region, "ca_file": "/muster/repository-ca.pem", **self.address}
        return super().container(*arguments, options=[*options, *self.provider.docker_options()], **config)

    def stored(self, part):
        return {key for key in self.provider.store.keys(BUCKET) if part in key}


class Buckets(AtProvider, S3Lab):
    def test_objects_are_saved_expired_and_restored(self):
        server = Server(self)
        server.sdk.create_bucket(Bucket="files")
        server.write("empty", b"")
        for self.address in (PATH_STYLE, VIRTUAL_HOSTED, PATH_STYLE):
            server.write("large", os.urandom(11 << 20))
            backup = self.worker(server, "backup").order(backup_work(expire_before=now_ms()))["backup"]
        self.assertEqual(len(self.stored(f"prod/eu/services/db/{LINEAGE}/s3/")), 3 + 4, "three copies, two manifests and two summaries")
        self.address = VIRTUAL_HOSTED
        self.assertEqual(self.restored(backup).content(), server.content())


class BinaryLogs(AtProvider):
    def test_a_write_after_the_backup_is_restored(self):
        member = test_mariadb.Member(self, test_mariadb.NEW, galera=False, log=True)
        member.sql(test_mariadb.SCHEMA)
        sidecar = member.sidecar()
        sidecar.assign()
        wait("the archiver", lambda: test_mariadb.archive(sidecar).get("needs_backup"))
        sidecar.order(backup_work())
        member.write(2000)
        written = now_ms()
        wait("the log", lambda: self.provider.refused or (test_mariadb.archive(sidecar).get("archived_to") or 0) > written)
        self.assertEqual(self.provider.refused, [])
        self.address = PATH_STYLE
        worker = test_mariadb.Mariadb.worker(self, test_mariadb.NEW, galera=False)
        self.assertEqual(test_mariadb.Mariadb.restored_ledger(self, worker, "latest"), member.ledger())


class Postgres(AtProvider, PostgresLab):
    def test_backups_and_wal_are_saved_expired_and_restored(self):
        primary = self.primary()
        first = primary.back_up()
        self.assertTrue(self.stored(f"/{first['id']}/"))
        primary.back_up(full=True, expire_before=now_ms() + 3_600_000)
        self.assertFalse(self.stored(f"/{first['id']}/"))
        primary.write("a")
        primary.drain()
        for self.address in (VIRTUAL_HOSTED, PATH_STYLE):
            self.assertEqual(self.restored(self.worker()), ["a"])

    def test_a_restore_outlasts_rate_limiting(self):
        primary, seen = self.primary(), set()
        primary.back_up()
        primary.write("a")
        primary.drain()
        primary.kill()

        def first_attempt(request):
            if request.path not in seen:
                seen.add(request.path)
                return 429, "TooManyRequests"

        self.provider.rules.append(first_attempt)
        self.assertEqual(self.restored(self.worker()), ["a"])
        self.assertGreater(len(self.provider.refused), 5)
        self.provider.refused.clear()


class Platform(AtProvider):
    def access(self):
        keys = {name.replace("-", "_"): (REPOSITORY / name).read_bytes().hex() for name in ("access-key", "secret-key")}
        return {"region": Provider.region, "ca": (REPOSITORY / "ca.pem").read_text(), "passphrase": b"first".hex(), **keys, **self.address}

    def command(self, name, **more):
        result = self.platform().command(name, text=json.dumps({"access": self.access(), "platform": "old", "ancestors": [], **more}))
        self.assertNotIn("error", result)
        return result

    def recover(self):
        return json.loads(docker("run", "--rm", "--interactive", "--pull=never", "--network=host", *self.provider.docker_options(),
                                 "--tmpfs=/muster:mode=1777,uid=9480", "--tmpfs=/work:mode=1777,uid=9480",
                                 f"--volume={PACKAGE}:/opt/muster-backup/muster_backup:ro", "muster-cache/backup",
                                 "python3", "-m", "muster_backup.recover", text=json.dumps({"access": self.access()})))

    def test_a_platform_is_recovered_at_either_address(self):
        volume = self.directory(9480)
        (volume / "file").write_bytes(os.urandom(1 << 20))
        notes = {"service": "notes", "secrets": {"secrets/key": "key-of-notes"}, "volumes": {"data": "/volumes/data"},
                 "engine": {"live": True, "user": {"uid": 9480, "gid": 9480}}}
        backup = self.container("backup", "volumes", mounts={"/volumes/data": volume}, **notes).order(backup_work())["backup"]
        for self.address in (PATH_STYLE, VIRTUAL_HOSTED, VIRTUAL_HOSTED):
            saved = self.command("save", snapshot=export("old", now_ms(), "muster: 1"), keep_hours=0)
        self.assertEqual(len(self.stored("prod/eu/platform/snapshots/")), 2)
        for self.address in (PATH_STYLE, VIRTUAL_HOSTED):
            found = self.recover()
            self.assertEqual((found["snapshot"], found["points"]["notes"]["found"]["source"]["backup"]), (saved["id"], backup["id"]))
        key = self.platform(secrets={"keys/notes": "key-of-notes"}).command("key", "notes")
        self.assertEqual((key["endpoint"], key["bucket"]), (PATH_STYLE["endpoint"], BUCKET))
        self.assertTrue(self.stored(f"{key['lineages'][0]['path']}/config"))
        self.command("expire", service="notes", lineage=LINEAGE)
        self.assertFalse(self.stored("services/"))

    def test_the_host_alone_can_name_the_bucket(self):
        self.address = VIRTUAL_HOSTED | {"bucket": "", "path": ""}
        self.command("save", snapshot=export("old", now_ms(), "muster: 1"), keep_hours=24)
        self.assertEqual(self.stored("config"), {"platform/config"})

    def test_each_wrong_setting_is_named_in_both_forms(self):
        cases = [(PATH_STYLE | {"bucket": "missing"}, "bucket-not-found"), (PATH_STYLE | {"bucket": ""}, "bucket-not-found"),
                 (VIRTUAL_HOSTED | {"endpoint": f"https://missing.{HOST}:443"}, "bucket-not-found")]
        for form in (PATH_STYLE, VIRTUAL_HOSTED):
            cases += [(form, "no-snapshot"), (form | {"region": "us-west-2"}, "wrong-region"), (form | {"ca": None}, "repository-certificate"),
                      (form | {"secret_key": b"wrong key".hex()}, "repository-denied")]
        self.assertEqual([self.refusal(address) for address, _ in cases], [code for _, code in cases])

    def refusal(self, address):
        self.address = address
        return self.recover()["error"]["code"]
