"""A TCP proxy in front of a node. It can keep a follower in each state for a while, or stop a client in the middle of a job."""

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress

PIECE_BYTES = 96
PIECE_SECONDS = 0.002


class Link:
    def __init__(self, node_port: int, is_slow: bool) -> None:
        self.node_port, self.is_slow = node_port, is_slow
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"--endpoint=127.0.0.1:{self.listener.getsockname()[1]}"
        # How many more relationships clients may send; then `is_cut` is set, and nothing passes until `cut_after` is called again.
        self.budget: int | None = None
        self.is_cut = threading.Event()
        # If set, this runs instead of the cut, and then all passes again.
        self.interlude: Callable[[], object] | None = None
        threading.Thread(target=self.accept, daemon=True).start()

    def cut_after(self, relationships: int | None) -> None:
        self.budget = relationships
        self.is_cut.clear()

    def pause_after(self, relationships: int, interlude: Callable[[], object]) -> None:
        self.budget, self.interlude = relationships, interlude

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self.node_port)) as node:
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.pass_responses, args=[node, client], daemon=True).start()
            while data := client.recv(1 << 16):
                if self.budget is not None:
                    # The type of a subject, with its length, as Protocol Buffers have it.
                    self.budget -= sum(data.count(b"\x0a\x04" + name + b"\x12\x01") for name in (b"user", b"team", b"crew"))
                    if self.budget < 0 and (interlude := self.interlude):
                        self.budget = self.interlude = None
                        interlude()
                    elif self.budget < 0:
                        self.is_cut.set()
                        continue
                node.sendall(data)
            node.shutdown(socket.SHUT_RDWR)

    def pass_responses(self, node: socket.socket, client: socket.socket) -> None:
        with suppress(OSError):
            while data := node.recv(PIECE_BYTES if self.is_slow else 1 << 16):
                client.sendall(data)
                time.sleep(PIECE_SECONDS if self.is_slow else 0)
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)
