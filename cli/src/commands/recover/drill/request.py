"""Requests routes from their gateways. The argument is a JSON list of them; the output is a list of responses."""

import http.client
import json
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

TIMEOUT_SECONDS = 10


def request(route: dict[str, Any]) -> dict[str, Any]:
    # A certificate that has expired since the snapshot is renewed only after a real recovery.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPSConnection(route["host"], route["port"], context=context)
    try:
        plain = socket.create_connection((route["address"], route["port"]), TIMEOUT_SECONDS)
        connection.sock = context.wrap_socket(plain, server_hostname=route["host"])
        connection.request("GET", route["path"], headers={"User-Agent": "muster-recovery-drill"})
        return {"status": connection.getresponse().status}
    except (OSError, ValueError, http.client.HTTPException) as error:
        return {"error": str(error) or type(error).__name__}
    finally:
        connection.close()


with ThreadPoolExecutor(8) as pool:
    print(json.dumps(list(pool.map(request, json.loads(sys.argv[1])))))
