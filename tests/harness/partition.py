"""A cluster whose nodes can be cut off from each other, while clients still reach them. Needs Linux, but no root."""

import os
import socket
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .cluster import Cluster
from .network import free_ports


class PartitionedCluster(Cluster):
    """Each node advertises a TCP proxy as its peer address. The proxies hold back the bytes from and to a node that is cut off."""

    def __init__(self, folder: Path, binary: str, flags: Iterable[str] = (), certificate: Path | None = None) -> None:
        super().__init__(folder, binary, flags=flags, certificate=certificate)
        self.direct_peers = free_ports(len(self.numbers))
        self.isolated: set[int] = set()
        self.changed = threading.Condition()
        self.proxies = [socket.create_server(("127.0.0.1", port)) for port in self.peers]
        for number in self.numbers:
            threading.Thread(target=self.accept, args=[number], daemon=True).start()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: object) -> None:
        super().__exit__(kind, error, traceback)
        for proxy in self.proxies:
            proxy.shutdown(socket.SHUT_RDWR)
            proxy.close()

    def listeners(self, number: int) -> list[str]:
        others = [flag for flag in super().listeners(number) if not flag.startswith("--peer-")]
        return [*others, f"--peer-listen=127.0.0.1:{self.direct_peers[number]}", f"--peer-advertise=127.0.0.1:{self.peers[number]}"]

    @contextmanager
    def cut_off(self, *numbers: int) -> Iterator[None]:
        """Within the block, each of these nodes reaches no other node."""
        self.isolated.update(numbers)
        try:
            yield
        finally:
            with self.changed:
                self.isolated.difference_update(numbers)
                self.changed.notify_all()

    def accept(self, number: int) -> None:
        with suppress(OSError):
            while True:
                near, (_, port) = self.proxies[number].accept()
                threading.Thread(target=self.link, args=[near, port, number], daemon=True).start()

    def link(self, near: socket.socket, source_port: int, number: int) -> None:
        with suppress(OSError), near, socket.create_connection(("127.0.0.1", self.direct_peers[number])) as far:
            ends = {number, self.owner(source_port)}
            back = threading.Thread(target=self.carry, args=[far, near, ends], daemon=True)
            back.start()
            self.carry(near, far, ends)
            back.join()

    def carry(self, source: socket.socket, sink: socket.socket, ends: set[int | None]) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                with self.changed:
                    self.changed.wait_for(lambda: self.isolated.isdisjoint(ends))
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def owner(self, port: int) -> int | None:
        """The node that has opened a connection from this port."""
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
        for number in self.numbers:
            if process := self.processes.get(number):
                for descriptor in Path(f"/proc/{process.pid}/fd").glob("*"):
                    with suppress(OSError):
                        if os.readlink(descriptor) in sockets:
                            return number
        return None
