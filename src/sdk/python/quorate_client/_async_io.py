"""Performs the steps of one flow with `grpc.aio`.

`grpc.aio` has one polling thread for the whole process, which a fork loses. So if a parent has used `grpc.aio`, its child uses
`grpc` in threads instead.
"""

import asyncio
import os
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Any

import grpc

from . import _blocking_io, _threads
from ._channels import Channel, Channels
from ._errors import from_rpc_error
from ._steps import Attempt, Connect, Receive, Step, Subscribe, Wait

_first_pid: int | None = None


def _is_aio_usable() -> bool:
    global _first_pid
    _first_pid = _first_pid or os.getpid()
    return _first_pid == os.getpid()


class LoopChannels:
    """The channels of a client, for each event loop. Django runs each async view of a WSGI server in a new loop."""

    def __init__(self) -> None:
        self._by_loop: dict[asyncio.AbstractEventLoop, tuple[Channels, AsyncGenerator[None]]] = {}
        self.after_fork = _blocking_io.ProcessChannels()

    def __reduce__(self) -> tuple[type, tuple[()]]:
        """A pickled client connects again."""
        return type(self), ()

    async def own(self) -> Channels:
        loop = asyncio.get_running_loop()
        if loop not in self._by_loop:
            for other in list(self._by_loop):
                if other.is_closed():
                    self._by_loop.pop(other, None)
            channels = Channels(grpc.aio)
            self._by_loop[loop] = channels, (closer := _close_with_loop(channels))
            await anext(closer)
        return self._by_loop[loop][0]

    async def close(self) -> None:
        self.after_fork.close()
        if own := self._by_loop.pop(asyncio.get_running_loop(), None):
            await own[1].aclose()


async def _close_with_loop(channels: Channels) -> AsyncGenerator[None]:
    """A loop has no hook for its end, but it closes the generators that have started in it."""
    try:
        yield
    finally:
        for channel in channels.pop_all():
            await channel.close()


class AsyncIo:
    _waiter: asyncio.Future[Any] | None = None
    _stream: _Stream | _ThreadedStream | None = None
    _closing: object = None
    is_stopped = False

    def __init__(self, channels: LoopChannels) -> None:
        self._channels = channels
        self._ended: deque[Attempt | Exception] = deque()

    async def perform(self, step: Step) -> Any:
        self._loop, self._pid = asyncio.get_running_loop(), os.getpid()
        if isinstance(step, Wait):
            return await self._wait(step.seconds)
        if isinstance(step, Connect):
            channels = await self._channels.own() if _is_aio_usable() else self._channels.after_fork.own()
            return channels.to(step.endpoint).connect()
        if not isinstance(step, Attempt):
            self._stream = self._stream or (_Stream() if _is_aio_usable() else _ThreadedStream())
            return await self._stream.perform(step)
        if not _is_aio_usable():
            return _blocking_io.start(step, self._channels.after_fork.own(), lambda it: _call_in(self._loop, self._report, it))
        channels = await self._channels.own()
        for outdated in channels.pop_outdated():
            await outdated.close()
        channel = channels.to(step.endpoint, step.deadline)
        if step.is_direct and (task := asyncio.current_task()):
            return await _send(step, channel, task)
        return step.on_cancel(self._loop.create_task(self._send_and_report(step, channel)).cancel)

    def stop(self) -> None:
        """Ends the flow, from any thread."""
        self.is_stopped = True
        if (self._waiter or self._stream) and self._pid == os.getpid():
            _call_in(self._loop, self._interrupt)

    async def close(self) -> None:
        if self._stream:
            await self._stream.close()

    def _interrupt(self) -> None:
        self._wake()
        self._closing = self._loop.create_task(self.close())

    async def _wait(self, seconds: float) -> Attempt | None:
        if not self._ended:
            self._waiter, timer = self._loop.create_future(), self._loop.call_later(seconds, self._wake)
            try:
                await self._waiter
            finally:
                timer.cancel()
        ended = self._ended.popleft() if self._ended else None
        if isinstance(ended, Exception):
            raise ended
        return ended

    def _wake(self) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def _report(self, ended: Attempt | Exception) -> None:
        self._ended.append(ended)
        self._wake()

    async def _send_and_report(self, attempt: Attempt, channel: Channel) -> None:
        try:
            await _send(attempt, channel)
        except Exception as error:  # noqa: BLE001 (the caller's task raises it)
            return self._report(error)
        return None if attempt.is_cancelled else self._report(attempt)


async def _send(attempt: Attempt, channel: Channel, caller: Any = None) -> Attempt:
    """`caller` is the application's task, if the attempt runs in that task."""
    method, timeout = attempt.method, attempt.timeout(is_serial=caller is not None)
    try:
        call = channel.callable(method)(attempt.request, timeout=timeout, metadata=tuple(attempt.metadata))
        attempt.response = [response async for response in call] if method.streams_responses else await call
        attempt.headers = () if method.is_read else list(await call.initial_metadata())
    except grpc.RpcError as error:
        attempt.fail(error)
    except asyncio.CancelledError, grpc.aio.UsageError:
        if caller and (not channel.is_closed or caller.cancelling()):
            raise
        attempt.fail_as_closed()
    return attempt


def _call_in(loop: asyncio.AbstractEventLoop, *callback: Any) -> None:
    with suppress(RuntimeError):  # The loop is closed, so nobody waits.
        loop.call_soon_threadsafe(*callback)


class _Stream:
    """The endless stream of a watch."""

    _channel: Channel | None = None
    _call: Any = None

    async def perform(self, step: Subscribe | Receive) -> Any:
        if isinstance(step, Subscribe):
            await self.close()
            self._channel, self._endpoint = Channel(step.endpoint, grpc.aio), step.endpoint
            self._call = self._channel.callable(step.method)(step.request, metadata=tuple(step.metadata))
        # In a task of its own, since gRPC reports a closed channel as if the reader had been cancelled.
        reading = asyncio.ensure_future(self._read(self._call, step))
        await asyncio.wait([reading])
        result = None if reading.cancelled() else reading.result()
        if isinstance(result, Exception):
            raise result
        return result

    async def _read(self, call: Any, step: Subscribe | Receive) -> Any:
        try:
            received = await (call.initial_metadata() if isinstance(step, Subscribe) else call.read())
        except grpc.RpcError as error:
            return from_rpc_error(error, True, str(self._endpoint))
        return None if received is grpc.aio.EOF else received

    async def close(self) -> None:
        channel, call, self._channel, self._call = self._channel, self._call, None, None
        if call:
            call.cancel()
        if channel:
            await channel.close()


class _ThreadedStream:
    def __init__(self) -> None:
        self._stream = _blocking_io.Stream()

    async def perform(self, step: Subscribe | Receive) -> Any:
        loop, results = asyncio.get_running_loop(), asyncio.Queue[Any]()

        def read() -> None:
            try:
                result = self._stream.perform(step)
            except Exception as error:  # noqa: BLE001 (the caller's task raises it)
                result = error
            _call_in(loop, results.put_nowait, result)

        if not _threads.spawn(read):
            raise RuntimeError("a watch needs a thread after a fork, and none can be started")
        if isinstance(result := await results.get(), Exception):
            raise result
        return result

    async def close(self) -> None:
        self._stream.stop()
        self._stream.close()
