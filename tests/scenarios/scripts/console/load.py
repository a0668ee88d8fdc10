"""HTTPS requests through the gateways, without retries."""

import itertools
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

NAME = "shop.example.test"
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def get(gateway):
    try:
        with TLS.wrap_socket(socket.create_connection((gateway, 443), 5), server_hostname=NAME) as stream:
            stream.sendall(f"GET /ok HTTP/1.0\r\nHost: {NAME}\r\n\r\n".encode())
            return int(stream.recv(12)[9:])
    except (OSError, ValueError) as error:
        return repr(error)


@contextmanager
def load(gateways):
    """Sends 20 requests a second. Afterwards, the list that it yields has the status or the error of each."""
    results, done = [], threading.Event()
    with ThreadPoolExecutor(32) as pool:
        turns = itertools.takewhile(lambda _: not done.wait(0.05), itertools.islice(itertools.cycle(gateways), 6000))
        sender = pool.submit(pool.map, get, turns)
        try:
            yield results
        finally:
            done.set()
            results.extend(sender.result())
