"""Ends the database sessions whose client has disconnected during a statement: statements.py REQUEST.

A server notices a closed connection only when it next uses it, so such a statement would run on and commit.
Prints the IDs of the sessions that did not end, as a JSON array.
"""
import ipaddress
import json
import subprocess
import sys
import time
from pathlib import Path

ESTABLISHED = "01"
# A member runs one task at a time, and a failover may need the next one.
PATIENCE_SECONDS = 1.5


def connected() -> set[str]:
    """The ADDRESS:PORT of each peer. An IPv4 address is the last word of its IPv6 form."""
    peers = set()
    for table in Path("/proc/net").glob("tcp*"):
        for line in table.read_text().splitlines()[1:]:
            remote, state = line.split()[2:4]
            address, port = remote.split(":")
            if state == ESTABLISHED:
                peers.add(f"{ipaddress.IPv4Address(int(address[-8:], 16).to_bytes(4, sys.byteorder))}:{int(port, 16)}")
    return peers


def has_address(peer: str) -> bool:
    """A session on a Unix socket, or with a host name, cannot be found in the kernel's table."""
    try:
        return not ipaddress.IPv4Address(peer.rpartition(":")[0]).is_loopback
    except ValueError:
        return False


def main(client: list[str], sessions: str, kill: str, users: list[str], seconds: int) -> list[int]:
    def abandoned() -> set[int]:
        lines = subprocess.run([*client, sessions], check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
        # The kernel's table is no snapshot, so one reading can miss a socket.
        peers = connected() | connected()
        return {int(session) for session, user, peer, age in map(json.loads, lines)
                if (not users or user in users) and age <= seconds and has_address(peer) and peer not in peers}

    remaining, deadline = abandoned(), time.monotonic() + PATIENCE_SECONDS
    remaining = remaining and remaining & abandoned()
    while remaining:
        for session in remaining:
            # Galera refuses to kill a schema change.
            subprocess.run([*client, kill.format(session)], check=False, capture_output=True)
        time.sleep(0.2)
        remaining &= abandoned()
        if time.monotonic() >= deadline:
            break
    return sorted(remaining)


if __name__ == "__main__":
    print(json.dumps(main(**json.loads(sys.argv[1]))))
