"""Backups of app volumes, with restic and a real repository."""
import json
import os
import stat
import uuid

from lab import Lab, backup_work, docker, now_ms, source, stage_work

IMAGES = ["backup"]
CAPABILITIES = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID"]
RESTIC = ("from muster_backup.config import Config; from muster_backup.restic import Restic; import sys; "
          "print(Restic(Config.read().location('db', '20260101T000000Z')).run(*sys.argv[1:]))")


def describe(root):
    """Everything about a tree that a restore must reproduce."""
    def one(path):
        status = path.lstat()
        content = os.readlink(path) if path.is_symlink() else path.read_bytes() if path.is_file() else None
        return status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, status.st_nlink if path.is_file() else 0, content
    return {str(path.relative_to(root)): one(path) for path in [root, *root.rglob("*")]}


class Volumes(Lab):
    def member(self, volumes, role="backup", live=False, capabilities=CAPABILITIES, **config):
        suffix = ":ro" if role == "backup" else ""
        return self.container("backup", "volumes", role, uid=0, mounts={f"/volumes/{name}{suffix}": path for name, path in volumes.items()},
                              options=[f"--hostname={uuid.uuid4().hex}", *(f"--cap-add={name}" for name in capabilities)],
                              volumes={name: f"/volumes/{name}" for name in volumes},
                              engine={"live": live, "user": {"uid": 1000, "gid": 1000}}, **config)

    def volume(self, content=b"first"):
        path = self.directory(1000)
        (path / "file").write_bytes(content)
        return path

    def snapshots(self, container):
        return json.loads(container.exec("python3", "-c", RESTIC, "snapshots", "--json"))

    def test_the_final_pass_is_restored_with_owners_modes_and_links(self):
        data = self.volume()
        (data / "shared").mkdir()
        (data / "shared/tool").write_text("x")
        for path, mode in [(data / "shared", 0o2770), (data / "shared/tool", 0o6750), (data, 0o750)]:
            os.chown(path, 33, 44)
            path.chmod(mode)
        (data / "link").symlink_to("/etc/passwd")
        os.lchown(data / "link", 5, 6)
        os.link(data / "file", data / "hard link\n")
        os.mkfifo(data / "fifo")
        sidecar = self.member({"data": data})
        sidecar.assign(backup_work())
        self.assertEqual(sidecar.await_state("awaiting_stop")["state"], "awaiting_stop")
        target, added = self.directory(), self.directory()
        worker = self.member({"data": target, "added": added}, "restore")
        self.assertEqual(worker.order(stage_work(), "failed")["error"]["code"], "no-backup")
        (data / "file").write_text("written after the live pass")
        sidecar.order(backup_work(stopped=True), new=False)
        self.assertEqual(len(self.snapshots(sidecar)), 1)
        (target / "left over").write_text("of an interrupted attempt")
        worker.order(stage_work())
        self.assertEqual(describe(target), describe(data))
        self.assertEqual((added.stat().st_uid, stat.S_IMODE(added.stat().st_mode)), (1000, 0o750))
        renamed = self.member({"other": self.directory()}, "restore")
        self.assertEqual(renamed.order(stage_work(), "failed")["error"]["code"], "volumes-differ")

    def test_a_backup_needs_every_slot(self):
        first, second = (self.member({"data": self.volume(b"slot %d" % slot)}, live=True, slot=slot, slots=2) for slot in (1, 2))
        target = self.directory()
        worker = self.member({"data": target}, "restore", slot=2, slots=2)
        begun = first.order(backup_work())["backup"]
        self.assertEqual(worker.order(stage_work(), "failed")["error"]["code"], "no-backup")
        complete = second.order(backup_work())["backup"]
        self.assertEqual((complete["id"], complete["bytes"]), (begun["id"], 12))
        worker.order(stage_work(source("backup", complete["id"])))
        self.assertEqual((target / "file").read_text(), "slot 2")
        scaled = self.member({"data": self.directory()}, "restore", slots=3)
        self.assertEqual(scaled.order(stage_work(), "failed")["error"]["code"], "replicas-differ")

    def test_a_snapshot_that_lacks_a_file_is_no_backup(self):
        data = self.volume()
        data.chmod(0o755)
        os.chown(data / "file", 1000, 1000)
        (data / "file").chmod(0o600)
        sidecar = self.member({"data": data}, live=True, capabilities=[])
        self.assertEqual(sidecar.order(backup_work(), "failed")["error"]["code"], "files-unreadable")
        self.assertEqual(len(self.snapshots(sidecar)), 1)
        self.assertEqual(self.member({"data": self.directory()}, "restore").order(stage_work(), "failed")["error"]["code"], "no-backup")

    def test_retention_works_across_containers(self):
        data, backups = self.volume(), []
        for number in range(10):
            sidecar = self.member({"data": data}, live=True)
            sidecar.number = number
            # The first is kept as the last verified one, and the ninth because the window starts with it.
            work = backup_work(expire_before=now_ms(), keep=[backups[0]]) if number == 9 else backup_work()
            backups.append(sidecar.order(work)["backup"]["id"])
            docker("kill", sidecar.name)
        snapshots = self.snapshots(self.member({"data": data}))
        self.assertEqual({one["hostname"] for one in snapshots}, {"slot-1"})
        tags = [tag for one in snapshots for tag in one["tags"] if tag.startswith("backup=")]
        self.assertEqual(tags, [f"backup={backups[index]}" for index in (0, 8, 9)])

    def test_a_damaged_object_fails_verification(self):
        self.member({"data": self.volume(os.urandom(200_000))}, live=True).order(backup_work())
        self.damage(self.objects("/data/")[0])
        self.assertEqual(self.member({"data": self.directory()}, "verify").order(stage_work(), "failed")["error"]["code"], "backup-damaged")
