"""Failover: the attempts of one call, which have one deadline and one idempotency key.

Attempts are hedged. With a timeout of 10 seconds and silent nodes, they start after 0, 2 and 6 seconds, and each may run until
the deadline. The first answer counts. So a frozen node leaves time for the others, and a slow query has the whole timeout.
A hedge also waits until the answer is late for its endpoint. Otherwise a short timeout would double the calls of a distant node.

A write that waits only if it revokes has a long timeout, but is usually quick. Its first hedge follows from its *usual timeout*,
which it would have without waiting. With 10 and 60 seconds, its attempts start after 0, 2, 12 and 32 seconds.

Waiting for several attempts takes a thread or a task, which adds a third to the CPU time of a check. So the first attempt of the
most frequent calls is *direct* if the timeout is long and the endpoint has been quick: it ends shortly before a hedge
would start, so that a call that needs 80% of its timeout succeeds with the second attempt.
"""

import math
import os
import random
import time
from collections.abc import Collection
from typing import Any

from ._api import HEALTH, Method
from ._endpoints import LOG, Endpoint, Endpoints
from ._errors import NotEnforced, QuorateError, Unavailable, unavailable
from ._steps import Attempt, Connect, Flow, Metadata, Wait

AWAIT_HEADER = "quorate-await"

_HEDGE_AFTER_SHARE = 0.2
# The least time for an attempt that cannot be hedged. An awaited write waits 10.5 seconds for a node that is down.
_MIN_SERIAL_SECONDS, _MIN_AWAITED_SERIAL_SECONDS = 1, 15
# Nodes may not remember the keys of these writes. A hedge would find the first attempt's work, and give another answer.
_HEDGED_LATE = ("CreateStore", "UndoRelationships")
_DIRECT_METHODS = ("CheckPermission", "WriteRelationships")
_MIN_DIRECT_TIMEOUT_SECONDS, _DIRECT_SHARE, _MAX_DIRECT_SHARE = 10, 0.18, 0.25
# How long an address may take to connect, while another that has failed lately has a connection. As in RFC 8305.
_NEXT_ADDRESS_SECONDS = 0.25
# An attempt with less time would only replace a telling error by a timeout.
_USELESS_SECONDS = 0.05
# gRPC ends each attempt at the deadline. If a fork has broken gRPC, the call ends this much later.
_GRACE_SECONDS = 1


