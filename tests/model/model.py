"""Who should have what: the five rules of docs/internals/invariants.md, said plainly. Knows no process and no protocol.

Relationships are texts such as `document:d1#viewer@user:ann`.
"""

import math
from dataclasses import dataclass, field

from schema import DOCUMENTS, PEOPLE, PERMISSIONS, STRANGER

SINGLE_VALUED = ("#clearance", "#level", "#region")
ATTRIBUTES = (*SINGLE_VALUED, "#regions")
FOREVER = math.inf

Question = tuple[str, str, str]  # document, permission, person
QUESTIONS: list[Question] = [(d, permission, p) for d in DOCUMENTS for permission in PERMISSIONS for p in [*PEOPLE, STRANGER]]


def slot(relationship: str) -> str:
    """What a write replaces: an attribute with one value, or else the relationship itself."""
    relation = relationship.partition("@")[0]
    return relation if relation.endswith(SINGLE_VALUED) else relationship


def matches(selector: dict[str, str], relationship: str) -> bool:
    """Whether a filter, whose keys are the flags of `relationship delete`, selects the relationship."""
    relation, _, subject = relationship.partition("@")
    resource, _, name = relation.partition("#")
    resource_type, _, resource_id = resource.partition(":")
    subject_type, _, subject_id = subject.partition("#")[0].partition(":")
    parts = {"resource-type": resource_type, "resource-id": resource_id, "relation": name}
    return selector.items() <= {**parts, "subject-type": subject_type, "subject-id": subject_id}.items()


def documents_of(relation: str, members: str, stored: set[str]) -> set[str]:
    """The documents whose `relation` has the members of a group, also through another group."""
    holders = {relationship.partition("@")[0] for relationship in stored if relationship.endswith(f"@{members}")}
    through_groups = (documents_of(relation, holder, stored) for holder in holders if holder.startswith("group:"))
    return {holder.partition("#")[0] for holder in holders if holder.endswith(f"#{relation}")}.union(*through_groups)


