"""A TCP load balancer, which can also be a slow link. Unlike a relay, it passes on a node's pings and GOAWAYs."""

import math
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Self

CHUNK_BYTES = 1024


class Balancer:
    """Asks `choose` for the node's port at each new connection. Like a Kubernetes Service, it leaves old connections alone."""

    def __init__(self, choose: Callable[[], int], port: int = 0) -> None:
        self.choose, self.listener = choose, socket.create_server(("127.0.0.1", port))
        self.port: int = self.listener.getsockname()[1]
        # For the responses on each connection.
        self.bytes_per_second = math.inf

    def __enter__(self) -> Self:
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.link, args=[self.listener.accept()[0]], daemon=True).start()

    def link(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self.choose())) as node:
            requests = threading.Thread(target=carry, args=[client, node, lambda: math.inf], daemon=True)
            requests.start()
            carry(node, client, lambda: self.bytes_per_second)
            requests.join()


def carry(source: socket.socket, sink: socket.socket, bytes_per_second: Callable[[], float]) -> None:
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(CHUNK_BYTES):
            sink.sendall(data)
            time.sleep(len(data) / bytes_per_second())
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
