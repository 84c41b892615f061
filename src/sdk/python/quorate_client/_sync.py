"""The blocking client, which performs the steps of flows with `grpc`."""

import os
import time
from collections.abc import Callable, Generator, Iterator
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


class Items(NoTruthValue, Iterator[T]):
    """The results of a lookup or a watch, which are fetched as they are read."""

    _instead = "iterate over it, or make a list of it"

    def __init__(self, items: Generator[T, None, None]) -> None:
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
        """Ends the iteration, and closes the connection of a watch."""
        self._items.close()


def _blocking(flow: Callable[Concatenate[BaseClient, P], Flow[T]]) -> "Callable[Concatenate[Client, P], T]":
    @wraps(flow)
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(flow(self, *args, **kwargs))

    return call


def _iterating(flow: Callable[Concatenate[BaseClient, P], ItemFlow[T]]) -> "Callable[Concatenate[Client, P], Items[T]]":
    @wraps(flow)
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Items[T]:
        return Items(self._iterate(flow(self, *args, **kwargs)))

    return call


class Client(BaseClient):
    """A client for all threads of a program. It may be created, and used, before a fork."""

    check = _blocking(_reads.check)
    authorize = _blocking(_reads.authorize)
    decide = _blocking(_reads.decide)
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
    delete_object = _blocking(_writes.delete_object)
    suspend = _blocking(_writes.suspend)
    resume = _blocking(_writes.resume)
    write_schema = _blocking(_writes.write_schema)
    call = _blocking(_writes.call)

    def create_store(self, name: str, schema: str, *, timeout: float | None = None) -> "Client":
        """Creates a store with a schema, and returns its client. If the schema is refused, the store exists, and is empty."""
        return self._run(_writes.create_store(self, name, schema, timeout=timeout))

    def close(self) -> None:
        """Closes the connections, which a later call opens again."""
        for channel in list(self._channels.pop(os.getpid(), {}).values()):
            channel.grpc.close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, flow: Flow[T]) -> T:
        try:
            step = next(flow)
            while True:
                try:
                    result = self._perform(step)
                except QuorateError as error:
                    step = flow.throw(error)
                else:
                    step = flow.send(result)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]

    def _iterate(self, flow: ItemFlow[T]) -> Generator[T, None, None]:
        subscription = _Subscription()
        try:
            step = next(flow)
            while True:
                try:
                    if isinstance(step, Emit):
                        result = yield step.item
                    else:
                        result = subscription.perform(step) if isinstance(step, Subscribe | Receive) else self._perform(step)
                except QuorateError as error:
                    step = flow.throw(error)
                else:
                    step = flow.send(result)
        except StopIteration:
            return
        finally:
            subscription.close()

    def _perform(self, step: Send | Sleep) -> Any:
        if isinstance(step, Sleep):
            return time.sleep(step.seconds)
        channels = self._channels.get(os.getpid()) or self._channels.setdefault(os.getpid(), Channels())
        method, send = step.method, channels.to(step.endpoint, grpc).callable(step.method)
        request = iter(step.request) if method.streams_requests else step.request
        try:
            if method.streams_responses:
                return list(send(request, step.timeout, step.metadata)), ()
            if method.is_read:
                return send(request, step.timeout, step.metadata), ()
            response, call = send.with_call(request, step.timeout, step.metadata)
            return response, call.initial_metadata()
        except grpc.RpcError as error:
            raise from_rpc_error(error, method.is_read, str(step.endpoint), step.request) from None


class _Subscription:
    _channel: Channel | None = None

    def perform(self, step: Subscribe | Receive) -> Any:
        if isinstance(step, Subscribe):
            self.close()
            self._channel, self._endpoint = Channel(step.endpoint, grpc), step.endpoint
            self._stream = self._channel.callable(step.method)(step.request, metadata=step.metadata)
            return None
        try:
            return next(self._stream, None)
        except grpc.RpcError as error:
            raise from_rpc_error(error, True, str(self._endpoint)) from None

    def close(self) -> None:
        if self._channel:
            self._channel.grpc.close()
