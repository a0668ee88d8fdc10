"""Backups of app volumes, with restic and a real repository."""
import json
import os
import stat
import uuid

from lab import Lab, backup_work, docker, now_ms, source, stage_work
from link import Link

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
        cores = sidecar.exec("sh", "-c", "grep -h Cpus_allowed: /proc/[0-9]*/status", check=False).replace(",", "").split()[1::2]
        self.assertEqual(min(int(mask, 16).bit_count() for mask in cores), max(1, len(os.sched_getaffinity(0)) // 2))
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

    def test_the_saved_slots_are_restored_after_scaling(self):
        for slot in (1, 2):
            self.member({"data": self.volume(b"slot %d" % slot), "removed": self.volume()}, live=True, slot=slot, slots=2).order(backup_work())
        for slot, slots, files, warning in [(2, 3, ["slot 2"], "empty volumes: slot 3"), (3, 3, [], "empty volumes: slot 3"),
                                            (1, 1, ["slot 1"], "not restored: slot 2")]:
            target = self.directory()
            report = self.member({"data": target}, "restore", slot=slot, slots=slots).order(stage_work())
            self.assertEqual(([file.read_text() for file in target.iterdir()], target.stat().st_uid), (files, 1000))
            self.assertRegex("; ".join(report["warnings"]), f"{warning}; .*not restored: removed")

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
        error = self.member({"data": self.directory()}, "verify").order(stage_work(), "failed")["error"]
        self.assertEqual(error["code"], "backup-damaged")
        self.assertNotIn("message_type", error["message"])
        self.assertIn("/data/file", error["message"])

    def test_a_restore_warns_if_a_damaged_snapshot_hides_a_backup(self):
        sidecar = self.member({"data": self.volume()}, live=True)
        older, intact = sidecar.order(backup_work())["backup"], self.objects("/snapshots/")
        sidecar.order(backup_work())
        (newest,) = set(self.objects("/snapshots/")) - set(intact)
        self.damage(newest)
        report = self.member({"data": self.directory()}, "restore").order(stage_work())
        self.assertEqual(report["backup"], older)
        self.assertIn(newest.rpartition("/")[2][:8], " ".join(report.get("warnings", ())))

    def assert_whole_after(self, damage, full):
        data, target = self.volume(os.urandom(200_000)), self.directory()
        sidecar = self.member({"data": data}, live=True)
        sidecar.order(backup_work())
        damage()
        backup = sidecar.order(backup_work(full=full))["backup"]
        self.member({"data": target}, "verify").order(stage_work(source("backup", backup["id"])))
        self.assertEqual(describe(target), describe(data))

    def test_any_backup_is_whole_after_the_loss_of_a_pack(self):
        self.assert_whole_after(lambda: self.rclone("deletefile", f"repository:{self.objects('/data/')[0]}"), full=False)

    def test_a_full_backup_is_whole_after_packs_were_corrupted(self):
        self.assert_whole_after(lambda: [self.damage(path) for path in self.objects("/data/")], full=True)

    def test_a_full_backup_is_whole_after_the_index_and_the_snapshot_were_corrupted(self):
        self.assert_whole_after(lambda: [self.damage(self.objects(part)[0]) for part in ("/index/", "/snapshots/", "/data/")], full=True)

    def awaiting_stop(self, data):
        link = Link()
        self.addCleanup(link.cut)
        sidecar = self.member({"data": data}, repository=link.repository(self.path))
        sidecar.assign(backup_work())
        self.assertEqual(sidecar.await_state("awaiting_stop")["state"], "awaiting_stop")
        return sidecar, link

    def test_unchanged_directories_cost_the_stopped_app_no_requests(self):
        data = self.volume()
        for number in range(500):
            (data / str(number)).mkdir()
            (data / str(number) / "file").write_text(str(number))
        sidecar, link = self.awaiting_stop(data)
        link.round_trips = 0
        sidecar.order(backup_work(stopped=True), new=False)
        self.assertLess(link.round_trips, 200)

    def test_a_failing_repository_does_not_keep_the_app_stopped(self):
        for fail in (Link.cut, lambda link: setattr(link, "frozen", True)):
            sidecar, link = self.awaiting_stop(self.volume())
            fail(link)
            sidecar.assign(backup_work(stopped=True), new=False)
            sidecar.await_state("resumable", seconds=30)
            self.assertEqual(sidecar.await_state("done")["error"]["code"], "repository-stalled")

    def test_sparse_files_and_hard_links_need_only_their_disk_space(self):
        data = self.volume(os.urandom(1 << 20))
        for number in range(40):
            os.link(data / "file", data / f"[*] {number}")
        with open(data / "sparse", "wb") as file:
            file.seek(64 << 20)
            file.write(b"end")
        self.member({"data": data}, live=True).order(backup_work())
        options = ["--tmpfs=/volumes/data:size=16m", *(f"--cap-add={name}" for name in CAPABILITIES)]
        worker = self.container("backup", "volumes", "restore", uid=0, volumes={"data": "/volumes/data"}, options=options)
        worker.order(stage_work())
        self.assertEqual(worker.exec("sh", "-c", "cd /volumes/data; stat -c %h file; tail -c 3 sparse").split(), ["41", "end"])
