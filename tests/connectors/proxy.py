"""A TCP proxy whose target can change, as behind a virtual address. Open connections stay with their old target."""

import socket
import threading
from contextlib import ExitStack, suppress


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Proxy:
    def __init__(self, stack: ExitStack, target: tuple[str, int]) -> None:
        self.target, self.listener = target, stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port: int = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.relay, args=self.listener.accept()[:1], daemon=True).start()

    def relay(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(self.target) as server:
            threading.Thread(target=copy, args=(server, client), daemon=True).start()
            copy(client, server)
