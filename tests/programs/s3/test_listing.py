"""Listings, and the heals that depend on them, include keys below another key."""
import itertools
import os
import shutil
from typing import Any

from lab import wait
from servers import BUCKET, Servers, await_writes, read

# `-` sorts before the slash, and `0` after it.
KEYS = ["a", "dir-1", "dir/", "dir/b", "dir/sub/", "dir/sub/c", "dir0", "empty/", "large", "large/thumb.png", "only-large", "report",
        "report-2", "report.d/x", "report/2026/q1", "report/2026/q1/notes", "report/thumb.png", "report0", "ü/ö"]
PREFIXES = ["", "dir", "dir/", "dir/s", "empty/", "large/", "only-large/", "rep", "report/", "report/2026/q1/", "none/"]


def fill(s3: Any) -> dict[str, bytes]:
    contents = {key: b"" if key.endswith("/") else os.urandom(1 << 20 if key.endswith("large") else 10) for key in KEYS}
    for key, content in contents.items():
        s3.put_object(Bucket=BUCKET, Key=key, Body=content)
    return contents


def listing(s3: Any, prefix: str = "", delimiter: str = "", page_size: int = 1000) -> list[str]:
    names = []
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix, Delimiter=delimiter, MaxKeys=page_size):
        names += sorted([entry["Key"] for entry in page.get("Contents", [])] + [entry["Prefix"] for entry in page.get("CommonPrefixes", [])])
    return names


def expected(prefix: str, delimiter: str) -> list[str]:
    rests = [key.removeprefix(prefix) for key in KEYS if key.startswith(prefix)]
    return sorted({prefix + ("".join(rest.partition(delimiter)[:2]) if delimiter else rest) for rest in rests})


class Listing(Servers):
    maxDiff = None

    def check(self, s3: Any) -> None:
        fill(s3)
        for prefix, delimiter, page_size in itertools.product(PREFIXES, ("", "/"), (1000, 2, 3)):
            self.assertEqual(listing(s3, prefix, delimiter, page_size), expected(prefix, delimiter), (prefix, delimiter, page_size))
        for index, key in enumerate(KEYS[:-1]):
            page = s3.list_objects_v2(Bucket=BUCKET, StartAfter=key, MaxKeys=2)
            self.assertEqual([entry["Key"] for entry in page["Contents"]], KEYS[index + 1:index + 3])
        self.assertEqual([entry["Key"] for entry in s3.list_object_versions(Bucket=BUCKET)["Versions"]], KEYS)
        for index, key in enumerate(KEYS):
            s3.delete_object(Bucket=BUCKET, Key=key)
            self.assertEqual(listing(s3), KEYS[index + 1:])

    def test_single_server(self) -> None:
        self.check(self.service(1)[0].s3)

    def test_three_servers_with_versioning(self) -> None:
        s3 = self.service(3)[0].s3
        s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        self.check(s3)

    def test_a_replaced_drive_gets_every_object(self) -> None:
        drives = [self.directory() for _ in range(3)]
        a, b, c = self.serve(drives)
        b.s3.create_bucket(Bucket=BUCKET)
        contents = fill(b.s3)
        c.kill()
        shutil.rmtree(drives[2])
        drives[2].mkdir()
        c.restart()
        wait("the heal", lambda: len(list((drives[2] / BUCKET).rglob("xl.meta"))) == len(KEYS))
        a.kill()
        await_writes(c.s3)
        self.assertEqual([key for key, content in contents.items() if read(c.s3, key) != content], [])
