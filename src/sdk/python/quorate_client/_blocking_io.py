"""Performs the steps of one flow with `grpc`."""

import os
import queue
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from typing import Any

import grpc

from . import _threads
from ._channels import Channel, Channels
from ._errors import from_rpc_error, unavailable
from ._steps import Attempt, Connect, Receive, Step, Subscribe, Wait


class ProcessChannels:
    """The channels of a client. A forked child leaves its parent's channels alone."""

    def __init__(self) -> None:
        self._by_pid: dict[int, Channels] = {}

    def __reduce__(self) -> tuple[type, tuple[()]]:
        """A pickled client connects again."""
        return type(self), ()

    def own(self) -> Channels:
        return self._by_pid.get(os.getpid()) or self._by_pid.setdefault(os.getpid(), Channels(grpc))

    def close(self) -> None:
        for channel in self._by_pid.pop(os.getpid(), Channels(grpc)).pop_all():
            channel.close()


class BlockingIo:
    def __init__(self, channels: ProcessChannels) -> None:
        self._channels, self._ended = channels, _threads.new_inbox()
        self.stream = Stream()
        self.is_stopped = False

    def perform(self, step: Step) -> Any:
        if isinstance(step, Attempt):
            if step.is_direct:
                return _run(step, _channel_for(step, self._channels.own()), is_serial=True)
            return start(step, self._channels.own(), self._ended.put)
        if isinstance(step, Connect):
            return self._channels.own().to(step.endpoint).connect()
        if not isinstance(step, Wait):
            return self.stream.perform(step)
        try:
            ended = self._ended.get(timeout=step.seconds)
        except queue.Empty:
            return None
        if isinstance(ended, BaseException):
            raise ended
        return ended

    def stop(self) -> None:
        """Ends the flow, from any thread."""
        self.is_stopped = True
        self._ended.put(None)
        self.stream.stop()


def start(attempt: Attempt, channels: Channels, report: Callable[[Attempt | Exception], None]) -> None:
    """Reports the attempt when it has ended, or an exception that is no failure of the call, such as a TypeError."""
    channel = _channel_for(attempt, channels)

    def run(is_serial: bool = False) -> None:
        try:
            _run(attempt, channel, is_serial)
        except Exception as error:  # noqa: BLE001 (the caller's thread raises it)
            return report(error)
        return None if attempt.is_cancelled else report(attempt)

    if not (_threads.can_overlap_calls() and _threads.spawn(run)):
        run(is_serial=True)


def _channel_for(attempt: Attempt, channels: Channels) -> Channel:
    for outdated in channels.pop_outdated():
        outdated.close()
    return channels.to(attempt.endpoint, attempt.deadline)


def _run(attempt: Attempt, channel: Channel, is_serial: bool) -> Attempt:
    try:
        _send(attempt, channel, is_serial)
    except grpc.RpcError as error:
        attempt.fail(error)
    except Exception:
        if not channel.is_closed and not attempt.is_cancelled:
            raise
        attempt.fail_as_closed()
    return attempt


def _send(attempt: Attempt, channel: Channel, is_serial: bool) -> None:
    method, send = attempt.method, channel.callable(attempt.method)
    request = iter(attempt.request) if method.streams_requests else attempt.request
    arguments = request, attempt.timeout(is_serial), attempt.metadata
    if method.streams_responses:
        responses = send(*arguments)
        # OpenTelemetry's instrumentation turns a stream into a plain generator.
        attempt.on_cancel(getattr(responses, "cancel", None))
        attempt.response = list(responses)
    elif method.is_read and (is_serial or not attempt.is_hedge and not _threads.is_green()):
        # Only a future can be cancelled, but it doubles the cost of a check. A read that runs on does no harm.
        attempt.response = send(*arguments)
    elif is_serial:
        attempt.response, call = send.with_call(*arguments)
        attempt.headers = call.initial_metadata()
    else:
        call = send.future(*arguments)
        attempt.on_cancel(call.cancel)
        attempt.response, attempt.headers = call.result(), call.initial_metadata()


class Stream:
    """The endless stream of a watch. Only `stop` may be called from another thread."""

    _channel: Channel | None = None
    _responses: Any = ()
    _gevent_pool: Any = None
    _is_stopped = _is_reading = False

    def perform(self, step: Subscribe | Receive) -> Any:
        if isinstance(step, Subscribe):
            self.close()
            self._endpoint, self._pid = step.endpoint, os.getpid()
            self._channel = Channel(step.endpoint, grpc)
            # A watch waits without end, so it must not block the other greenlets.
            self._gevent_pool = import_module("gevent.threadpool").ThreadPool(1) if _threads.grpc_blocks_gevent() else None
        if self._is_stopped or self._pid != os.getpid():
            raise unavailable("the connection of the watch is closed, or belongs to the parent process", "CANCELLED")
        self._is_reading = True
        result = self._gevent_pool.apply(self._read, (step,)) if self._gevent_pool is not None else self._read(step)
        self._is_reading = False
        if isinstance(result, Exception):
            raise result
        return result

    def _read(self, step: Subscribe | Receive) -> Any:
        """Returns its exception, which gevent's pool would print."""
        try:
            if isinstance(step, Subscribe) and self._channel:
                self._responses = self._channel.callable(step.method)(step.request, metadata=step.metadata)
                return getattr(self._responses, "initial_metadata", tuple)()
            return next(self._responses, None)
        except grpc.RpcError as error:
            return from_rpc_error(error, True, str(self._endpoint))
        except ValueError as error:
            return None if self._is_stopped else error

    def stop(self) -> None:
        self._is_stopped = True
        if (channel := self._channel) and self._pid == os.getpid():
            channel.close()

    def close(self) -> None:
        channel, self._channel = self._channel, None
        if not channel or self._pid != os.getpid() or sys.is_finalizing():
            return
        channel.close()
        if not self._is_reading:
            # gRPC frees a call only after its status was read.
            with suppress(grpc.RpcError, ValueError):
                list(self._responses)
            if self._gevent_pool is not None:
                self._gevent_pool.kill()
