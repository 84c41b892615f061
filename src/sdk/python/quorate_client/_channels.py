"""The connections to endpoints."""

import time
from typing import Any, Literal

import grpc

from ._api import Method
from ._endpoints import Endpoint, Pems

type Connectivity = Literal["connecting", "ready", "failed"]

# By the numbers of `grpc.ChannelConnectivity`.
_CONNECTIVITY: tuple[Connectivity, ...] = "connecting", "connecting", "ready", "failed", "failed"
_POLL_SECONDS, _SWEEP_SECONDS = 0.001, 1
_OPTIONS: list[tuple[str, object]] = [
    # Unlike the default policy, this one connects again without waiting for a call.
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


class Channel:
    """A connection of `grpc` or `grpc.aio` to one endpoint, with the callables of its methods."""

    def __init__(self, endpoint: Endpoint, library: Any) -> None:
        # TLS verifies the authority, and proxies route by it.
        target, options = f"dns:///{endpoint.address}", [*_OPTIONS, ("grpc.default_authority", endpoint.host.authority)]
        if library is grpc:
            # Otherwise a stream needs a thread of gRPC, which stalls under gevent, and stops when the interpreter exits.
            options.append(("SingleThreadedUnaryStream", 1))
        if pems := endpoint.host.pems:
            self._grpc = library.secure_channel(target, grpc.ssl_channel_credentials(*pems), options)
        else:
            self._grpc = library.insecure_channel(target, options)
        self._callables: dict[str, Any] = {}
        self.is_closed, self.needed_until = False, 0.0

    def callable(self, method: Method) -> Any:
        if method.path not in self._callables:
            shape = "_".join("stream" if it else "unary" for it in (method.streams_requests, method.streams_responses))
            create = getattr(self._grpc, shape)
            self._callables[method.path] = create(method.path, method.request.SerializeToString, method.response.FromString)
        return self._callables[method.path]

    def connect(self) -> Connectivity:
        """Starts to connect, unless there is a connection. An unknown state counts as ready, so that a call finds out."""
        try:
            state: int = self._grpc.get_state(True).value[0] if hasattr(self._grpc, "get_state") else self._blocking_state()
        except (AttributeError, ValueError, grpc.aio.UsageError):
            return "ready"
        return _CONNECTIVITY[state]

    def _blocking_state(self) -> int:
        """The public `subscribe` would poll in a thread, which breaks forks. Interceptors wrap the channel once more."""
        core = self._grpc._channel
        while not hasattr(core, "check_connectivity_state"):
            core = core._channel
        state: int = core.check_connectivity_state(True)
        if _CONNECTIVITY[state] == "connecting":
            # Older versions of gRPC connect only while a thread waits in gRPC.
            core.watch_connectivity_state(state, time.time() + _POLL_SECONDS)
        return state

    def close(self) -> Any:
        """Cancels the channel's calls. With `grpc.aio`, await the result."""
        self.is_closed = True
        return self._grpc.close()


type _Key = tuple[Endpoint, Pems | None, int]


def _key_of(endpoint: Endpoint) -> _Key:
    return endpoint, endpoint.host.pems, endpoint.connection_number


def _is_current(key: _Key) -> bool:
    endpoint = key[0]
    return endpoint in endpoint.host.endpoints and key == _key_of(endpoint)


class Channels:
    """The channels of one process or one event loop, each opened when it is first needed."""

    def __init__(self, library: Any) -> None:
        self._library = library
        self._open: dict[_Key, Channel] = {}
        self._next_sweep_at = 0.0

    def to(self, endpoint: Endpoint, deadline: float = 0) -> Channel:
        key = _key_of(endpoint)
        channel = self._open.get(key) or self._open.setdefault(key, Channel(endpoint, self._library))
        channel.needed_until = max(channel.needed_until, deadline)
        return channel

    def pop_outdated(self) -> list[Channel]:
        """The channels with a former address, former certificates or a successor, once their calls have ended."""
        if time.monotonic() < self._next_sweep_at:
            return []
        self._next_sweep_at = time.monotonic() + _SWEEP_SECONDS
        outdated = [
            key
            for key, channel in self._open.copy().items()
            if not _is_current(key) and channel.needed_until < time.monotonic()
        ]
        return [channel for key in outdated if (channel := self._open.pop(key, None))]

    def pop_all(self) -> list[Channel]:
        return [channel for key in list(self._open) if (channel := self._open.pop(key, None))]
