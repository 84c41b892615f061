"""The network between a migration and one node: a TCP proxy that can be cut, and can delay one request."""

import socket
import threading
from contextlib import suppress

from harness import free_ports


class Link:
    def __init__(self, target: int) -> None:
        [self.port], self.target = free_ports(1), target
        self.is_up = True
        self.sockets: list[socket.socket] = []
        # The next request with these bytes waits for `released`.
        self.marker = b""
        self.holds, self.released = threading.Event(), threading.Event()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                near, _ = self.listener.accept()
                threading.Thread(target=self.connect, args=[near], daemon=True).start()

    def connect(self, near: socket.socket) -> None:
        with suppress(OSError), near, socket.create_connection(("127.0.0.1", self.target)) as far:
            self.sockets += [near, far]
            if self.is_up:
                threading.Thread(target=self.answer, args=[far, near], daemon=True).start()
                self.ask(near, far)

    def ask(self, near: socket.socket, far: socket.socket) -> None:
        far.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := near.recv(1 << 16):
            is_delayed = bool(self.marker) and self.marker in data
            if is_delayed:
                self.marker = b""
                self.holds.set()
                self.released.wait()
            far.sendall(data)
            if is_delayed:
                # The sender is gone by now, and the node would drop the request if the connection ended.
                return self.linger(far)
        far.shutdown(socket.SHUT_RDWR)

    def linger(self, far: socket.socket) -> None:
        self.sockets.append(far.dup())

    def answer(self, far: socket.socket, near: socket.socket) -> None:
        with suppress(OSError):
            near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := far.recv(1 << 16):
                near.sendall(data)
            near.shutdown(socket.SHUT_RDWR)

    def delay(self, marker: bytes) -> None:
        self.holds.clear()
        self.released.clear()
        self.marker = marker

    def cut(self) -> None:
        self.is_up = False
        while self.sockets:
            with suppress(OSError), self.sockets.pop() as end:
                end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.cut()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
