"""A small gRPC client without generated code, and the requests that several benchmarks send with it."""

import select
import ssl
import struct
from collections.abc import Iterator, Mapping, Sequence
from typing import Self

from harness import KEY, http2
from harness.http2 import varint

PATIENCE_S = 120
# The page size of Quorate's client packages.
PAGE = 1000
# In HPACK, the dynamic table follows 61 static entries.
NEWEST_INDEX, INDEXED = 62, 0x80
VARINT, DOUBLE, BYTES = 0, 1, 2


def field(number: int, value: float | str | bytes) -> bytes:
    """An encoded field of a protobuf message."""
    if isinstance(value, int):
        return varint(number << 3 | VARINT) + varint(value)
    if isinstance(value, float):
        return varint(number << 3 | DOUBLE) + struct.pack("<d", value)
    content = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | BYTES) + varint(len(content)) + content


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """The value, and the position after it."""
    if data[at] < 0x80:
        return data[at], at + 1
    rest, end = read_varint(data, at + 1)
    return rest << 7 | data[at] & 0x7F, end


def each_field(message: bytes) -> Iterator[tuple[int, bytes]]:
    """The number and the value of each field. An integer stays encoded."""
    at = 0
    while at < len(message):
        tag, start = read_varint(message, at)
        value, at = read_varint(message, start)
        if tag & 7 == BYTES:
            start, at = at, at + value
        yield tag >> 3, message[start:at]


def fields(message: bytes) -> dict[int, bytes]:
    return dict(each_field(message))


def messages(stream: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(stream):
        start = at + 5
        at = start + struct.unpack_from(">I", stream, at + 1)[0]
        yield stream[start:at]


class Client:
    """Calls one method: of the PermissionsService, or by its whole path. As in gRPC for Go, only the first call spells out its
    headers, except those that are `unindexed`."""

    def __init__(
        self,
        port: int,
        method: str,
        metadata: Mapping[str, str] = {},
        unindexed: Sequence[tuple[str, str]] = (),
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.method, self.connection = method, http2.Connection(port, tls=tls)
        self.unindexed = http2.header_block(unindexed)
        self.open_streams: list[int] = []
        path = method if method.startswith("/") else f"/authzed.api.v1.PermissionsService/{method}"
        headers = {":path": path, **http2.GRPC_FIELDS}
        headers |= {"user-agent": "benches", "authorization": f"Bearer {KEY}", **metadata}
        self.headers = http2.header_block(headers.items(), adds_to_table=True)
        self.indexed_headers = bytes(INDEXED | NEWEST_INDEX + age for age in reversed(range(len(headers))))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.socket.close()

    def send(self, requests: Sequence[bytes]) -> None:
        """Sends the requests in one packet."""
        for request in requests:
            self.open_streams.append(self.connection.post(self.headers + self.unindexed, http2.length_prefixed(request)))
            self.headers = self.indexed_headers
        self.connection.flush()

    def receive(self) -> list[list[bytes]]:
        """The messages of the response to each request that was sent. A call that fails at once has none."""
        responses = {stream: bytearray() for stream in self.open_streams}
        unanswered, self.open_streams = set(responses), []
        while unanswered:
            self.connection.flush()
            writable = [self.connection] if self.connection.unsent else []
            ready = select.select([self.connection], writable, [], PATIENCE_S)
            if not any(ready):
                raise TimeoutError(f"{self.method}: no response within {PATIENCE_S} s")
            for kind, flags, stream, body in self.connection.frames() if ready[0] else ():
                if kind == http2.DATA:
                    responses[stream] += body
                elif kind == http2.HEADERS and flags & http2.END_STREAM:
                    unanswered.remove(stream)
                elif kind == http2.RST_STREAM and stream in unanswered:
                    raise ConnectionError(f"{self.method}: the server reset a call")
        return [list(messages(bytes(response))) for response in responses.values()]

    def call_together(self, requests: Sequence[bytes]) -> list[list[bytes]]:
        self.send(requests)
        return self.receive()

    def call(self, request: bytes) -> list[bytes]:
        return self.call_together([request])[0]


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise SystemExit(f"{what}: expected {wanted!r:.300}, but got {found!r:.300}")


# --- Calls. Objects are written TYPE:ID, and every subject is a user.

MINIMIZE_LATENCY, FULLY_CONSISTENT = field(1, field(1, 1)), field(1, field(4, 1))
NO_CONSISTENCY = b""
DENIED, ALLOWED, CONDITIONAL = b"\1", b"\2", b"\3"
TOUCH = 2


def reference(name: str) -> bytes:
    kind, _, identifier = name.partition(":")
    return field(1, kind) + field(2, identifier)


def subject(user: str) -> bytes:
    return field(1, reference(f"user:{user}"))


def relationship(resource: str, relation: str, user: str) -> bytes:
    return field(1, reference(resource)) + field(2, relation) + field(3, subject(user))


def check_request(resource: str, user: str, consistency: bytes = MINIMIZE_LATENCY) -> bytes:
    """Asks for the permission `view`."""
    return consistency + field(2, reference(resource)) + field(3, "view") + field(4, subject(user))


def check(client: Client, requests: Sequence[bytes], wanted: bytes = ALLOWED) -> None:
    answers = [fields(message).get(2) for response in client.call_together(requests) for message in response]
    expect("checks", answers, [wanted] * len(requests))


def write(client: Client, resource: str, user: str) -> None:
    """Makes the user a viewer."""
    response = client.call(field(1, field(1, TOUCH) + field(2, relationship(resource, "viewer", user))))
    expect("responses to a write", len(response), 1)


def pages(client: Client, request: bytes, limit_field: int, cursor_field: int) -> list[bytes]:
    """All results of a lookup, in pages. `cursor_field` is that of a result; in a request, the cursor follows the limit."""
    results: list[bytes] = []
    request += field(limit_field, PAGE)
    cursor = b""
    while True:
        page = client.call(request + cursor)
        results += page
        if len(page) < PAGE:
            return results
        cursor = field(limit_field + 1, fields(page[-1])[cursor_field])


def lookup_resources(client: Client, kind: str, user: str, in_pages: bool = False) -> list[str]:
    """The sorted ids of the objects that the user can view."""
    request = MINIMIZE_LATENCY + field(2, kind) + field(3, "view") + field(4, subject(user))
    results = pages(client, request, limit_field=6, cursor_field=5) if in_pages else client.call(request)
    return sorted(fields(result)[2].decode() for result in results)


def lookup_subjects(client: Client, resource: str, in_pages: bool = False) -> list[str]:
    """The sorted ids of the users who can view the resource."""
    request = MINIMIZE_LATENCY + field(2, reference(resource)) + field(3, "view") + field(4, "user")
    results = pages(client, request, limit_field=7, cursor_field=8) if in_pages else client.call(request)
    return sorted(fields(fields(result)[6])[1].decode() for result in results)
