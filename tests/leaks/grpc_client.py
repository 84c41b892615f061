"""A gRPC client that can leave requests unfinished, and answers unread."""

import select
import time
from collections.abc import Callable, Iterator
from contextlib import closing

from harness import KEY, http2

PERMISSIONS = "/authzed.api.v1.PermissionsService/"
PATIENCE = 30
# With a window of so many bytes, every answer stalls.
NARROW_WINDOW = 4
PREFIX_BYTES = 5


class GrpcClient(http2.Connection):
    def __init__(self, port: int, stalls: bool = False) -> None:
        super().__init__(port, NARROW_WINDOW if stalls else http2.WIDE_WINDOW)
        self.socket.settimeout(PATIENCE)
        # What each stream has received.
        self.answers: dict[int, bytearray] = {}
        self.open: set[int] = set()
        self.without_response: set[int] = set()
        self.awaits_ping = False
        # A server limits a connection until that has shown a key.
        self.call(f"{PERMISSIONS}CheckPermission", b"")
        self.await_ends()

    def close(self) -> None:
        self.socket.close()

    def flush(self) -> None:
        while self.unsent:
            super().flush()

    def call(
        self,
        path: str,
        message: bytes,
        times: int = 1,
        headers: dict[str, str] | None = None,
        is_whole: bool = True,
        cancels: bool = False,
    ) -> None:
        fields = {":path": path, **http2.GRPC_FIELDS, "authorization": f"Bearer {KEY}", **(headers or {})}
        body = http2.length_prefixed(message)[: None if is_whole else PREFIX_BYTES - 2]
        for _ in range(times):
            # An edge keeps sending for as long as it follows.
            stream = self.post(http2.header_block(fields.items()), body, is_whole and not path.endswith("/Follow"))
            self.answers[stream] = bytearray()
            self.open.add(stream)
            self.without_response.add(stream)
            if cancels:
                self.cancel(stream)
            self.flush()

    def read_until(self, is_done: Callable[[], bool], seconds: float) -> bool:
        until = time.monotonic() + seconds
        while not is_done() and select.select([self], [], [], max(0, until - time.monotonic()))[0]:
            for kind, flags, stream, body in self.frames():
                if kind == http2.PING:
                    self.awaits_ping = False
                elif kind in (http2.DATA, http2.HEADERS, http2.RST_STREAM):
                    self.without_response.discard(stream)
                    if kind == http2.DATA:
                        self.answers[stream] += body
                    if kind == http2.RST_STREAM or flags & http2.END_STREAM:
                        self.open.discard(stream)
            self.flush()
        return is_done()

    def wait_for(self, what: str, is_done: Callable[[], bool]) -> None:
        if not self.read_until(is_done, PATIENCE):
            raise TimeoutError(f"not within {PATIENCE} s: {what}")

    def await_responses(self) -> None:
        self.wait_for("each call has a response", lambda: not self.without_response)

    def await_data(self) -> None:
        self.wait_for("each open call has data", lambda: all(self.answers[stream] for stream in self.open))

    def await_ends(self) -> None:
        self.wait_for("all calls end", lambda: not self.open)

    def cancel_all(self) -> None:
        """Returns once the server has read the cancellations."""
        for stream in self.open:
            self.cancel(stream)
        self.unsent += http2.frame(http2.PING, 0, 0, bytes(8))
        self.awaits_ping = True
        self.flush()
        self.wait_for("a ping is answered", lambda: not self.awaits_ping)


def ask(port: int, path: str, message: bytes) -> Iterator[bytes]:
    """The messages of one call's answer."""
    with closing(GrpcClient(port)) as client:
        client.call(path, message)
        client.await_ends()
    _, answer = client.answers.popitem()
    while answer:
        end = PREFIX_BYTES + int.from_bytes(answer[1:PREFIX_BYTES])
        yield bytes(answer[PREFIX_BYTES:end])
        del answer[:end]
