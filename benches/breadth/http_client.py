"""An HTTP/1.1 client that sends a request and reads its response in separate steps, so that one thread keeps several connections
busy."""

import http.client
import json
import ssl
from collections.abc import Mapping
from typing import Any, Self

from harness import KEY
from harness.network import connect


class HttpClient:
    """Calls one path. A header whose value is empty is not sent. With `reconnects`, each request has a connection of its own."""

    def __init__(
        self,
        port: int,
        path: str,
        method: str = "POST",
        headers: Mapping[str, str] = {},
        tls: ssl.SSLContext | None = None,
        reconnects: bool = False,
    ) -> None:
        self.port, self.path, self.method, self.tls, self.reconnects = port, path, method, tls, reconnects
        self.headers = {"host": "localhost", "user-agent": "benches", "authorization": f"Bearer {KEY}", **headers}
        self.socket = connect(port, tls)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self, body: object = None, headers: Mapping[str, str] = {}) -> None:
        """Sends the head and the JSON in one packet, which `http.client` would not."""
        if self.reconnects:
            self.socket.close()
            self.socket = connect(self.port, self.tls)
        content = "" if body is None else json.dumps(body)
        described = {"content-type": "application/json", "content-length": str(len(content))} if content else {}
        lines = "".join(f"{name}: {value}\r\n" for name, value in {**self.headers, **described, **headers}.items() if value)
        self.socket.sendall(f"{self.method} {self.path} HTTP/1.1\r\n{lines}\r\n{content}".encode())

    def receive(self) -> bytes:
        with http.client.HTTPResponse(self.socket) as response:
            response.begin()
            content = response.read()
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise RuntimeError(f"{self.method} {self.path}: {response.status} {content[:400]!r}")
        return content

    def call(self, body: object = None) -> Any:
        self.send(body)
        return json.loads(self.receive())
