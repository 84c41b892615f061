"""The reference model of the model-based test: computes who should have which access, by the five rules of
docs/internals/invariants.md. This module uses no process and no protocol.

Relationships are texts such as `document:d1#viewer@user:ann`, perhaps with one of `QUALIFIERS`. `undo_rules.py` judges an undo.
"""

import functools
import math
from dataclasses import dataclass, field

from schema import AMOUNT, DOCUMENTS, PEOPLE, PERMISSIONS, QUALIFIERS, STRANGER

SINGLE_VALUED = ("#clearance", "#level", "#region")
FOREVER = math.inf
# Amounts and years on each side of each limit in `QUALIFIERS`.
CIRCUMSTANCES = [(amount, year) for amount in [50, AMOUNT, 5000] for year in [0, 2850, 2950]]

Query = tuple[str, str, str]  # document, permission, person
QUERIES: list[Query] = [(d, permission, p) for d in DOCUMENTS for permission in PERMISSIONS for p in [*PEOPLE, STRANGER]]


def unqualified(relationship: str) -> str:
    return relationship.partition("[")[0]


def slot(relationship: str) -> str:
    """What a write replaces: an attribute with one value, or else the relationship with any qualifier."""
    relation = relationship.partition("@")[0]
    return relation if relation.endswith(SINGLE_VALUED) else unqualified(relationship)


def matches(selector: dict[str, str], relationship: str) -> bool:
    """Whether a filter, whose keys are the flags of `relationship delete`, selects the relationship. The key `object`
    selects by either side."""
    relation, _, subject = unqualified(relationship).partition("@")
    resource, _, name = relation.partition("#")
    resource_type, _, resource_id = resource.partition(":")
    subject_type, _, subject_id = subject.partition("#")[0].partition(":")
    if "object" in selector:
        return selector["object"] in (resource, f"{subject_type}:{subject_id}")
    parts = {"resource-type": resource_type, "resource-id": resource_id, "relation": name}
    return selector.items() <= {**parts, "subject-type": subject_type, "subject-id": subject_id}.items()


def holds_under(stored: set[str], amount: int, year: int) -> frozenset[str]:
    """The relationships that count for this amount in this year, without their qualifiers."""
    qualifiers = ((unqualified(it), it.removeprefix(unqualified(it))) for it in stored)
    return frozenset(plain for plain, qualifier in qualifiers if not qualifier or QUALIFIERS[qualifier](amount, year))


def allowed_by(stored: set[str], variant: str, amount: int = AMOUNT, year: int = 0) -> frozenset[Query]:
    return allowed_by_plain(holds_under(stored, amount, year), variant)


@functools.lru_cache(maxsize=4096)
def allowed_by_plain(stored: frozenset[str], variant: str) -> frozenset[Query]:
    return frozenset(query for query in QUERIES if allows(stored, variant, query))


def allows(stored: frozenset[str], variant: str, query: Query) -> bool:
    document, permission, person = query
    names = [f"user:{person}"] + ([] if variant == "private" else ["user:*"])

    def subjects(relation: str) -> list[str]:
        return [relationship.partition("@")[2] for relationship in stored if relationship.startswith(f"{relation}@")]

    def values(attribute: str) -> list[str]:
        return [subject.partition(":")[2] for subject in subjects(attribute)]

    def holds(relation: str) -> bool:
        return any(subject in names or holds(subject) for subject in subjects(relation))

    is_viewer = holds(f"document:{document}#viewer")
    if variant != "unbanned" and holds(f"document:{document}#banned"):
        return False
    if permission == "edit":
        return is_viewer and values(f"user:{person}#title") == ["chief"]
    if variant == "cleared":
        needed = values(f"document:{document}#level")
        is_viewer &= any(int(have) >= int(need) for have in values(f"user:{person}#clearance") for need in needed)
    if variant in ("regional", "embargoed"):
        # Without a region, or with an empty set, the call is unknown, which neither grants nor fails to exclude.
        regions = values(f"user:{person}#regions")
        calls = [region in regions for region in values(f"document:{document}#region") if regions]
        is_viewer &= calls == [variant == "regional"]
    if variant == "defaulted":
        [have], [need] = (values(attribute) or ["2"] for attribute in [f"user:{person}#clearance", f"document:{document}#level"])
        [region] = values(f"document:{document}#region") or ["eu"]
        is_viewer &= int(have) >= int(need) and region not in values(f"user:{person}#regions")
    if variant == "unplaced":
        is_viewer &= not values(f"document:{document}#region")
    is_shut_out = holds(f"document:{document}#barred") or "true" in values(f"user:{person}#blocked")
    return (is_viewer or holds(f"document:{document}#owner")) and not is_shut_out


