"""Failover: the attempts of one call, which have one deadline and one idempotency key."""

import math
import random
import time
from typing import Any

from ._api import HEALTH, Method
from ._endpoints import Endpoint, Endpoints
from ._errors import NotEnforced, QuorateError, Unavailable
from ._steps import Flow, Metadata, Send, Sleep

# The first attempt gets this share of the deadline, so that a frozen node leaves time for the others.
_FIRST_ATTEMPT_SHARE = 0.2
_MIN_ATTEMPT_SECONDS = 1
# An awaited write waits 10.5 seconds for a node that is down.
_MIN_AWAITED_ATTEMPT_SECONDS = 15
# An attempt with less time would only replace a telling error by a timeout.
_USELESS_SECONDS = 0.05


class Backoff:
    """No pause until each endpoint was tried; then from 50 ms to a second."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._failures, self._endpoints = 0, len(endpoints.all)

    def after(self, error: QuorateError) -> float | None:
        """The seconds until the next attempt. None if another attempt is of no use."""
        self._failures += 1
        rounds = self._failures - self._endpoints
        if not isinstance(error, Unavailable | NotEnforced):
            return 0 if error.code in ("INTERNAL", "UNKNOWN") and rounds < 0 else None
        pause = 0 if rounds < 0 else min(0.05 * 2 ** min(rounds, 5), 1) * random.uniform(0.8, 1)
        return max(pause, error.retry_after)


def call_nodes(
    nodes: Endpoints, method: Method, request: Any, metadata: Metadata, timeout: float, waits: bool = False
) -> Flow[tuple[Any, Metadata]]:
    """The response and the headers of the first attempt that succeeds."""
    deadline = time.monotonic() + timeout
    seconds = max(timeout * _FIRST_ATTEMPT_SHARE, _MIN_AWAITED_ATTEMPT_SECONDS if waits else _MIN_ATTEMPT_SECONDS)
    is_repeatable = method.is_read or method.takes_idempotency_key
    backoff, failure = Backoff(nodes), None
    while True:
        node = nodes.best()
        try:
            if not is_repeatable:
                yield from _probe(node, min(seconds, timeout * _FIRST_ATTEMPT_SHARE, deadline - time.monotonic()))
            limit = min(seconds if is_repeatable else math.inf, deadline - time.monotonic())
            reply: tuple[Any, Metadata] = yield Send(node, method, request, metadata, limit)
        except QuorateError as error:
            failure, pause = _combined(failure, error), backoff.after(error)
            if _is_fault_of_endpoint(error):
                node.record_failure()
            may_repeat = is_repeatable or error.effect == "none"
            if pause is None or not may_repeat or time.monotonic() + pause + _USELESS_SECONDS >= deadline:
                raise failure from None
            if error.code == "DEADLINE_EXCEEDED" or isinstance(error, NotEnforced):
                seconds *= 2
        else:
            node.failed_at = -math.inf
            return reply
        if pause:
            yield Sleep(pause)


def call_edges_first(
    edges: Endpoints, nodes: Endpoints, method: Method, request: Any, metadata: Metadata, timeout: float
) -> Flow[tuple[Any, Metadata]]:
    """Makes one attempt at an edge that has not failed lately. The nodes get the remaining time."""
    start = time.monotonic()
    if edge := edges.healthy():
        try:
            reply: tuple[Any, Metadata] = yield Send(edge, method, request, metadata, timeout * _FIRST_ATTEMPT_SHARE)
        except QuorateError as error:
            if _is_fault_of_endpoint(error):
                edge.record_failure()
            elif error.code != "UNIMPLEMENTED" and not isinstance(error, Unavailable):
                raise
        else:
            return reply
    return (yield from call_nodes(nodes, method, request, metadata, timeout - (time.monotonic() - start)))


def _probe(node: Endpoint, seconds: float) -> Flow[None]:
    """gRPC does not say whether a failed call was sent. So a write that cannot be repeated goes only to a node that responds."""
    try:
        yield Send(node, HEALTH, HEALTH.request(), (), seconds)
    except Unavailable:
        raise
    except QuorateError:
        pass  # A refusal, such as a proxy's, is a response too.


def _is_fault_of_endpoint(error: QuorateError) -> bool:
    """A store that is moving, or a silent source, is the same at every node."""
    is_of_store = "store_state" in error.details or "source" in error.details
    return error.code in ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL", "UNKNOWN") and not is_of_store


def _combined(earlier: QuorateError | None, latest: QuorateError) -> QuorateError:
    """What an earlier attempt has changed, or may have changed, stays changed whatever happens to a later one."""
    if isinstance(earlier, NotEnforced) and not isinstance(latest, NotEnforced):
        return earlier
    if earlier and latest.effect == "none":
        latest.effect = earlier.effect
    return latest
