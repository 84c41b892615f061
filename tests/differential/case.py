"""One case of the differential tests: a schema, relationships, and queries (requests to send to both servers), stored
as JSON. This module does not depend on any server.

A query is a dict with the key `ask` and what that kind of query needs (see `ask.py`). Objects, subjects and
relationships are text in the usual form: `doc:a`, `group:a#member`, `doc:a#viewer@user:*[big:{"n":1}][expiration:…]`.
"""

import json
import re
from dataclasses import dataclass
from typing import Protocol

RELATIONSHIP = re.compile(
    r"(?P<resource>[^#@\[]+)#(?P<relation>[^@\[]+)@(?P<subject>[^#\[]+)(?:#(?P<subject_relation>[^\[]+))?"
    r"(?:\[(?!expiration:)(?P<caveat>[^:\]]+)(?::(?P<context>\{.*\}))?\])?(?:\[expiration:(?P<expires>[^\]]+)\])?"
)


class Schema(Protocol):
    """A schema as data: one that is random, and can be made smaller. One that is read from a file is a text."""

    def text(self) -> str: ...

    def smaller(self):
        """Every schema that lacks one piece of this one; pieces that take much with them come first."""


@dataclass
class Case:
    schema: Schema | str
    relationships: list
    queries: list

    def schema_text(self):
        return self.schema if isinstance(self.schema, str) else self.schema.text()

    def store(self, path, why):
        """A line for each line of the schema, each relationship and each query."""
        parts = {"schema": self.schema_text().splitlines(), "relationships": self.relationships, "queries": self.queries}
        lines = [f' "why": {json.dumps(why)}']
        for name, part in parts.items():
            inner = ",".join(f"\n  {json.dumps(one)}" for one in part)
            lines.append(f' "{name}": [{inner}' + ("\n ]" if part else "]"))
        path.write_text("{\n" + ",\n".join(lines) + "\n}\n")

    @staticmethod
    def load(path):
        content = json.loads(path.read_text())
        return Case("\n".join(content["schema"]) + "\n", content["relationships"], content["queries"])


def parts(relationship):
    """The parts of a relationship's text, by name; those that it lacks are None."""
    found = RELATIONSHIP.fullmatch(relationship)
    assert found, f"not a relationship: {relationship}"
    return found.groupdict()


def relationship_text(resource, relation, subject, caveat="", context=None, expires=""):
    text = f"{resource}#{relation}@{subject}"
    if caveat:
        text += f"[{caveat}{':' + json.dumps(context, sort_keys=True) if context else ''}]"
    return text + (f"[expiration:{expires}]" if expires else "")


def identity(relationship):
    """The part that tells one stored relationship from another."""
    return relationship.split("[", 1)[0]
