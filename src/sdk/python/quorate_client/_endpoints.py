"""The addresses of nodes and edges: which one gets the next attempt, and how to connect to it."""

import ipaddress
import itertools
import math
import os
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias
from urllib.parse import urlsplit

import grpc

from ._api import Method
from ._errors import InvalidRequest

File: TypeAlias = str | os.PathLike[str]
Pems: TypeAlias = tuple[bytes | None, ...]

AVOID_SECONDS = 10
_CHANNEL_OPTIONS = [
    # One name may have the addresses of several nodes.
    ("grpc.service_config", '{"loadBalancingConfig": [{"round_robin": {}}]}'),
    # Otherwise channels share connections: a watch with checks, and a forked child with its parent.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
    # Keepalive pings detect a frozen node, which keeps its connections open but never answers.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # After an outage, gRPC would wait up to two minutes before it connects again. The last option limits each attempt.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.min_reconnect_backoff_ms", 5_000),
]


@dataclass(frozen=True)
class TlsFiles:
    ca: File | None
    certificate_key: File | None
    certificate: File | None

    def read(self) -> Pems:
        if bool(self.certificate) != bool(self.certificate_key):
            raise InvalidRequest("a client certificate needs both `certificate` and `certificate_key`")
        try:
            return tuple(Path(file).read_bytes() if file else None for file in (self.ca, self.certificate_key, self.certificate))
        except OSError as error:
            raise InvalidRequest(f"TLS cannot be used: {error}") from error


class Endpoint:
    def __init__(self, name: str, files: TlsFiles, has_key: bool) -> None:
        scheme, _, self.address = name.removesuffix("/").rpartition("://")
        host = _host(self.address)
        if not host or scheme not in ("", "http", "https"):
            raise InvalidRequest(f"{name!r} is not an endpoint: write HOST:PORT, https://HOST:PORT or http://HOST:PORT")
        uses_tls = scheme == "https" or not scheme and bool(files.ca or files.certificate or files.certificate_key)
        if has_key and not scheme and not uses_tls and not _is_loopback(host):
            raise InvalidRequest(
                f"{name} is another machine, and without TLS others on the network could read the key: use https://{name}, "
                f"or http://{name} to send the key anyway"
            )
        self._files = files
        self.pems = files.read() if uses_tls else None
        self.failed_at = -math.inf

    def __str__(self) -> str:
        return f"{self.address} ({'with' if self.pems else 'without'} TLS)"

    def connect(self, library: Any) -> Any:
        """A new channel of `grpc` or `grpc.aio`."""
        if self.pems is None:
            return library.insecure_channel(f"dns:///{self.address}", _CHANNEL_OPTIONS)
        return library.secure_channel(f"dns:///{self.address}", grpc.ssl_channel_credentials(*self.pems), _CHANNEL_OPTIONS)

    def record_failure(self) -> None:
        """The cause may be a rotation of certificates, so this reads the files again."""
        self.failed_at = time.monotonic()
        if self.pems:
            try:
                self.pems = self._files.read()
            except InvalidRequest:
                pass  # In the middle of a rotation, the former files are the best there are.


def _host(address: str) -> str | None:
    try:
        parts = urlsplit(f"//{address}")
        return parts.hostname if parts.port and parts.netloc == address and "@" not in address else None
    except ValueError:
        return None


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class Endpoints:
    """Round robin over the endpoints that have not failed lately."""

    def __init__(self, names: str | Iterable[str], files: TlsFiles, has_key: bool) -> None:
        listed = names.split(",") if isinstance(names, str) else names
        self.all = [Endpoint(name.strip(), files, has_key) for name in listed if name.strip()]
        self._turns = itertools.count()

    def healthy(self) -> Endpoint | None:
        avoid_after = time.monotonic() - AVOID_SECONDS
        healthy = [endpoint for endpoint in self.all if endpoint.failed_at < avoid_after]
        return healthy[next(self._turns) % len(healthy)] if healthy else None

    def best(self) -> Endpoint:
        return self.healthy() or min(self.all, key=lambda endpoint: endpoint.failed_at)


class Channel:
    """A connection to one endpoint, with the callables of its methods."""

    def __init__(self, endpoint: Endpoint, library: Any) -> None:
        self.pems, self.grpc = endpoint.pems, endpoint.connect(library)
        self._callables: dict[str, Any] = {}

    def callable(self, method: Method) -> Any:
        if method.path not in self._callables:
            shape = "_".join("stream" if it else "unary" for it in (method.streams_requests, method.streams_responses))
            create = getattr(self.grpc, shape)
            self._callables[method.path] = create(method.path, method.request.SerializeToString, method.response.FromString)
        return self._callables[method.path]


class Channels(dict[Endpoint, Channel]):
    """The channels of one process or one event loop, each opened when it is first needed."""

    def to(self, endpoint: Endpoint, library: Any) -> Channel:
        channel = self.get(endpoint)
        if channel is None or channel.pems != endpoint.pems:
            channel = self[endpoint] = Channel(endpoint, library)
        return channel
