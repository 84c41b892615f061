"""How an application names objects and subjects, and how these names are spelled in the API.

A string or a pair always names one object, so an id from a user cannot become a wildcard or a userset.
"""

import math
import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from ipaddress import IPv4Address, IPv6Address
from typing import Any
from urllib.parse import unquote
from uuid import UUID

from ._errors import InvalidRequest


@dataclass(frozen=True)
class Reference:
    """An object or a subject, as results and `everyone`, `members` and `value` give it. Every call accepts one."""

    type: str
    id: str
    relation: str = ""
    verbatim: bool = False
    """Whether `id` is already spelled as in the API, so that `escape_ids` leaves it as it is."""

    def __str__(self) -> str:
        return f"{self.type}:{self.id}#{self.relation}" if self.relation else f"{self.type}:{self.id}"


type Id = str | int | UUID
type Name = str | tuple[str, Id] | Reference
type Value = bool | int | float | str | datetime | timedelta | IPv4Address | IPv6Address

_MUST_ESCAPE = re.compile(rb"[^\w/|+-]")


def everyone(subject_type: str) -> Reference:
    """The wildcard: every subject of a type."""
    return Reference(subject_type, "*", verbatim=True)


def members(group: Name, relation: str) -> Reference:
    """A userset: all who have `relation` on `group`, as in `members("group:eng", "member")`."""
    object_type, object_id = _split(group)
    return Reference(object_type, object_id, required(relation, "relation"), isinstance(group, Reference) and group.verbatim)


def value(plain: Value, value_type: str | None = None) -> Reference:
    """The subject that stands for a value of an attribute. `value_type` is needed if Python's type differs, as for `uint`."""
    if isinstance(plain, bool):
        implied, text = "bool", str(plain).lower()
    elif isinstance(plain, int):
        implied, text = "int", str(int(plain))
    elif isinstance(plain, float) and math.isfinite(plain):
        implied, text = "double", f"{Decimal(repr(float(plain) + 0.0)):f}".removesuffix(".0")
    elif isinstance(plain, str):
        implied, text = "string", plain
    elif isinstance(plain, datetime):
        implied, text = "timestamp", time_text(plain)
    elif isinstance(plain, timedelta):
        implied, text = "duration", duration_text(plain)
    elif isinstance(plain, IPv4Address | IPv6Address):
        implied, text = "ipaddress", str(plain)
    else:
        raise InvalidRequest(f"{plain!r} cannot be the value of an attribute")
    return Reference(value_type or implied, escape(text) or "=", verbatim=True)


def in_utc(moment: datetime) -> datetime:
    if not isinstance(moment, datetime) or moment.utcoffset() is None:
        raise InvalidRequest(f"{moment!r} is not a datetime with a time zone: use datetime.now(UTC), for example")
    return moment.astimezone(UTC)


def time_text(moment: datetime) -> str:
    return in_utc(moment).replace(tzinfo=None).isoformat(timespec="microseconds").rstrip("0").rstrip(".") + "Z"


def duration_text(duration: timedelta) -> str:
    seconds, microseconds = divmod(abs(duration) // timedelta(microseconds=1), 1_000_000)
    return ("-" if duration.days < 0 else "") + f"{seconds}.{microseconds:06}".rstrip("0").rstrip(".") + "s"


def required(text: object, what: str) -> str:
    """In the API, an empty string often means "any"."""
    if not isinstance(text, str) or not text:
        raise InvalidRequest(f"the {what} must be a string that is not empty, but is {text!r}")
    return text


def escape(text: str) -> str:
    try:
        return _MUST_ESCAPE.sub(lambda byte: b"=%02X" % byte[0][0], text.encode()).decode()
    except UnicodeError as error:
        raise InvalidRequest(f"{text!r} is not valid Unicode") from error


def id_text(object_id: object) -> str:
    if isinstance(object_id, str):
        return required(object_id, "id")
    if isinstance(object_id, bool) or not isinstance(object_id, int | UUID):
        raise InvalidRequest(f"an id is a string, an integer or a UUID, but not {object_id!r}")
    return str(int(object_id) if isinstance(object_id, int) else object_id)


def _split(name: Name) -> tuple[str, str]:
    if isinstance(name, str):
        object_type, _, object_id = name.partition(":")
        if object_type and object_id and object_id != "*" and "#" not in name:
            return object_type, object_id
    elif isinstance(name, tuple) and len(name) == 2:
        return required(name[0], "type"), id_text(name[1])
    elif isinstance(name, Reference) and not name.relation and not (name.verbatim and name.id == "*"):
        return required(name.type, "type"), required(name.id, "id")
    raise _not_one_object(name)


def _not_one_object(name: object) -> InvalidRequest:
    return InvalidRequest(
        f'{name!r} does not name one object: write "type:id" or ("type", id). A subject can also be everyone(…) or members(…)'
    )


@dataclass(frozen=True)
class Spelling:
    """Converts names to the fields of messages, and back."""

    escapes: bool

    def object(self, name: Name) -> dict[str, str]:
        object_type, object_id = _split(name)
        if self.escapes and not (isinstance(name, Reference) and name.verbatim):
            object_id = escape(object_id)
        elif object_id == "*" or "#" in object_id:
            raise _not_one_object(name)
        elif not object_id.isprintable():
            raise InvalidRequest(f"the id {object_id!r} has a character that ids cannot have")
        return {"object_type": object_type, "object_id": object_id}

    def subject(self, name: Name) -> dict[str, Any]:
        if not isinstance(name, Reference):
            return {"object": self.object(name)}
        if name == everyone(name.type):
            return {"object": {"object_type": name.type, "object_id": "*"}}
        return {"object": self.object(Reference(name.type, name.id, "", name.verbatim)), "optional_relation": name.relation}

    def fixed_value(self, given: Id | Name) -> str:
        """A filter takes the id of a relation's subject as it is stored, but the value of an attribute in its plain form."""
        if isinstance(given, tuple | Reference):
            stored = self.object(given)
            if stored["object_type"] != "string":
                return stored["object_id"]
            return "" if stored["object_id"] == "=" else unquote(stored["object_id"].replace("=", "%"))
        text = str(given).lower() if isinstance(given, bool) else id_text(given)
        if self.escapes and escape(text) != text:
            raise InvalidRequest(
                f'with escape_ids, write ("TYPE", {text!r}) to fix a relation, or value({text!r}) for an attribute'
            )
        return text

    def plain_id(self, stored: str) -> str | None:
        """The id that the application writes for a stored id. None if it can write none: no check would allow that id."""
        if not self.escapes:
            return stored
        plain = unquote(stored.replace("=", "%"))
        return plain if escape(plain) == stored else None

    def reference(self, stored: Any, relation: str = "") -> Reference:
        plain = None if stored.object_id == "*" else self.plain_id(stored.object_id)
        return Reference(stored.object_type, plain or stored.object_id, relation, verbatim=plain is None)
