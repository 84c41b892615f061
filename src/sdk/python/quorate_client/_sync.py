"""The blocking client."""

from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import wraps
from typing import Concatenate, Self

from . import _reads, _writes
from ._base import BaseClient
from ._blocking_io import BlockingIo, ProcessChannels
from ._errors import QuorateError
from ._results import NoTruthValue
from ._steps import Emit, Flow, ItemFlow
from ._watches import Watch


class Items[T](NoTruthValue, Iterator[T]):
    """The results of a lookup or a watch, which are fetched as they are read."""

    _instead = "iterate over it, or make a list of it"

    def __init__(self, items: Generator[T]) -> None:
        self._items = items
        self._error: BaseException | None = None

    def __next__(self) -> T:
        # A generator that has raised would look like a list that has ended.
        if self._error:
            raise self._error
        try:
            return next(self._items)
        except StopIteration:
            raise
        except BaseException as error:
            self._error = error if isinstance(error, Exception) else QuorateError("the iteration was interrupted")
            raise

    def close(self) -> None:
        """Ends the iteration, and closes the connection of a watch. A watch may be closed from any thread."""
        self._items.close()


class _WatchItems[T](Items[T]):
    def __init__(self, items: Generator[T], watch: Watch) -> None:
        super().__init__(items)
        self._watch = watch

    def __next__(self) -> T:
        try:
            with self._watch.reading():
                return super().__next__()
        except ValueError as error:
            # Another thread is closing the generator.
            if self._watch.has_ended and not isinstance(error, QuorateError):
                raise StopIteration from None
            raise

    def close(self) -> None:
        self._watch.end()
        # If another thread is running the generator, that thread finishes it.
        with suppress(ValueError):
            super().close()


def _blocking[**P, T](flow: Callable[Concatenate[BaseClient, P], Flow[T]]) -> Callable[Concatenate[Client, P], T]:
    @wraps(flow)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(flow(self, *args, **kwargs))

    return call


def _iterating[**P, T](flow: Callable[Concatenate[BaseClient, P], ItemFlow[T]]) -> Callable[Concatenate[Client, P], Items[T]]:
    @wraps(flow)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Items[T]:
        self._watches.record_use()
        io = BlockingIo(self._channels)
        items = _iterate(flow(self, *args, **kwargs), io)
        if flow.__name__ != "watch":
            return Items(items)
        self._watches.add(watch := Watch(io.stop))
        return _WatchItems(items, watch)

    return call


class Client(BaseClient):
    """A client for all threads of a program. It may be created, and used, before a fork."""

    _channels_class = ProcessChannels

    check = _blocking(_reads.check)
    authorize = _blocking(_reads.authorize)
    decide = _blocking(_reads.decide)
    explain = _blocking(_reads.explain)
    check_many = _blocking(_reads.check_many)
    authorize_change = _blocking(_reads.authorize_change)
    filter = _blocking(_reads.filter_resources)
    lookup_resources = _iterating(_reads.lookup_resources)
    lookup_subjects = _iterating(_reads.lookup_subjects)
    relationships = _iterating(_reads.relationships)
    watch = _iterating(_reads.watch)
    grant = _blocking(_writes.grant)
    revoke = _blocking(_writes.revoke)
    set_attribute = _blocking(_writes.set_attribute)
    write = _blocking(_writes.write)
    delete_relationships = _blocking(_writes.delete_relationships)
    set_relation = _blocking(_writes.set_relation)
    delete_object = _blocking(_writes.delete_object)
    suspend = _blocking(_writes.suspend)
    resume = _blocking(_writes.resume)
    write_schema = _blocking(_writes.write_schema)
    call = _blocking(_writes.call)

    def create_store(self, name: str, schema: str, *, idempotency_key: str | None = None, timeout: float | None = None) -> Client:
        """Creates a store with a schema, and returns its client. If the schema is refused, the store exists, and is empty."""
        return self._run(_writes.create_store(self, name, schema, idempotency_key=idempotency_key, timeout=timeout))

    def close(self) -> None:
        """Ends this client's watches. The original client ends all watches, and closes the connections until the next call."""
        self._watches.end()
        if self._is_original:
            self._channels.close()

    def __enter__(self) -> Self:
        self._watches.enter_block()
        return self

    def __exit__(self, *_: object) -> None:
        """Like `close`. But if the original client was used before the block, only this thread's watches from the block end."""
        with self._watches.leaving_block():
            self.close()

    def _run[T](self, flow: Flow[T]) -> T:
        self._watches.record_use()
        io = BlockingIo(self._channels)
        try:
            step = next(flow)
            while True:
                step = flow.send(io.perform(step))
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        finally:
            flow.close()


def _iterate[T](flow: ItemFlow[T], io: BlockingIo) -> Generator[T]:
    try:
        step = next(flow)
        while not io.is_stopped:
            try:
                result = (yield step.item) if isinstance(step, Emit) else io.perform(step)
            except QuorateError as error:
                step = step if io.is_stopped else flow.throw(error)
            else:
                step = step if io.is_stopped else flow.send(result)
    except StopIteration:
        return
    finally:
        flow.close()
        io.stream.close()
