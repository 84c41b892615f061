"""Reserves free loopback ports for tests and benchmarks, and makes HTTP requests to them."""

import fcntl
import http.client
import itertools
import json
import os
import socket
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import cache
from pathlib import Path
from typing import Any

# Below the ports that the kernel assigns, so none is taken while its server is down. The blocks and their locks are those of
# tests/integration/harness/ports.rs.
FIRST_PORT, BLOCKS, BLOCK_SIZE = 20_000, 60, 200


def is_free(port: int) -> bool:
    with suppress(OSError), socket.create_server(("127.0.0.1", port)):
        return True
    return False


def accepts(port: int) -> bool:
    with suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1):
        return True
    return False


def connect(port: int, tls: ssl.SSLContext | None = None) -> socket.socket:
    """A connection that sends at once."""
    connection = socket.create_connection(("127.0.0.1", port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return tls.wrap_socket(connection, server_hostname="127.0.0.1") if tls else connection


def claim_block() -> int:
    """The first of 200 free ports, which no other test takes until this process ends."""
    locks = Path(tempfile.gettempdir(), "quorate-test-ports")
    locks.mkdir(exist_ok=True)
    for block in range(BLOCKS):
        lock, first = os.open(locks / str(block), os.O_CREAT | os.O_WRONLY, 0o666), FIRST_PORT + block * BLOCK_SIZE
        with suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if all(map(is_free, range(first, first + BLOCK_SIZE))):
                return first
        os.close(lock)
    raise RuntimeError(f"all {BLOCKS} blocks of test ports are taken; their locks are in {locks}")


@cache
def own_ports() -> Iterator[int]:
    first = claim_block()
    return itertools.cycle(range(first, first + BLOCK_SIZE))


def free_ports(count: int) -> list[int]:
    """The next free ports of this process's block. After the last one, it begins again."""
    ports = list(itertools.islice(filter(is_free, itertools.islice(own_ports(), BLOCK_SIZE)), count))
    if len(ports) < count:
        raise RuntimeError(f"fewer than {count} of this process's {BLOCK_SIZE} ports are free")
    return ports


def fetch(port: int, path: str, timeout: float = 2) -> str:
    """The text at `path`; empty if there is no response."""
    with suppress(OSError, http.client.HTTPException), closing(http.client.HTTPConnection("127.0.0.1", port, timeout)) as server:
        server.request("GET", path)
        return server.getresponse().read().decode()
    return ""


def call(
    port: int,
    method: str,
    path: str,
    body: object = None,
    timeout: float = 5,
    key: str | None = None,
    tls: ssl.SSLContext | None = None,
    host: str = "127.0.0.1",
    metadata: dict[str, str] | None = None,
) -> tuple[int | None, Any]:
    """The status and the JSON of one request, on a connection of its own. The status is None if there is no response."""
    if tls:
        server: http.client.HTTPConnection = http.client.HTTPSConnection(host, port, timeout=timeout, context=tls)
    else:
        server = http.client.HTTPConnection(host, port, timeout)
    headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {key}"} if key else {})
    with suppress(OSError, http.client.HTTPException, ValueError), closing(server):
        server.request(method, path, None if body is None else json.dumps(body), headers | (metadata or {}))
        response = server.getresponse()
        text = response.read()
        return response.status, json.loads(text) if text.strip().startswith(b"{") else {}
    return None, {}
