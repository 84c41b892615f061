"""Copy this file: a connection to Quorate that survives a crashed or frozen node. Needs `pip install authzed`."""

import time
import uuid
from collections.abc import Sequence
from typing import Any

import grpc

Metadata = Sequence[tuple[str, str | bytes]]

OPTIONS = [
    ("grpc.service_config", '{"loadBalancingConfig": [{"round_robin": {}}]}'),
    # Keepalive pings detect a frozen node, which keeps its connections open but never answers.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # After an outage, gRPC would wait up to two minutes before it connects again. The second option limits each attempt.
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.min_reconnect_backoff_ms", 5_000),
]
TRANSIENT = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.ABORTED, grpc.StatusCode.CANCELLED)
IDEMPOTENCY_KEY = "quorate-idempotency-key"


def connect(endpoints: str, key: str, store: str = "", ca: bytes | None = None) -> grpc.Channel:
    """A channel for any stub. `endpoints` is "NAME:PORT" with a DNS name of all nodes, or "IP:PORT,IP:PORT,...".

    `ca` is your CA's certificate, in PEM. Without it there is no TLS, and the nodes must be on this machine.
    """
    always = (("authorization", f"Bearer {key}"), *([("quorate-store", store)] if store else []))
    transport = grpc.local_channel_credentials() if ca is None else grpc.ssl_channel_credentials(ca)
    credentials = grpc.composite_channel_credentials(transport, grpc.metadata_call_credentials(lambda _, add: add(always, None)))
    return grpc.secure_channel(f"ipv4:{endpoints}" if "," in endpoints else f"dns:///{endpoints}", credentials, OPTIONS)


def call(method: Any, request: Any, metadata: Metadata = (), timeout: float = 2, retry_for: float = 20) -> Any:
    """Calls a stub's method, and retries at the next node. Each attempt has `timeout` seconds. A stream is returned as a list.

    All attempts have the same idempotency key. Writes that are unsafe to retry refuse the key: call those on the stub itself.
    """
    # Checks and lookups need no key.
    if IDEMPOTENCY_KEY not in dict(metadata) and not type(request).__name__.startswith(("Check", "Lookup")):
        metadata = [*metadata, (IDEMPOTENCY_KEY, str(uuid.uuid4()))]
    end, pause = time.monotonic() + retry_for, 0.05
    while True:
        try:
            response = method(request, metadata=metadata, timeout=timeout)
            return list(response) if isinstance(method, grpc.UnaryStreamMultiCallable) else response
        except grpc.RpcError as error:
            if error.code() not in TRANSIENT or time.monotonic() > end:
                raise
        time.sleep(pause)
        pause = min(2 * pause, 1)


def revoke(method: Any, request: Any, metadata: Metadata = ()) -> Any:
    """Like `call`, for a write that removes access: returns only when every node and edge enforces the write."""
    return call(method, request, [*metadata, ("quorate-await", "required")], timeout=20, retry_for=60)
