"""gRPC calls with the headers of grpcio, in hand-made HTTP/2 frames. A gRPC library is too slow to overload a node."""

import math
from collections.abc import Iterator
from urllib.parse import unquote

import grpc
import hpack
from harness import http2
from json_gateway import CODES

GRPCIO_FIELDS = {
    "grpc-accept-encoding": "identity, deflate, gzip",
    "user-agent": f"grpc-python/{grpc.__version__} grpc-c (linux; chttp2)",
}
# In HPACK: the name `:path`, with a value that is not indexed; the first dynamic index.
PATH, FIRST_DYNAMIC = b"\x04", 62


def error_of(trailers: dict[str, str]) -> str | None:
    code = int(trailers.get("grpc-status", grpc.StatusCode.UNKNOWN.value[0]))
    return f"{CODES[code].name}: {unquote(trailers.get('grpc-message', ''))}" if code else None


class RawConnection(http2.Connection):
    """Decoding headers takes longer than all else. Without `reads_errors`, a call has succeeded if it got a message."""

    def __init__(self, port: int, metadata: list[tuple[str, str]], reads_errors: bool) -> None:
        super().__init__(port)
        fields = (http2.GRPC_FIELDS | GRPCIO_FIELDS | dict(metadata)).items()
        self.fields = http2.header_block(fields, adds_to_table=True)
        self.indexed_fields = bytes(0x80 + FIRST_DYNAMIC + index for index in reversed(range(len(fields))))
        self.decoder = hpack.Decoder() if reads_errors else None
        # For each open stream, when its call began.
        self.open: dict[int, float] = {}
        self.answered: set[int] = set()

    def call(self, path: str, message: bytes, begun: float, timeout: float = math.inf) -> int:
        """Queues a call, and returns its stream."""
        headers = PATH + http2.literal(path) + self.fields
        if timeout < math.inf:
            headers += http2.header_block([("grpc-timeout", f"{math.ceil(1000 * timeout)}m")])
        stream = self.post(headers, http2.length_prefixed(message))
        self.fields, self.open[stream] = self.indexed_fields, begun
        return stream

    def cancel(self, stream: int) -> None:
        super().cancel(stream)
        self.forget(stream)

    def forget(self, stream: int) -> float:
        self.answered.discard(stream)
        return self.open.pop(stream)

    def receive(self) -> Iterator[tuple[int, float, str | None]]:
        """Reads once. Yields each stream that has ended, when its call began, and its error."""
        for kind, flags, stream, body in self.frames():
            # The headers of a cancelled stream change the decoder's table too.
            fields = dict(self.decoder.decode(body)) if self.decoder and kind == http2.HEADERS else None
            if stream not in self.open:
                continue
            if kind == http2.DATA:
                self.answered.add(stream)
            elif kind == http2.HEADERS and flags & http2.END_STREAM:
                error = error_of(fields) if fields else None if stream in self.answered else "no message"
                yield stream, self.forget(stream), error
            elif kind == http2.RST_STREAM:
                yield stream, self.forget(stream), f"reset with code {int.from_bytes(body)}"
