"""The logic of each call is a generator, a *flow*, which yields these steps and does no I/O.

`Client` and `AsyncClient` perform the steps, and send the result back, or throw a QuorateError into the flow.
"""

import math
import time
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from typing import Any

from ._api import Method
from ._endpoints import Endpoint
from ._errors import QuorateError, from_rpc_error, unavailable

type Metadata = Sequence[tuple[str, str | bytes]]


@dataclass(slots=True, eq=False, repr=False)
class Attempt:
    """Starts one attempt of a call. When `Wait` has returned the attempt, it has either an error or a response."""

    endpoint: Endpoint
    method: Method
    request: Any
    metadata: Metadata
    deadline: float
    serial_seconds: float = math.inf
    """The attempt's timeout where no other attempt can run beside it."""
    is_direct: bool = False
    """Whether the attempt may run in the caller's thread or task. If it does, the step's result is the ended attempt."""
    is_hedge: bool = False
    is_cancelled: bool = False
    error: QuorateError | None = None
    response: Any = None
    """A list if the method streams its responses."""
    headers: Metadata = ()
    started_at: float = field(init=False)
    connection_number: int = field(init=False)
    _cancel: Callable[[], object] | None = None

    def __post_init__(self) -> None:
        self.started_at, self.connection_number = time.monotonic(), self.endpoint.connection_number

    def timeout(self, is_serial: bool) -> float:
        return min(self.deadline - self.started_at, self.serial_seconds if is_serial else math.inf)

    def fail(self, rpc_error: Exception) -> None:
        self.error = from_rpc_error(rpc_error, self.method.is_read, str(self.endpoint))

    def fail_as_closed(self) -> None:
        self.error = unavailable(f"{self.endpoint}: the client has closed the connection", "CANCELLED", self.method.is_read)

    def on_cancel(self, cancel: Callable[[], object] | None) -> None:
        self._cancel = cancel
        if self.is_cancelled:
            self.cancel()

    def cancel(self) -> None:
        self.is_cancelled = True
        if self._cancel:
            self._cancel()


@dataclass(slots=True)
class Connect:
    """Starts to connect, unless there is a connection. The result is the `Connectivity`."""

    endpoint: Endpoint


@dataclass(slots=True)
class Wait:
    """The result is the next attempt that ends, or None after this time."""

    seconds: float


@dataclass(slots=True)
class Subscribe:
    """Starts an endless stream in place of the flow's last one. The stream has its own connection, so it stalls no other call.

    The result is the headers of the response, which are empty if the call has failed.
    """

    endpoint: Endpoint
    method: Method
    request: Any
    metadata: Metadata


class Receive:
    """The result is the next message of the stream, or None if the stream has ended."""


@dataclass(slots=True)
class Emit[T]:
    """Gives an item to the application's loop."""

    item: T


type Step = Attempt | Connect | Wait | Subscribe | Receive
type Flow[T] = Generator[Attempt | Connect | Wait, Any, T]
type ItemFlow[T] = Generator[Step | Emit[T], Any]