@dataclass
class Write:
    """What a write changed, and all that it asked for."""

    before: set[str]
    created: set[str]
    deleted: set[str]
    touches: list[str]
    deletions: list[str]
    selector: dict[str, str] | None

    def asks_to_delete(self, relationship: str) -> bool:
        return relationship in self.deletions or (self.selector is not None and matches(self.selector, relationship))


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
        if self.barred_from in DOCUMENTS:
            restrictions.add(f"document:{self.barred_from}#barred@user:{person}")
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
class Model:
    naming: str
    variant: str = "plain"
    written: set[str] = field(default_factory=set)
    writes: list[Write] = field(default_factory=list)
    rows: dict[str, Row] = field(default_factory=dict)
    accounts: list[Account] = field(default_factory=list)
    floors: set[str] = field(default_factory=set)  # the types that are fully consistent
    # By person, origin, and whether it is for all stores: the end, in seconds since 1970.
    suspensions: dict[tuple[str, str, bool], float] = field(default_factory=dict)

    def write(self, touches: list[str], deletions: list[str], selector: dict[str, str] | None = None) -> None:
        before = self.written
        write = Write(before, set(), set(), touches, deletions, selector)
        self.written = {relationship for relationship in before if not write.asks_to_delete(relationship)}
        for touch in touches:
            self.written = {relationship for relationship in self.written if slot(relationship) != slot(touch)} | {touch}
        write.created = self.written - before
        write.deleted = before - self.written
        self.writes.append(write)

    def lapse(self, relationship: str) -> None:
        """A touch with an end, which has passed. It is a change even if nothing stood before, but asks for no deletion."""
        self.writes.append(Write(self.written, set(), {relationship}, [], [], None))
        self.written = self.written - {relationship}

    def accepts(self, relationship: str) -> bool:
        return self.variant != "private" or not relationship.endswith(":*")

    def undo(self, index: int, actual: set[str]) -> None:
        """Takes a write back. `actual` is what the cluster stores afterwards: for a value, the rules allow several outcomes."""
        write = self.writes[index]
        later = self.writes[index + 1 :]
        changed_since = {slot(relationship) for other in later for relationship in other.created | other.deleted}
        # What a later write has taken back already is asked for again.
        touches = write.deleted & self.written
        deletions = write.created - self.written
        for changed in {slot(relationship) for relationship in write.created | write.deleted} - changed_since:
            old = {relationship for relationship in write.deleted if slot(relationship) == changed}
            new = {relationship for relationship in write.created if slot(relationship) == changed}
            is_revoked = any(other.asks_to_delete(relationship) for other in later for relationship in old)
            is_confirmed = any(relationship in other.touches for other in later for relationship in new)
            if not (is_revoked or is_confirmed):
                outcome = old
            elif changed.partition("@")[0].endswith(ATTRIBUTES):
                outcome = self.safe_value(old, new, actual)
            elif changed.startswith("group:"):
                outcome = old | new if self.is_ban(changed.partition("@")[0], write, is_restored=bool(old)) else set()
            else:
                outcome = old | new if "#banned" in changed else set()
            if all(map(self.accepts, outcome)):
                touches |= outcome - new
                deletions |= new - outcome
        self.write(sorted(touches), sorted(deletions))

    def is_ban(self, members: str, write: Write, is_restored: bool) -> bool:
        """Whether a membership counts as a ban. One that also grants is never restored, and goes where that takes access."""
        states = [write.before, self.written]
        if is_restored:
            both = write.before | self.written
            return bool(documents_of("banned", members, both)) and not documents_of("viewer", members, both)
        is_grant = all(documents_of("viewer", members, state) - documents_of("banned", members, state) for state in states)
        return bool(documents_of("banned", members, self.written)) and not is_grant

    def safe_value(self, old: set[str], new: set[str], actual: set[str]) -> set[str]:
        """The cluster's choice, if it allows no more than either value does; otherwise another, so that the two differ."""
        others = actual - old - new

        def allowed_with(value: set[str]) -> set[Question]:
            return {question for question in QUESTIONS if self.allows(others | value, question)}

        limit = allowed_with(old) & allowed_with(new)
        return next(value for value in [actual & (old | new), new, old, set()] if allowed_with(value) <= limit)

    def suspend(self, suspension: tuple[str, str, bool], until: float, may_resume: bool) -> None:
        self.suspensions[suspension] = until if may_resume else max(until, self.suspensions.get(suspension, 0))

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

    def allowed(self) -> set[Question]:
        stored = self.relationships()
        suspended = {person for person, _ in self.suspension_ends()}
        return {question for question in QUESTIONS if question[2] not in suspended and self.allows(stored, question)}

    def allows(self, stored: set[str], question: Question) -> bool:
        document, permission, person = question

        def subjects(relation: str) -> list[str]:
            return [relationship.partition("@")[2] for relationship in stored if relationship.startswith(f"{relation}@")]

        def values(attribute: str) -> list[str]:
            return [subject.partition(":")[2] for subject in subjects(attribute)]

        def holds(relation: str) -> bool:
            return any(subject in (f"user:{person}", "user:*") or holds(subject) for subject in subjects(relation))

        is_viewer = holds(f"document:{document}#viewer")
        if holds(f"document:{document}#banned"):
            return False
        if permission == "edit":
            return is_viewer and values(f"user:{person}#title") == ["chief"]
        if self.variant == "cleared":
            needed = values(f"document:{document}#level")
            is_viewer &= any(int(have) >= int(need) for have in values(f"user:{person}#clearance") for need in needed)
        if self.variant in ("regional", "embargoed"):
            # Without a region, or with an empty set, the call is unknown, which neither grants nor fails to exclude.
            regions = values(f"user:{person}#regions")
            calls = [region in regions for region in values(f"document:{document}#region") if regions]
            is_viewer &= calls == [self.variant == "regional"]
        is_shut_out = holds(f"document:{document}#barred") or "true" in values(f"user:{person}#blocked")
        return (is_viewer or holds(f"document:{document}#owner")) and not is_shut_out
