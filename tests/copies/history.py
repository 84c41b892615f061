"""The reference model: the states that a primary goes through, what each allows, and the rule for a copy's answers.

The rule: a copy allows only what its primary allowed, at a state no older than the request's zookie. Outside jobs and local
suspensions, its answers equal the primary's at that state.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple, Self

DOCUMENTS = [f"d{number}" for number in range(6)]
USERS = ["alice", "bruno", "carla", "denis"]
# The most changes that a copy writes in one entry, in this test. A larger transaction is a job.
ENTRY_CHANGES = 3
# The relations of each schema, and its permission. Guests view under one, are ignored under one, and do not exist under one.
SCHEMAS = {
    "wide": (["viewer", "guest", "banned"], "(viewer + guest) - banned"),
    "narrow": (["viewer", "guest", "banned"], "viewer - banned"),
    "small": (["viewer", "banned"], "viewer - banned"),
}

Pair = tuple[str, str]
PAIRS: list[Pair] = [(document, user) for document in DOCUMENTS for user in USERS]


class Violation(Exception):
    """An answer that the rule forbids, or a command that does not do what the manual says."""


class Relationship(NamedTuple):
    document: str
    relation: str
    user: str

    def __str__(self) -> str:
        return f"doc:{self.document}#{self.relation}@user:{self.user}"


def schema_text(name: str) -> str:
    relations, view = SCHEMAS[name]
    lines = [f"  relation {relation}: user\n" for relation in relations]
    return f"definition user {{}}\ndefinition doc {{\n{''.join(lines)}  permission view = {view}\n}}\n"


@dataclass(frozen=True)
class State:
    schema: str = "wide"
    relationships: frozenset[Relationship] = frozenset()
    suspended: frozenset[str] = frozenset()

    @cached_property
    def allowed(self) -> frozenset[Pair]:
        def holders(*relations: str) -> set[Pair]:
            return {(it.document, it.user) for it in self.relationships if it.relation in relations}

        granted = holders("viewer", "guest") if self.schema == "wide" else holders("viewer")
        return frozenset(pair for pair in granted - holders("banned") if pair[1] not in self.suspended)

    def toggle(self, changed: Iterable[Relationship]) -> Self:
        return replace(self, relationships=self.relationships.symmetric_difference(changed))

    def with_revocations(self, since: Self, until: Self, changed: Collection[Relationship]) -> Self:
        """This state with whatever only takes access away among the changes that have led from `since` to `until`."""
        deleted = {it for it in changed if it not in until.relationships and it.relation != "banned"}
        banned = {it for it in changed if it in until.relationships and it.relation == "banned"}
        suspended = self.suspended | (until.suspended - since.suspended)
        return replace(self, relationships=(self.relationships - deleted) | banned, suspended=suspended)


@dataclass
class Entry:
    state: State
    what: str
    is_job: bool = False
    # Empty until the change is acknowledged.
    zookie: str = ""


@dataclass
class History:
    """An entry is added before its change is sent, so the entries include every state that a copy can have."""

    entries: list[Entry] = field(default_factory=list)

    @property
    def last(self) -> int:
        return len(self.entries) - 1

    @property
    def state(self) -> State:
        return self.entries[-1].state

    def explain(self, allowed: frozenset[Pair], oldest: int, may_be_denied: Collection[str], where: str) -> int:
        """The first entry from `oldest` on at which a copy may allow just these pairs."""
        for at, entry in enumerate(self.entries[oldest:], oldest):
            if allowed <= entry.state.allowed and all(user in may_be_denied for _, user in entry.state.allowed - allowed):
                return at
            for job in self.entries[at + 1 : at + 2]:
                if job.is_job and allowed <= entry.state.allowed | job.state.allowed:
                    return at
        lines = [
            f"  {at}. {entry.what}: also allowed {sorted(allowed - entry.state.allowed)}, denied {sorted(entry.state.allowed - allowed)}"
            for at, entry in enumerate(self.entries[oldest:], oldest)
        ]
        raise Violation("\n".join([f"{where} answers by none of the primary's states from {oldest} on:", *lines]))