@dataclass
class Write:
    """What a write changed, and all that it asked for."""

    before: set[str]  # with what sources gave
    after: set[str]
    changed: set[str]  # slots
    touches: list[str]
    deletions: list[str]
    selector: dict[str, str] | None
    variant: str  # the active one then
    variants: set[str]  # all that a request could name then
    has_lapsed: bool = False
    undoes: int | None = None

    def asks_to_delete(self, relationship: str) -> bool:
        is_named = unqualified(relationship) in map(unqualified, self.deletions)
        return is_named or (self.selector is not None and matches(self.selector, relationship))

    def speaks_against(self, old: set[str], new: set[str]) -> bool:
        """Whether it revokes what an undo would restore, or confirms what that would replace."""
        return any(map(self.asks_to_delete, old)) or not new.isdisjoint(self.touches)

    def mentions(self, relationship: str) -> bool:
        return slot(relationship) in {*self.changed, *map(slot, self.touches + self.deletions)} or self.asks_to_delete(relationship)


@dataclass
class Row:
    """A row of the table `people`. Any column may hold what cannot be used."""

    blocked: str | None
    title: str | None
    owns: str | None
    barred_from: str | None

    def relationships(self, person: str) -> set[str]:
        flags = {None: [], "true": ["true"], "false": ["false"]}.get(self.blocked, ["true", "false"])
        restrictions = {f"user:{person}#blocked@bool:{flag}" for flag in flags}
        if self.barred_from:
            # The restriction of an invalid id is written with that id escaped.
            restrictions.add(f"document:{self.barred_from.replace(' ', '=20')}#barred@user:{person}")
        if not {self.owns, self.barred_from} <= {*DOCUMENTS, None}:
            return restrictions - ({f"user:{person}#blocked@bool:false"} if self.blocked == "false" else set())
        grants = {f"document:{self.owns}#owner@user:{person}"} if self.owns else set()
        return (
            restrictions | grants | ({f"user:{person}#title@string:{self.title}"} if self.title in ("chief", "clerk") else set())
        )


@dataclass
class Account:
    """A user of the identity provider."""

    scim_id: str
    attributes: dict[str, str]  # `userName` and `externalId`
    subjects: set[str]  # all that it ever had
    is_active: bool = True
    is_deleted: bool = False
    teams: set[str] = field(default_factory=set)
    roles: set[str] = field(default_factory=set)
    primary_role: str | None = None


@dataclass
class Version:
    """A version of the schema. Each write has another reason, which identifies its author."""

    variant: str
    reason: str | None  # `None` in a copy of the store


