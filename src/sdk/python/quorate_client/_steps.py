"""The logic of each call is a generator, a *flow*, which yields these steps and does no I/O.

`Client` and `AsyncClient` perform the steps, and send the result back, or throw a QuorateError into the flow.
"""

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeAlias, TypeVar

from ._api import Method
from ._endpoints import Endpoint

T = TypeVar("T")
Metadata: TypeAlias = Sequence[tuple[str, str | bytes]]


@dataclass(slots=True)
class Send:
    """One attempt. The result is the response, or a list of all responses, and the headers if the method is a write."""

    endpoint: Endpoint
    method: Method
    request: Any
    metadata: Metadata
    timeout: float


@dataclass(slots=True)
class Sleep:
    seconds: float


@dataclass(slots=True)
class Subscribe:
    """Starts an endless stream in place of the flow's last one. The stream has its own connection, so it stalls no other call."""

    endpoint: Endpoint
    method: Method
    request: Any
    metadata: Metadata


class Receive:
    """The result is the next message of the stream, or None if the stream has ended."""


@dataclass(slots=True)
class Emit(Generic[T]):
    """Gives an item to the application's loop."""

    item: T


Flow: TypeAlias = Generator[Send | Sleep, Any, T]
ItemFlow: TypeAlias = Generator[Send | Sleep | Subscribe | Receive | Emit[T], Any, None]
