"""All hosts lose power at once. Each drive is a loop device; a copy of its backing file lacks whatever was not synced."""
import io
import os
import signal
import subprocess
from pathlib import Path

from lab import docker, wait
from servers import BUCKET, Server, Servers, read

# Stored in the metadata file, in a file of its own, and in parts; then an overwrite.
UPLOADS = [("small", 100), ("in/new/directories", 1 << 20), ("multipart", 9 << 20), ("small", 200)]


def read_when_available(server: Server, key: str) -> bytes | int:
    """A server connects to the last drive up to 15 s after its start. Until then, an object that needs this drive returns 503."""
    def attempt() -> bytes | int:
        result = read(server.s3, key)
        assert result != 503, "503"
        return result
    return wait(key, attempt, 45)


class PowerCut(Servers):
    def volume(self, disk: Path, file_system: str) -> str:
        device = subprocess.check_output(["losetup", "--find", "--show", disk], text=True).strip()
        self.addCleanup(subprocess.run, ["losetup", "--detach", device], check=True)
        name = docker("volume", "create", f"--opt=type={file_system}", f"--opt=device={device}").strip()
        self.addCleanup(docker, "volume", "rm", name)
        return name

    def check(self, hosts: int, file_system: str) -> None:
        disks = [self.root / f"disk{index}" for index in range(hosts)]
        for disk in disks:
            disk.touch()
            os.truncate(disk, 512 << 20)
            subprocess.run([f"mkfs.{file_system}", "-q", disk], check=True)
        servers = self.serve([self.volume(disk, file_system) for disk in disks])
        servers[0].s3.create_bucket(Bucket=BUCKET)
        acknowledged = {}
        # A later sync also commits earlier changes, so each kind of upload is the last one before a cut.
        for key, size in UPLOADS:
            containers = [server.container for server in servers]
            pids = docker("inspect", "--format={{.State.Pid}}", *containers).split()
            self.assertNotIn("0", pids, "a server has exited")
            acknowledged[key] = os.urandom(size)
            servers[0].s3.upload_fileobj(io.BytesIO(acknowledged[key]), BUCKET, key)
            for pid in pids:
                os.kill(int(pid), signal.SIGSTOP)
            for disk in disks:
                subprocess.run(["cp", "--sparse=always", disk, f"{disk}+"], check=True)
            docker("rm", "--force", *containers)
            disks = [Path(f"{disk}+") for disk in disks]
            servers = self.serve([self.volume(disk, file_system) for disk in disks])
            lost = [name for name, content in acknowledged.items() if read_when_available(servers[0], name) != content]
            self.assertEqual(lost, [])

    def test_three_hosts_on_ext4(self) -> None:
        self.check(3, "ext4")

    def test_a_single_server_on_xfs(self) -> None:
        self.check(1, "xfs")
