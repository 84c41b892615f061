"""The client for asyncio."""

import asyncio
import inspect
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator
from contextlib import suppress
from functools import wraps
from typing import Any, Concatenate, Self

from . import _reads, _writes
from ._async_io import AsyncIo, LoopChannels
from ._base import BaseClient
from ._errors import QuorateError
from ._results import NoTruthValue
from ._steps import Emit, Flow, ItemFlow
from ._watches import Watch


class Pending[T](NoTruthValue, Coroutine[Any, Any, T]):
    """A coroutine, except that `if client.check(…):` raises instead of allowing."""

    _instead = "`await` is missing"

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine

    def __bool__(self) -> bool:  # type: ignore[override]
        """The `repr` of a task tests its coroutine, and `asyncio.run` may ask for that `repr`."""
        return sys._getframe(1).f_globals.get("__name__") == "asyncio.base_tasks" or super().__bool__()

    def __getattr__(self, name: str) -> Any:
        """AnyIO and debuggers read the state of a task's coroutine."""
        if not name.startswith("cr_"):
            raise AttributeError(f"a coroutine has no attribute {name!r}: {self._instead}")
        return getattr(self._coroutine, name)

    def __await__(self) -> Generator[Any, None, T]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()


class AsyncItems[T](NoTruthValue, AsyncIterator[T]):
    """The results of a lookup or a watch, which are fetched as they are read."""

    _instead = "iterate over it with `async for`"

    def __init__(self, items: AsyncGenerator[T]) -> None:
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
        """Ends the iteration, and closes the connection of a watch. A watch may be closed from any task or thread."""
        await self._items.aclose()


class _WatchItems[T](AsyncItems[T]):
    def __init__(self, items: AsyncGenerator[T], watch: Watch) -> None:
        super().__init__(items)
        self._watch = watch
        self._loop: asyncio.AbstractEventLoop | None = None

    async def __anext__(self) -> T:
        self._loop = asyncio.get_running_loop()
        try:
            with self._watch.reading():
                return await super().__anext__()
        except RuntimeError:
            # Another task is closing the generator.
            if self._watch.has_ended:
                raise StopAsyncIteration from None
            raise

    async def aclose(self) -> None:
        if self._watch.is_reading or self._loop not in (None, asyncio.get_running_loop()):
            return self._watch.end()
        # An interruption would leave a task behind, in a loop that may be about to end.
        self._watch.has_ended = True
        with suppress(RuntimeError):  # Another task is closing the generator.
            await super().aclose()


def _awaitable[**P, T](
    flow: Callable[Concatenate[BaseClient, P], Flow[T]],
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    @wraps(flow)
    def call(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        coroutine: Any = self._run(flow(self, *args, **kwargs))
        # Python's warning about a missing `await` shows this name.
        coroutine.__qualname__ = f"AsyncClient.{flow.__name__}"
        return Pending(coroutine)

    # `unittest.mock` would unwrap the method, and find a generator function.
    vars(call)["__signature__"] = inspect.signature(vars(call).pop("__wrapped__"))
    # Frameworks and mocks await only a coroutine function's result. An `async def` could not return a `Pending`.
    return inspect.markcoroutinefunction(call)


def _iterating[**P, T](
    flow: Callable[Concatenate[BaseClient, P], ItemFlow[T]],
) -> Callable[Concatenate[AsyncClient, P], AsyncItems[T]]:
    @wraps(flow)
    def call(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> AsyncItems[T]:
        self._watches.record_use()
        io = AsyncIo(self._channels)
        items = _iterate(flow(self, *args, **kwargs), io)
        if flow.__name__ != "watch":
            return AsyncItems(items)
        self._watches.add(watch := Watch(io.stop))
        return _WatchItems(items, watch)

    return call


class AsyncClient(BaseClient):
    """The calls of `Client`, for `await` and `async for`. It may be created outside an event loop, and used in several."""

    _channels_class = LoopChannels

    check = _awaitable(_reads.check)
    authorize = _awaitable(_reads.authorize)
    decide = _awaitable(_reads.decide)
    explain = _awaitable(_reads.explain)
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
    set_relation = _awaitable(_writes.set_relation)
    delete_object = _awaitable(_writes.delete_object)
    suspend = _awaitable(_writes.suspend)
    resume = _awaitable(_writes.resume)
    write_schema = _awaitable(_writes.write_schema)
    call = _awaitable(_writes.call)

    @inspect.markcoroutinefunction
    def create_store(
        self, name: str, schema: str, *, idempotency_key: str | None = None, timeout: float | None = None
    ) -> Coroutine[Any, Any, AsyncClient]:
        """Creates a store with a schema, and returns its client. If the schema is refused, the store exists, and is empty."""
        return Pending(self._run(_writes.create_store(self, name, schema, idempotency_key=idempotency_key, timeout=timeout)))

    async def close(self) -> None:
        """Ends this client's watches. The original client ends all, and closes this loop's connections until the next call."""
        self._watches.end()
        if self._is_original:
            await self._channels.close()

    async def __aenter__(self) -> Self:
        self._watches.enter_block()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Like `close`. But if the original client was used before the block, only watches from the block and its tasks end."""
        with self._watches.leaving_block():
            await self.close()

    async def _run[T](self, flow: Flow[T]) -> T:
        self._watches.record_use()
        io = AsyncIo(self._channels)
        try:
            step = next(flow)
            while True:
                step = flow.send(await io.perform(step))
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        finally:
            flow.close()


async def _iterate[T](flow: ItemFlow[T], io: AsyncIo) -> AsyncGenerator[T]:
    try:
        step = next(flow)
        while not io.is_stopped:
            try:
                result = (yield step.item) if isinstance(step, Emit) else await io.perform(step)
            except QuorateError as error:
                step = step if io.is_stopped else flow.throw(error)
            else:
                step = step if io.is_stopped else flow.send(result)
    except StopIteration:
        return
    finally:
        flow.close()
        await io.close()
