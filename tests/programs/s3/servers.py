"""MinIO servers, and proxies with the golden configuration, in plain containers on loopback."""
import os
import random
import re
import subprocess
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from lab import Lab, docker, free_port, wait

GOLDEN = Path(__file__).resolve().parents[2] / "golden"
PROXY_SCRIPTS = GOLDEN.parents[1] / "coordinator/kinds/src/haproxy"
IMAGE = os.environ.get("MUSTER_S3_SERVER", "minio")
ROOT, SECRET = "muster", "secret-of-the-test"
BUCKET = "photos"
# Requests from GATEWAY may name a visitor, or a host of CDN that names one.
GATEWAY, CDN = "127.0.0.200", "192.0.2.0/24"


def client(endpoint: str, ca: Path | None = None, signature: str = "s3v4", **login: str) -> Any:
    config = Config(signature_version=signature, s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}, proxies={})
    login = login or {"aws_access_key_id": ROOT, "aws_secret_access_key": SECRET}
    return boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1", config=config, verify=ca and str(ca), **login)


def read(s3: Any, key: str, bucket: str = BUCKET) -> bytes | int:
    """An object's content, or the status of the error."""
    try:
        return s3.get_object(Bucket=bucket, Key=key)["Body"].read()
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def await_writes(s3: Any) -> None:
    def write() -> Any:
        try:
            if not s3.list_buckets()["Buckets"]:
                s3.create_bucket(Bucket="muster-canary")
            return s3.put_object(Bucket="muster-canary", Key="canary", Body=b"")
        except (BotoCoreError, ClientError) as error:
            raise AssertionError(error) from error
    wait(f"writes at {s3.meta.endpoint_url}", write, 240)


class Server:
    def __init__(self, container: str, address: str) -> None:
        self.container, self.address, self.s3 = container, address, client(f"http://{address}")

    def kill(self) -> None:
        docker("kill", self.container)

    def restart(self) -> None:
        docker("start", self.container)
        await_writes(self.s3)


class Servers(Lab):
    def setUp(self) -> None:
        super().setUp()
        # In a container, MinIO refuses peers in 127.0.0.0/8. This range is reserved for documentation.
        self.host, self.first_port = f"203.0.113.{random.randint(1, 254)}", random.randrange(20_000, 30_000)
        address = [f"{self.host}/32", "dev", "lo", "scope", "host"]
        subprocess.run(["ip", "address", "add", *address], check=True)
        self.addCleanup(subprocess.run, ["ip", "address", "delete", *address], check=True)

    def serve(self, drives: list[Path] | list[str], console: int = 0) -> list[Server]:
        """Starts one server for each directory or Docker volume. A single server can have a console on this port."""
        # The console connects to 127.0.0.1.
        addresses = [f"{'127.0.0.1' if console else self.host}:{self.first_port + index}" for index in range(len(drives))]
        layout = [f"http://{address}/data{index}" for index, address in enumerate(addresses)] if len(drives) > 1 else ["/data0"]
        settings = {"ROOT_USER": ROOT, "ROOT_PASSWORD": SECRET, "BROWSER": "on" if console else "off", "UPDATE": "off", "CI_CD": "on"}
        options = ["--entrypoint=minio", *(f"--env=MINIO_{name}={value}" for name, value in settings.items())]
        files, arguments = self.directory(mode=0o755), [f"--console-address={self.host}:{console}"] * bool(console) + layout
        (files / "forwarders").write_text(f"proxy 127.0.0.1\nproxy {self.host}\ngateway {GATEWAY} {CDN}\n")
        servers = [
            Server(self.start(IMAGE, 0, {f"/data{index}": drives[index], "/muster:ro": files}, "server", "--address", address, *arguments,
                              options=options), address)
            for index, address in enumerate(addresses)
        ]
        for server in servers:
            await_writes(server.s3)
        return servers

    def service(self, hosts: int, console: int = 0) -> list[Server]:
        servers = self.serve([self.directory() for _ in range(hosts)], console)
        servers[0].s3.create_bucket(Bucket=BUCKET)
        return servers

    def proxy(self, recipe: str, golden: str, server: Server) -> tuple[Any, Any]:
        """Clients of a proxy, without and with TLS. One server stands for all members."""
        files = self.directory(mode=0o755)
        ports = {port: free_port() for port in ("8404", "9000", "9001", "9443", "9444")}
        for path in [GOLDEN / golden / "muster_haproxy.cfg", *PROXY_SCRIPTS.glob("*.lua")]:
            text = re.sub(r"bind \*:(\d+)", lambda bind: f"bind 127.0.0.1:{ports[bind[1]]}", path.read_text())
            text = re.sub(r"172\.31\.[\d.]+:\d+", server.address, text).replace("HEALTH_PORT = 8404", f"HEALTH_PORT = {ports['8404']}")
            text = text.replace("connect port 9002", "connect").replace("uri /ready", "uri /minio/health/live")
            (files / path.name.removeprefix("muster_")).write_text(text)
        (files / "gateways").write_text(f"{GATEWAY}\n")
        key, certificate = files / "key.pem", files / "certificate.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=proxy",
                        "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate], check=True, capture_output=True)
        (files / "tls.pem").write_text(key.read_text() + certificate.read_text())
        self.start(recipe, 5000, {"/muster:ro": files}, "haproxy", "-W", "-db", "-f", "/muster/haproxy.cfg")
        plain = client(f"http://127.0.0.1:{ports['9000']}")
        await_writes(plain)
        return plain, client(f"https://127.0.0.1:{ports['9443']}", certificate)
