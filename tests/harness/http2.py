"""Hand-made HTTP/2, for clients that must be faster than a gRPC library, or do what no library does."""

import ssl
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress

from .network import connect

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE = 3, 4
CANCEL = 8
MAX_FRAME_BYTES, WIDE_WINDOW = 1 << 14, 0x7F00_0000
# In HPACK: `:method: POST` and `:scheme: http`.
POST_HTTP = b"\x83\x86"
GRPC_FIELDS = {":authority": "node", "content-type": "application/grpc", "te": "trailers"}


def frame(kind: int, flags: int, stream: int, body: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(body) << 8 | kind, flags, stream) + body


def varint(value: int) -> bytes:
    """As in protobuf, and in the rest of a long integer in HPACK."""
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def literal(text: str) -> bytes:
    return (bytes([len(text)]) if len(text) < 0x7F else b"\x7f" + varint(len(text) - 0x7F)) + text.encode()


def header_block(fields: Iterable[tuple[str, str]], adds_to_table: bool = False) -> bytes:
    return b"".join((b"\x40" if adds_to_table else b"\0") + literal(name) + literal(value) for name, value in fields)


def short_field(number: int, value: bytes) -> bytes:
    """A field of a protobuf message for which a test has no class."""
    assert len(value) < 128
    return bytes([number << 3 | 2, len(value)]) + value


def length_prefixed(message: bytes) -> bytes:
    return struct.pack(">BI", 0, len(message)) + message


class Connection:
    """Ignores the server's flow control, so all open requests together must be small. Never extends its own windows."""

    def __init__(self, port: int, stream_window: int = WIDE_WINDOW, tls: ssl.SSLContext | None = None) -> None:
        self.socket = connect(port, tls)
        self.socket.setblocking(False)
        self.next_stream, self.max_streams = 1, 1
        self.received = b""
        self.unsent = bytearray(PREFACE)
        self.unsent += frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, stream_window))
        self.unsent += frame(WINDOW_UPDATE, 0, 0, WIDE_WINDOW.to_bytes(4))

    def fileno(self) -> int:
        return self.socket.fileno()

    def post(self, headers: bytes, body: bytes, ends_stream: bool = True) -> int:
        """Queues a request, and returns its stream."""
        stream, self.next_stream = self.next_stream, self.next_stream + 2
        self.unsent += frame(HEADERS, END_HEADERS, stream, POST_HTTP + headers)
        while len(body) > MAX_FRAME_BYTES:
            self.unsent += frame(DATA, 0, stream, body[:MAX_FRAME_BYTES])
            body = body[MAX_FRAME_BYTES:]
        self.unsent += frame(DATA, END_STREAM if ends_stream else 0, stream, body)
        return stream

    def cancel(self, stream: int) -> None:
        self.unsent += frame(RST_STREAM, 0, stream, CANCEL.to_bytes(4))

    def flush(self) -> None:
        if self.unsent:
            with suppress(BlockingIOError, ssl.SSLWantWriteError):
                del self.unsent[: self.socket.send(self.unsent)]

    def frames(self) -> Iterator[tuple[int, int, int, bytes]]:
        """Reads once, and answers pings and settings. Yields the kind, flags, stream and body of each other frame."""
        try:
            more = self.socket.recv(1 << 18)
        except ssl.SSLWantReadError:  # a record of TLS that is incomplete, or has no data
            return
        if not more:
            raise ConnectionError("the server closed the connection")
        data, at = self.received + more, 0
        while at + 9 <= len(data):
            head, flags, stream = struct.unpack_from(">IBI", data, at)
            kind, end = head & 255, at + 9 + (head >> 8)
            if end > len(data):
                break
            body, at = data[at + 9 : end], end
            if kind == PING and not flags:
                self.unsent += frame(PING, ACK, 0, body)
            elif kind == SETTINGS and not flags:
                self.unsent += frame(SETTINGS, ACK, 0)
                self.max_streams = dict(struct.iter_unpack(">HI", body)).get(MAX_CONCURRENT_STREAMS, self.max_streams)
            elif kind == GOAWAY:
                raise ConnectionError(f"the server ended the connection: {body[4:]!r}")
            else:
                yield kind, flags, stream, body
        self.received = data[at:]
