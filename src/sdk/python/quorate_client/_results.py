"""What calls return. Python takes any object for true, so a result refuses a truth test that would always allow."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NoReturn, Self

from ._references import Reference
from ._relationships import Update


class NoTruthValue:
    _instead = "read one of its fields"

    def __bool__(self) -> NoReturn:
        raise TypeError(f"this result of Quorate is neither true nor false: {self._instead}")


@dataclass(frozen=True)
class Decision(NoTruthValue):
    _instead = "read its field `allowed`"

    allowed: bool
    missing_context: tuple[str, ...]
    """If the answer is conditional, the caveat parameters that it depends on. `allowed` is false then."""
    zookie: str


class Answers(NoTruthValue, list[bool]):
    _instead = "use all(…) or any(…)"


@dataclass(frozen=True)
class Everyone(NoTruthValue):
    """In a lookup of subjects: every subject of the type has the permission, except those with these ids."""

    excluded: frozenset[str]


@dataclass(frozen=True)
class Filter(NoTruthValue):
    condition: str
    """SQL for a WHERE clause, or a query for Elasticsearch as JSON."""
    parameters: tuple[str, ...]
    parameter_names: tuple[str, ...]
    """With named placeholders: the name of each parameter."""
    zookie: str
    incomplete: bool
    """Whether the condition may omit rows that no check could decide."""
    missing_context: tuple[str, ...]


@dataclass(frozen=True)
class Change(NoTruthValue):
    """One transaction, or a checkpoint without updates."""

    updates: tuple[Update[Reference], ...]
    zookie: str | None
    """Where to resume after this change. None for a part of the existing relationships."""


class Written(str):
    """The zookie of a write: a string to store with the content, and to pass as `at_least`."""

    unawaited_edges: tuple[str, ...]
    """After a write that waited: the edges that run with `--max-staleness`, for which no write waits."""

    def __new__(cls, zookie: str, unawaited_edges: Iterable[str] = ()) -> Self:
        written = super().__new__(cls, zookie)
        written.unawaited_edges = tuple(unawaited_edges)
        return written

    @property
    def zookie(self) -> str:
        return str(self)


@dataclass(frozen=True)
class WriteResult(NoTruthValue):
    zookie: str
    unawaited_edges: tuple[str, ...]


@dataclass(frozen=True)
class Deleted(WriteResult):
    deleted: int


@dataclass(frozen=True)
class DeletedObject(Deleted):
    lifted_restrictions: Mapping[str, int]
    """How many deleted relationships could deny access, by relation: `{"document#banned": 1}`."""
    restrictions_unknown: bool


@dataclass(frozen=True)
class Suspended(WriteResult):
    unknown_subjects: tuple[str, ...]
    """The subjects that no relationship names, which may be misspelled."""
    longer_suspended: tuple[str, ...]
    """The subjects that were suspended beyond `until` already, and stay so."""


@dataclass(frozen=True)
class Resumed(WriteResult):
    ended: int
    remaining: int
    """How many other suspensions of these subjects still hold."""
