"""Tracks the expired relationships of a case. No read returns them, but SpiceDB counts them in a deletion.

Example: a filter matches two live relationships and an expired one. Quorate reports 2 deleted relationships, and SpiceDB 3.
"""

import time
from typing import Any

from case import identity, parts

Query = dict[str, Any]


def is_expired(relationship: str) -> bool:
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return (parts(relationship)["expires"] or now) < now


class ExpiredRelationships:
    def __init__(self) -> None:
        self.stored: set[str] = set()

    def apply(self, change: Query) -> None:
        """Follows a write, an import or a deletion that both servers have accepted."""
        if change["ask"] == "delete":
            self.stored -= self._matching(change)
            return
        updates = change["updates"] if change["ask"] == "write" else [("create", text) for text in change["relationships"]]
        for operation, text in updates:
            self.stored.discard(identity(text))
            if operation != "delete" and is_expired(text):
                self.stored.add(identity(text))

    def explain(self, deletion: Query, expected: list[Any], got: list[Any]) -> bool:
        """Whether the answers differ by exactly the expired relationships that the deletion matches."""
        live, limit = got[1], deletion["limit"]
        return got == _answer(live, limit) and expected == _answer(live + len(self._matching(deletion)), limit)

    def exceed_limit(self, deletion: Query, live: int) -> bool:
        """Whether expired relationships make SpiceDB stop at the limit, and so keep some that Quorate deletes."""
        limit: int = deletion["limit"]
        return 0 < limit < live + len(self._matching(deletion))

    def _matching(self, deletion: Query) -> set[str]:
        return {text for text in self.stored if _matches(deletion["filter"], text)}


def _answer(count: int, limit: int) -> list[Any]:
    return ["DELETION_PROGRESS_PARTIAL", limit] if 0 < limit <= count else ["DELETION_PROGRESS_COMPLETE", count]


def _matches(chosen: dict[str, str], relationship: str) -> bool:
    found = parts(relationship)
    fields = {"relation": found["relation"], "subject_relation": found["subject_relation"] or ""}
    fields["kind"], fields["id"] = found["resource"].split(":", 1)
    fields["subject_kind"], fields["subject_id"] = found["subject"].split(":", 1)
    return all(fields["id"].startswith(value) if name == "prefix" else fields[name] == value for name, value in chosen.items())
