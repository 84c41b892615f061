"""Unary gRPC calls with hand-made HTTP/2 frames. A gRPC library is too slow to overload a node."""

import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from urllib.parse import unquote

import hpack

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
MAX_CONCURRENT_STREAMS = 3
# In HPACK: `:method: POST` and `:scheme: http`; the name `:path`, with a value that is not indexed; the first dynamic index.
POST_HTTP, PATH, FIRST_DYNAMIC = b"\x83\x86", b"\x04", 62


def frame(kind: int, flags: int, stream: int, body: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(body) << 8 | kind, flags, stream) + body


def literal(text: str) -> bytes:
    assert len(text) < 127
    return bytes([len(text)]) + text.encode()


def describe(trailers: dict[str, str]) -> str:
    return f"code {trailers.get('grpc-status')}: {unquote(trailers.get('grpc-message', ''))}"


class RawConnection:
    """It ignores the node's flow control, so all open requests together must be small."""

    def __init__(self, port: int, metadata: list[tuple[str, str]], reads_errors: bool) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)
        fields = [(":authority", "node"), ("content-type", "application/grpc"), ("te", "trailers"), *metadata]
        self.fields = b"".join(b"\x40" + literal(name) + literal(value) for name, value in fields)
        self.indexed_fields = bytes(0x80 + FIRST_DYNAMIC + index for index in reversed(range(len(fields))))
        # Decoding headers takes longer than all else.
        self.decoder = hpack.Decoder() if reads_errors else None
        self.next_stream, self.max_streams = 1, 1
        # For each open stream, whether it has had its answer.
        self.open: dict[int, bool] = {}
        self.received = b""
        self.unsent = bytearray(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.unsent += frame(SETTINGS, 0, 0) + frame(WINDOW_UPDATE, 0, 0, b"\x7f\0\0\0")

    def fileno(self) -> int:
        return self.socket.fileno()

    def call(self, path: str, message: bytes) -> int:
        """Queues a call, and returns its stream."""
        stream, self.next_stream = self.next_stream, self.next_stream + 2
        self.unsent += frame(HEADERS, END_HEADERS, stream, POST_HTTP + PATH + literal(path) + self.fields)
        self.unsent += frame(DATA, END_STREAM, stream, struct.pack(">BI", 0, len(message)) + message)
        self.fields, self.open[stream] = self.indexed_fields, False
        return stream

    def flush(self) -> None:
        if self.unsent:
            with suppress(BlockingIOError):
                del self.unsent[: self.socket.send(self.unsent)]

    def receive(self) -> Iterator[tuple[int, str | None]]:
        """Reads once. Yields each stream that has ended, and its error."""
        if not (more := self.socket.recv(1 << 18)):
            raise ConnectionError("the node closed the connection")
        data, at = self.received + more, 0
        while at + 9 <= len(data):
            head, flags, stream = struct.unpack_from(">IBI", data, at)
            kind, end = head & 255, at + 9 + (head >> 8)
            if end > len(data):
                break
            body, at = data[at + 9 : end], end
            if kind == DATA and stream in self.open:
                self.open[stream] = True
            elif kind == HEADERS:
                fields = dict(self.decoder.decode(body)) if self.decoder else {}
                if flags & END_STREAM and stream in self.open:
                    yield stream, None if self.open.pop(stream) else describe(fields)
            elif kind == RST_STREAM and stream in self.open:
                del self.open[stream]
                yield stream, f"reset with code {int.from_bytes(body)}"
            elif kind == PING and not flags:
                self.unsent += frame(PING, ACK, 0, body)
            elif kind == SETTINGS and not flags:
                self.unsent += frame(SETTINGS, ACK, 0)
                self.max_streams = dict(struct.iter_unpack(">HI", body)).get(MAX_CONCURRENT_STREAMS, self.max_streams)
            elif kind == GOAWAY:
                raise ConnectionError(f"the node ended the connection: {body[4:]!r}")
        self.received = data[at:]
