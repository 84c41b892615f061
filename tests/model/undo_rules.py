"""Judges the result of an undo in the model-based test, by the two rules of docs/operate/undo.md. This module computes
no expected result, because the rules allow several.
"""

import re
from dataclasses import dataclass

from model import CIRCUMSTANCES, Model, Query, Write, allowed_by, holds_under, slot
from servers import Violation


def in_slot(stored: set[str], place: str) -> set[str]:
    return {relationship for relationship in stored if slot(relationship) == place}


def replaced(stored: set[str], place: str, value: set[str]) -> set[str]:
    return stored - in_slot(stored, place) | value


def widens(old: set[str], new: set[str]) -> bool:
    return any(len(holds_under(new, *it)) > len(holds_under(old, *it)) for it in CIRCUMSTANCES)


def people(relationships: set[str]) -> set[str] | None:
    """Those whom relationships are about; `None` if they may be about anybody."""
    names = [re.search(r"user:(\w+)", relationship) for relationship in relationships]
    return {name[1] for name in names if name} if all(names) else None


def later_writes(writes: list[Write], index: int) -> list[Write]:
    """Those that count: neither one that is taken back, nor the undo of a write from `index` on."""
    undos: dict[int, list[int]] = {}
    # A write counts again if its undo is taken back, even if that undo was repeated meanwhile.
    revived = set()
    for position in reversed(range(index + 1, len(writes))):
        if (undone := writes[position].undoes) is None:
            continue
        if position not in undos:
            undos.setdefault(undone, []).append(position)
        elif undone in undos and max(undos[undone]) < min(undos[position]):
            revived.add(undone)
    later = [(position, write) for position, write in enumerate(writes) if position > index]
    standing = [(position, write) for position, write in later if position not in undos or position in revived]
    return [write for position, write in standing if position in revived or write.undoes is None or write.undoes < index]


@dataclass
class Undo:
    """An undo of the model's write at `index`, which has left `result`, and has named some slots as remaining."""

    model: Model
    index: int
    result: set[str]
    remaining: set[str]

    def __post_init__(self) -> None:
        self.write = self.model.writes[self.index]
        self.later = later_writes(self.model.writes, self.index)
        self.current = self.model.relationships()
        self.variants = self.model.variants()

    def allowed(self, stored: set[str]) -> set[tuple[str, int, int, Query]]:
        """By any version that a request can name, with any context, at any time to come."""
        cases = [(variant, *circumstances) for variant in self.variants for circumstances in CIRCUMSTANCES]
        return {(*case, query) for case in cases for query in allowed_by(stored, *case)}

    def signs(self, place: str) -> set[int]:
        """1 for a grant and -1 for a ban, even if nobody uses it yet; none where only the answers tell."""
        if "#banned@" not in place:
            return {1} if "#viewer@" in place else set()
        # What the active version does not exclude, applications can ask about as a right.
        is_right, is_ban = self.model.variant == "unbanned", self.variants | {self.write.variant} != {"unbanned"}
        return ({1} if is_right else set()) | ({-1} if is_ban else set())

    def gives(self, place: str, old: set[str], new: set[str], beside: set[str]) -> bool:
        if signs := self.signs(place):
            return (1 in signs and widens(old, new)) or (-1 in signs and widens(new, old))
        return bool(self.allowed(replaced(beside, place, new)) - self.allowed(replaced(beside, place, old)))

    def by_later_schemas(self, stored: set[str]) -> set[tuple[str, int, int, Query]]:
        """Whom versions from after the write let in, and who got in neither before the write nor before the undo."""
        admitted = self.allowed(stored) - self.allowed(self.current)
        later = (case for case in admitted if case[0] not in self.write.variants)
        return {case for case in later if case[3] not in allowed_by(self.write.before, self.write.variant, case[1], case[2])}

    def judge(self) -> None:
        if strangers := self.allowed(self.result) - self.allowed(self.write.before) - self.allowed(self.current):
            raise Violation("an undo lets somebody in", f"{sorted(strangers)[:3]}")
        if strangers := self.by_later_schemas(self.result):
            raise Violation("an undo lets somebody in by a later schema", f"{sorted(strangers)[:3]}")
        for place in self.write.changed | {slot(relationship) for relationship in self.result ^ self.current}:
            self.judge_slot(place)

    def judge_slot(self, place: str) -> None:
        write = self.write
        old, new, current, result = (in_slot(state, place) for state in [write.before, write.after, self.current, self.result])
        detail = f"{old} became {new}, was {current}, and is {result}"
        is_changed = place not in write.changed or any(place in other.changed for other in self.later)
        if result not in ([current] if is_changed else [old, current, set()]):
            raise Violation("an undo overwrites", detail)
        is_revoked = any(other.speaks_against(old, new) for other in self.later)
        is_harmless = not self.signs(place) and self.allowed(self.result) <= self.allowed(self.current)
        if is_revoked and not is_harmless and self.gives(place, current, result, self.result):
            raise Violation("an undo ignores a revocation", detail)
        remains = self.gives(place, old, new, write.after) and self.gives(place, old, result, self.result)
        # Any ban may be a right. So one that stays must be named, and one that returns against a revocation.
        is_ban = self.signs(place) == {-1}
        returns = is_ban and result == old and widens(current, result)
        remains |= (is_ban and widens(old, new) and widens(old, result)) or (returns and is_revoked)
        if remains and place not in self.remaining:
            raise Violation("an undo is silent about what remains", detail)
        # So may a membership, also of a group that no grant uses.
        may_be_right = returns or (not self.signs(place) and result == old and widens(current, result))
        if result == old and place in self.remaining and not (may_be_right and self.is_contested(place)):
            raise Violation("an undo names what does not remain", detail)
        if result != old and not is_changed and self.must_restore(place, old, current):
            raise Violation("an undo leaves too much", detail)

    def is_contested(self, place: str) -> bool:
        """Whether a later write has spoken of the place, or has taken back an earlier one that changed it."""
        undone = [self.model.writes[other.undoes] for other in self.later if other.undoes is not None]
        return any(other.mentions(place) for other in self.later) or any(place in other.changed for other in undone)

    def must_restore(self, place: str, old: set[str], current: set[str]) -> bool:
        """Where it only takes access; and where all that has happened since is taken back, or about other people."""
        write = self.write
        if not all(map(self.model.accepts, old)):
            return False
        # The deletion of what has expired is a change until the leader has removed it.
        has_lapsed = any(other.has_lapsed and place in other.changed for other in self.model.writes)
        if self.signs(place) and not has_lapsed and not self.gives(place, current, old, self.current):
            return True
        own = write.before ^ write.after
        if not all(map(self.model.accepts, own)) or any(other.mentions(it) for other in self.later for it in own):
            return False
        if self.by_later_schemas(self.current - (write.after - write.before) | write.before - write.after):
            return False
        # An undo takes different caveats to be independent, so under a later schema it may fear what cannot happen.
        caveats = {it.partition("[over")[2] for it in self.current | write.before} - {""}
        if self.variants - write.variants and len(caveats) > 1:
            return False
        about, others = people(own), people(self.current ^ write.after)
        return self.current == write.after or (about is not None and others is not None and not about & others)