class Backoff:
    """No pause until each endpoint was tried; then from 50 ms to a second."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._failures, self._endpoints = 0, endpoints

    def after(self, error: QuorateError) -> float | None:
        """The seconds until the next attempt. None if another attempt is of no use."""
        self._failures += 1
        rounds = self._failures - len(self._endpoints.all())
        if not isinstance(error, Unavailable | NotEnforced):
            return 0 if error.code in ("INTERNAL", "UNKNOWN") and rounds < 0 else None
        pause = 0 if rounds < 0 else min(0.05 * 2 ** min(rounds, 5), 1) * random.uniform(0.8, 1)
        return max(pause, error.retry_after)


def await_addresses(nodes: Endpoints, edges: Endpoints | None, timeout: float) -> Flow[None]:
    """Waits briefly for the first lookup of each name, and until `timeout` while there is no address at all."""
    start, hosts = time.monotonic(), nodes.hosts + edges.hosts if edges else nodes.hosts
    while True:
        for host in hosts:
            host.refresh()
        waited = time.monotonic() - start
        if any(host.endpoints for host in hosts):
            if waited >= timeout * _HEDGE_AFTER_SHARE or not any(host.is_new() for host in hosts):
                return
        elif waited >= timeout:
            raise nodes.unresolved()
        yield _poll_after(waited)


def connected(chosen: Endpoint, timeout: float, busy: Collection[Endpoint] = ()) -> Flow[Endpoint]:
    """`chosen`, unless only another address of its name has a connection. Waits for one until a hedge would be due.

    A call would wait for a silent address. And gRPC does not say that a write to a dead address was never sent.
    """
    if len(chosen.host.endpoints) == 1 or (yield Connect(chosen)) == "ready":
        return chosen
    start, others = time.monotonic(), [it for it in chosen.host.endpoints if it is not chosen]
    others.sort(key=lambda it: (it.is_standby(), random.random()))
    # A hedge's standby address is probably the slow node again.
    last_resorts = [it for it in others if it.is_avoided() or it in busy or busy and it.is_standby()]
    while True:
        states = {}
        for endpoint in chosen, *others:
            states[endpoint] = yield Connect(endpoint)
        alive = [it for it in states if states[it] != "failed"]
        candidates, waited = [it for it in alive if it not in last_resorts], time.monotonic() - start
        if not candidates or not busy and waited >= min(_NEXT_ADDRESS_SECONDS, timeout * _HEDGE_AFTER_SHARE):
            candidates += [it for it in alive if it in last_resorts]
        if ready := next((it for it in candidates if states[it] == "ready"), None):
            if chosen not in alive and not chosen.is_standby():
                chosen.record_failure("no connection")
                chosen.host.prefers_ipv6 = ready.is_ipv6
            return ready
        # A hedge cannot wait here: it would miss the end of a running attempt.
        if busy or not candidates or waited >= timeout * _HEDGE_AFTER_SHARE:
            return candidates[0] if candidates else chosen
        yield _poll_after(waited)


def _poll_after(waited: float) -> Wait:
    return Wait(min(0.001 + waited / 4, 0.05))


def call_hedged(
    nodes: Endpoints,
    method: Method,
    request: Any,
    metadata: Metadata,
    timeout: float,
    edges: Endpoints | None = None,
    usual_timeout: float | None = None,
    preferred: Endpoint | None = None,
) -> Flow[Attempt]:
    """For a read, or a write with an idempotency key: the first attempt that succeeds. `edges` are asked before the nodes.

    The first attempt goes to the node `preferred`, if that is healthy.
    """
    return _HedgedCall(nodes, edges, method, request, metadata, timeout, usual_timeout).run(preferred)


def probe(nodes: Endpoints, timeout: float) -> Flow[Endpoint]:
    """A node that responds."""
    return (yield from call_hedged(nodes, HEALTH, HEALTH.request(), (), timeout)).endpoint


def call_once(nodes: Endpoints, method: Method, request: Any, metadata: Metadata, timeout: float) -> Flow[Attempt]:
    """For a write without a key. gRPC does not say whether a failed call was sent, so this picks a node that responds."""
    deadline, backoff = time.monotonic() + timeout, Backoff(nodes)
    while True:
        node = yield from probe(nodes, deadline - time.monotonic())
        attempt = Attempt(node, method, request, metadata, deadline)
        try:
            yield attempt
            while (yield from _next_ended([attempt], math.inf)) is None:
                pass
        finally:
            attempt.cancel()
        if (error := attempt.error) is None:
            return attempt
        _record(attempt, error)
        pause = backoff.after(error)
        if pause is None or error.effect != "none" or time.monotonic() + pause + _USELESS_SECONDS >= deadline:
            raise error
        LOG.info("retrying %s after: %s", method.name, error)
        yield Wait(pause)


class _HedgedCall:
    def __init__(
        self,
        nodes: Endpoints,
        edges: Endpoints | None,
        method: Method,
        request: Any,
        metadata: Metadata,
        timeout: float,
        usual_timeout: float | None = None,
    ) -> None:
        self._nodes, self._edges, self._backoff = nodes, edges if edges and edges.hosts else None, Backoff(nodes)
        self._method, self._request, self._metadata = method, request, metadata
        self._deadline, self._timeout = time.monotonic() + timeout, timeout
        self._hedge_after = min(timeout, usual_timeout or timeout) * _HEDGE_AFTER_SHARE
        # A direct attempt of an awaited write could not end in time for the early hedge.
        self._may_be_direct = method.name in _DIRECT_METHODS and usual_timeout is None
        self._running: list[Attempt] = []
        self._failure: QuorateError | None = None
        # When the next attempt starts, and whether it replaces one that has failed.
        self._next_at, self._is_retry = math.inf, False

    def run(self, preferred: Endpoint | None) -> Flow[Attempt]:
        if not self._nodes.is_resolved() or self._edges and not self._edges.is_resolved():
            yield from await_addresses(self._nodes, self._edges, self._timeout)
        try:
            if (attempt := (yield from self._start(preferred))) and self._has_succeeded(attempt):
                return attempt
            while self._running or self._next_at < math.inf:
                if attempt := (yield from _next_ended(self._running, self._next_at)):
                    if self._has_succeeded(attempt):
                        return attempt
                elif time.monotonic() >= self._next_at:
                    self._prepare_next()
                    yield from self._start()
            raise self._failure or self._nodes.unresolved()
        finally:
            for attempt in self._running:
                attempt.cancel()

    def _start(self, preferred: Endpoint | None = None) -> Flow[Attempt | None]:
        """Returns the attempt if it was direct, and so has ended."""
        start, busy = time.monotonic(), [attempt.endpoint for attempt in self._running]
        edge = self._edges.healthy() if self._edges else None
        is_healthy = preferred is not None and preferred in preferred.host.healthy(busy)
        endpoint = edge or (preferred if is_healthy else self._nodes.best(busy))
        if endpoint is None:
            self._failure = self._nodes.unresolved()
            self._retry_after(self._backoff.after(self._failure) or 0)
            return None
        endpoint = yield from connected(endpoint, self._deadline - start, busy)
        is_awaited = not self._method.is_read and AWAIT_HEADER in dict(self._metadata)
        if is_awaited and any(it.endpoint is endpoint and it.connection_number == endpoint.connection_number for it in self._running):
            # Behind a balancer of connections, the old one may lead to a leader that is cut off. Other hedges share the new one.
            endpoint.connection_number += 1
        least = 0 if edge else _MIN_AWAITED_SERIAL_SECONDS if is_awaited else _MIN_SERIAL_SECONDS
        attempt = Attempt(endpoint, self._method, self._request, self._metadata, self._deadline)
        attempt.is_direct = (
            not (busy or self._is_retry)
            and self._may_be_direct
            and self._timeout >= max(_MIN_DIRECT_TIMEOUT_SECONDS, least / _MAX_DIRECT_SHARE)
            and endpoint.quick_pid == os.getpid()
        )
        seconds = self._timeout * _DIRECT_SHARE if attempt.is_direct else self._hedge_after
        late_after = endpoint.late_after(self._method.name)
        attempt.serial_seconds, attempt.is_hedge = max(start + seconds - attempt.started_at, late_after, least), bool(busy)
        self._running.append(attempt)
        patience = attempt.serial_seconds if self._method.name in _HEDGED_LATE else late_after
        hedge_at = max(start + self._hedge_after, attempt.started_at + patience)
        self._next_at, self._is_retry = hedge_at if hedge_at < self._deadline else math.inf, False
        ended: Attempt | None = yield attempt
        return ended

    def _prepare_next(self) -> None:
        if self._is_retry:
            LOG.info("retrying %s after: %s", self._method.name, self._failure)
            return
        slow, waited = self._running[-1].endpoint, time.monotonic() - self._running[-1].started_at
        LOG.info("retrying %s, since %s has not answered for %.3g s", self._method.name, slow, waited)
        slow.host.expire()
        self._edges, self._hedge_after = None, max(self._hedge_after * 2, self._timeout * _HEDGE_AFTER_SHARE - self._hedge_after)

    def _retry_after(self, pause: float) -> None:
        retry_at = time.monotonic() + pause
        is_useful = retry_at + min(_USELESS_SECONDS, self._hedge_after) < self._deadline
        self._next_at, self._is_retry = retry_at if is_useful else math.inf, True

    def _has_succeeded(self, attempt: Attempt) -> bool:
        """Takes in an attempt that has ended. Raises if its error is the call's answer."""
        overtaken, error = self._running[: self._running.index(attempt)], attempt.error
        self._running.remove(attempt)
        # For a probe, a refusal such as a proxy's is a response too.
        if self._method is HEALTH and not isinstance(error, Unavailable):
            error = None
        seconds = time.monotonic() - attempt.started_at
        if error is None:
            attempt.endpoint.record_success(seconds)
        else:
            _record(attempt, error)
            self._failure = _combined(self._failure, error)
            if (pause := self._pause_after(attempt, error)) is not None:
                self._retry_after(pause)
                return False
        attempt.endpoint.record_answer_time(self._method.name, seconds)
        for slow in overtaken:
            if slow.endpoint is not attempt.endpoint:
                slow.endpoint.record_failure(f"{attempt.endpoint} was asked later, and answered first")
        if error and self._failure:
            if self._running and not self._method.is_read and self._failure.effect == "none":
                self._failure.effect = "unknown"
            raise self._failure
        return True

    def _pause_after(self, attempt: Attempt, error: QuorateError) -> float | None:
        if attempt.endpoint.host in self._nodes.hosts:
            if error.code == "DEADLINE_EXCEEDED" or isinstance(error, NotEnforced):
                self._hedge_after *= 2
            return self._backoff.after(error)
        if error.code == "DEADLINE_EXCEEDED" or not _is_fault_of_endpoint(error):
            self._edges = None
        # An edge lacks other stores, and its own API key may allow less than the caller's.
        is_limit_of_edge = error.code == "UNIMPLEMENTED" or error.reason == "SCOPE_MISSING"
        return 0 if is_limit_of_edge or isinstance(error, Unavailable) or _is_fault_of_endpoint(error) else None


def _next_ended(running: list[Attempt], until: float) -> Flow[Attempt | None]:
    overdue_at = running[0].deadline + _GRACE_SECONDS if running else math.inf
    ended: Attempt | None = yield Wait(max(min(until, overdue_at) - time.monotonic(), 0))
    if ended is None and time.monotonic() >= overdue_at:
        ended = running[0]
        ended.cancel()
        ended.error = unavailable(f"{ended.endpoint}: no answer in time", "DEADLINE_EXCEEDED", ended.method.is_read)
    # An attempt of the flow's previous call may have ended just before it was cancelled.
    return ended if ended in running else None


def _record(attempt: Attempt, error: QuorateError) -> None:
    if _is_fault_of_endpoint(error):
        attempt.endpoint.record_failure(str(error))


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
