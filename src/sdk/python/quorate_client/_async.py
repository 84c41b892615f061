"""The client for asyncio, which performs the steps of flows with `grpc.aio`."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

import grpc

from . import _reads, _writes
from ._base import BaseClient
from ._endpoints import Channel, Channels
from ._errors import QuorateError, from_rpc_error
from ._results import NoTruthValue
from ._steps import Emit, Flow, ItemFlow, Receive, Send, Sleep, Subscribe

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


class Pending(NoTruthValue, Coroutine[Any, Any, T]):
    """A coroutine, except that `if client.check(…):` raises instead of allowing."""

    _instead = "`await` is missing"

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, T]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()


class AsyncItems(NoTruthValue, AsyncIterator[T]):
    """The results of a lookup or a watch, which are fetched as they are read."""

    _instead = "iterate over it with `async for`"

    def __init__(self, items: AsyncGenerator[T, None]) -> None:
        self._items = items
        self._error: BaseException | None = None

    async def __anext__(self) -> T:
        # A generator that has raised, or was cancelled, would look like a list that has ended.
        if self._error:
            raise self._error
        try:
            return await anext(self._items)
        except StopAsyncIteration:
            raise
        except BaseException as error:
            self._error = error if isinstance(error, Exception) else QuorateError("the iteration was cancelled")
            raise

    async def aclose(self) -> None:
        """Ends the iteration, and closes the connection of a watch."""
        await self._items.aclose()


def _awaitable(
    flow: Callable[Concatenate[BaseClient, P], Flow[T]],
) -> "Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]":
    @wraps(flow)
    def call(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        coroutine: Any = self._run(flow(self, *args, **kwargs))
        # Python's warning about a missing `await` shows this name.
        coroutine.__qualname__ = f"AsyncClient.{flow.__name__}"
        return Pending(coroutine)

    return call


def _iterating(
    flow: Callable[Concatenate[BaseClient, P], ItemFlow[T]],
) -> "Callable[Concatenate[AsyncClient, P], AsyncItems[T]]":
    @wraps(flow)
    def call(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> AsyncItems[T]:
        return AsyncItems(self._iterate(flow(self, *args, **kwargs)))

    return call


class AsyncClient(BaseClient):
    """The calls of `Client`, for `await` and `async for`. It may be created outside an event loop, and used in several."""

    check = _awaitable(_reads.check)
    authorize = _awaitable(_reads.authorize)
    decide = _awaitable(_reads.decide)
    check_many = _awaitable(_reads.check_many)
    authorize_change = _awaitable(_reads.authorize_change)
    filter = _awaitable(_reads.filter_resources)
    lookup_resources = _iterating(_reads.lookup_resources)
    lookup_subjects = _iterating(_reads.lookup_subjects)
    relationships = _iterating(_reads.relationships)
    watch = _iterating(_reads.watch)
    grant = _awaitable(_writes.grant)
    revoke = _awaitable(_writes.revoke)
    set_attribute = _awaitable(_writes.set_attribute)
    write = _awaitable(_writes.write)
    delete_relationships = _awaitable(_writes.delete_relationships)
    delete_object = _awaitable(_writes.delete_object)
    suspend = _awaitable(_writes.suspend)
    resume = _awaitable(_writes.resume)
    write_schema = _awaitable(_writes.write_schema)
    call = _awaitable(_writes.call)

    def create_store(self, name: str, schema: str, *, timeout: float | None = None) -> "Coroutine[Any, Any, AsyncClient]":
        """Creates a store with a schema, and returns its client. If the schema is refused, the store exists, and is empty."""
        return Pending(self._run(_writes.create_store(self, name, schema, timeout=timeout)))

    async def close(self) -> None:
        """Closes the connections of this event loop, which a later call opens again."""
        for channel in list(self._channels.pop((os.getpid(), asyncio.get_running_loop()), {}).values()):
            await channel.grpc.close()

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run(self, flow: Flow[T]) -> T:
        try:
            step = next(flow)
            while True:
                try:
                    result = await self._perform(step)
                except QuorateError as error:
                    step = flow.throw(error)
                else:
                    step = flow.send(result)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]

    async def _iterate(self, flow: ItemFlow[T]) -> AsyncGenerator[T, None]:
        subscription = _Subscription()
        try:
            step = next(flow)
            while True:
                try:
                    if isinstance(step, Emit):
                        result = yield step.item
                    elif isinstance(step, Subscribe | Receive):
                        result = await subscription.perform(step)
                    else:
                        result = await self._perform(step)
                except QuorateError as error:
                    step = flow.throw(error)
                else:
                    step = flow.send(result)
        except StopIteration:
            return
        finally:
            await subscription.close()

    def _own_channels(self) -> Channels:
        owner = os.getpid(), asyncio.get_running_loop()
        if owner not in self._channels:
            # Django runs each async view of a WSGI server in a new loop, and tests often do.
            for pid, loop in list(self._channels):
                if pid == owner[0] and loop.is_closed():
                    self._channels.pop((pid, loop), None)
            self._channels[owner] = Channels()
        return self._channels[owner]

    async def _perform(self, step: Send | Sleep) -> Any:
        if isinstance(step, Sleep):
            return await asyncio.sleep(step.seconds)
        method, send = step.method, self._own_channels().to(step.endpoint, grpc.aio).callable(step.method)
        call = send(step.request, timeout=step.timeout, metadata=tuple(step.metadata))
        try:
            if method.streams_responses:
                return [response async for response in call], ()
            return await call, () if method.is_read else list(await call.initial_metadata())
        except grpc.RpcError as error:
            raise from_rpc_error(error, method.is_read, str(step.endpoint), step.request) from None


class _Subscription:
    _channel: Channel | None = None

    async def perform(self, step: Subscribe | Receive) -> Any:
        if isinstance(step, Subscribe):
            await self.close()
            self._channel, self._endpoint = Channel(step.endpoint, grpc.aio), step.endpoint
            self._stream = self._channel.callable(step.method)(step.request, metadata=tuple(step.metadata))
            return None
        try:
            received = await self._stream.read()
        except grpc.RpcError as error:
            raise from_rpc_error(error, True, str(self._endpoint)) from None
        return None if received is grpc.aio.EOF else received

    async def close(self) -> None:
        if self._channel:
            await self._channel.grpc.close()