@dataclass
class Model:
    naming: str
    variant: str = "plain"
    active_version: str = ""
    versions: dict[str, Version] = field(default_factory=dict)  # all that the store may list
    released: dict[str, str] = field(default_factory=dict)  # the variant of each version
    written: set[str] = field(default_factory=set)
    writes: list[Write] = field(default_factory=list)
    rows: dict[str, Row] = field(default_factory=dict)
    accounts: list[Account] = field(default_factory=list)
    floors: set[str] = field(default_factory=set)  # the types that are fully consistent
    # By person, origin, and whether it is for all stores: the end, in seconds since 1970.
    suspensions: dict[tuple[str, str, bool], float] = field(default_factory=dict)

    def variants(self) -> set[str]:
        """Those that a request can name."""
        return {self.variant, *self.released.values()}

    def write(self, touches: list[str], deletions: list[str], selector: dict[str, str] | None = None) -> Write:
        write = Write(self.relationships(), set(), set(), touches, deletions, selector, self.variant, self.variants())
        self.written = {relationship for relationship in self.written if not write.asks_to_delete(relationship)}
        for touch in touches:
            self.written = {relationship for relationship in self.written if slot(relationship) != slot(touch)} | {touch}
        write.after = self.relationships()
        write.changed = set(map(slot, write.before ^ write.after))
        self.writes.append(write)
        return write

    def lapse(self, relationship: str) -> None:
        """A touch with an end, which has passed. It is a change even if nothing stood before, but asks for no deletion."""
        write = self.write([], [relationship])
        write.changed, write.deletions, write.has_lapsed = {relationship}, [], True

    def accepts(self, relationship: str, variant: str | None = None) -> bool:
        if (variant or self.variant) == "unconditional":
            return not ("#banned@" in relationship and "[over" in relationship)
        return (variant or self.variant) != "private" or not relationship.endswith(":*")

    def undo(self, index: int, result: set[str]) -> None:
        """Records an undo that has left `result`. What a later write has taken back already is asked for again."""
        undone = self.writes[index]
        current = self.relationships()
        touches = result - current | (undone.before - undone.after) & result
        kept = set(map(unqualified, result))
        deletions = {it for it in current | (undone.after - undone.before) if unqualified(it) not in kept}
        self.write(sorted(touches), sorted(deletions)).undoes = index

    def suspend(self, suspension: tuple[str, str, bool], until: float, may_resume: bool) -> None:
        self.suspensions[suspension] = until if may_resume else max(until, self.suspensions.get(suspension, 0))

    def forget_history(self) -> None:
        """A moved or restored store has only the versions that are in use, and no authors."""
        self.versions = {it: Version(self.versions[it].variant, None) for it in [self.active_version, *self.released]}
        self.writes = []

    def move(self) -> None:
        """Suspensions in all stores become suspensions in the moved store."""
        self.forget_history()
        suspensions, self.suspensions = self.suspensions, {}
        for (person, origin, _), until in suspensions.items():
            self.suspend((person, origin, False), until, may_resume=False)

    def present_accounts(self) -> list[Account]:
        return [account for account in self.accounts if not account.is_deleted]

    def active_accounts(self) -> list[Account]:
        return [account for account in self.present_accounts() if account.is_active]

    def suspension_ends(self) -> dict[tuple[str, str], float]:
        """By person and origin, whatever the store."""
        leavers = [account for account in self.accounts if account.is_deleted or not account.is_active]
        in_use = {account.attributes[self.naming] for account in self.active_accounts()}
        ends = {(subject, "idp"): FOREVER for account in leavers for subject in account.subjects - in_use}
        for (person, origin, _), until in self.suspensions.items():
            ends[person, origin] = max(until, ends.get((person, origin), 0))
        return ends

    def relationships(self) -> set[str]:
        stored = self.written.union(*(row.relationships(person) for person, row in self.rows.items()))
        for account in self.active_accounts():
            subject = account.attributes[self.naming]
            stored |= {f"team:{team}#member@user:{subject}" for team in account.teams}
            stored |= {f"role:{role}#holder@user:{subject}" for role in account.roles}
        return stored

    def allowed(self, variant: str | None = None) -> set[Query]:
        suspended = {person for person, _ in self.suspension_ends()}
        return {query for query in allowed_by(self.relationships(), variant or self.variant) if query[2] not in suspended}
