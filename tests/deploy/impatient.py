"""Clients that abandon requests, for monitoring.py: they cancel a call, close its connection, or let its deadline pass,
at each stage of the request.
"""

import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import Self

from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import DataReceived, PingAckReceived, StreamEnded, StreamReset

HEALTH = "/grpc.health.v1.Health/"
UNLISTED = [f"{HEALTH}Check", f"{HEALTH}Watch", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"]


def field(number: int, *parts: str | bytes) -> bytes:
    """A field of protobuf with a short text or message."""
    content = b"".join(part.encode() if isinstance(part, str) else part for part in parts)
    assert len(content) < 128
    return bytes([number << 3 | 2, len(content)]) + content


def all_calls() -> list[str]:
    """The paths of all gRPC calls for clients."""
    paths = list(UNLISTED)
    for folder in ("quorate/v1", "authzed/api/v1", "openfga/v1"):
        for file in sorted(Path("proto", folder).glob("*.proto")):
            for service, body in re.findall(r"^service (\w+) \{(.*?)^\}", file.read_text(), re.MULTILINE | re.DOTALL):
                paths += [f"/{folder.replace('/', '.')}.{service}/{name}" for name in re.findall(r"rpc (\w+)", body)]
    assert len(paths) > 100, paths
    return paths


class Call:
    """One gRPC call on a connection of its own. It ends with the `with` block, which closes the connection."""

    def __init__(self, port: int, path: str, key: str, timeout: str = "60S") -> None:
        self.socket, self.h2 = socket.create_connection(("127.0.0.1", port), timeout=60), H2Connection()
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.h2.initiate_connection()
        self.h2.send_headers(1, [
            (":method", "POST"), (":scheme", "http"), (":authority", "localhost"), (":path", path), ("te", "trailers"),
            ("content-type", "application/grpc"), ("authorization", f"Bearer {key}"), ("grpc-timeout", timeout)])
        self.has_ended = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            self.socket.sendall(self.h2.data_to_send())
        self.socket.close()

    def send(self, message: bytes, is_whole: bool = True) -> None:
        framed = (len(message) + (0 if is_whole else 9)).to_bytes(5, "big") + message
        self.h2.send_data(1, framed, end_stream=is_whole)

    def cancel(self) -> None:
        if not self.has_ended:
            self.h2.reset_stream(1, ErrorCodes.CANCEL)

    def until(self, *kinds: type) -> None:
        self.socket.sendall(self.h2.data_to_send())
        while received := self.socket.recv(65536):
            events = self.h2.receive_data(received)
            self.has_ended |= any(isinstance(event, StreamEnded | StreamReset) for event in events)
            if any(isinstance(event, kinds) for event in events):
                return

    def arrive(self) -> None:
        """Waits until the server has read what was sent."""
        self.h2.ping(b"12345678")
        self.until(PingAckReceived)


def abandon(port: int, path: str, key: str, message: bytes | None = None) -> None:
    """Gives the call up in every way: before its message is complete, and, if there is a `message`, afterwards."""
    for sent in (None, False, *([] if message is None else [True])):
        for waits in (False, True):
            for cancels in (False, True):
                with Call(port, path, key) as call:
                    if sent is not None:
                        call.send(message or b"", is_whole=sent)
                    if waits:
                        call.arrive()
                    if cancels:
                        call.cancel()
                        call.arrive()
    for timeout in () if message is None else ("1u", "300u", "1m", "3m", "60S"):
        with Call(port, path, key, timeout) as call:
            call.send(message or b"")
            call.until(DataReceived, StreamEnded, StreamReset)


def abandon_http(port: int, method: str, path: str, key: str, body: str = "") -> None:
    """Closes the connection within the request, and right after it."""
    head = f"{method} {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {key}\r\ncontent-length: {len(body)}\r\n\r\n"
    for text in (head[:20], head, head + body[: len(body) // 2], head + body):
        with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
            connection.sendall(text.encode())
