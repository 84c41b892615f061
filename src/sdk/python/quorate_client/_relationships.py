"""Relationships, the updates and preconditions of a write, and the values for caveats."""

import base64
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from ipaddress import IPv4Address, IPv6Address
from types import EllipsisType
from typing import Any, Literal
from uuid import UUID

from google.protobuf.json_format import MessageToDict

from ._api import message
from ._errors import InvalidRequest
from ._references import Name, Reference, Spelling, duration_text, in_utc, required, time_text
from ._steps import Metadata

type Context = Mapping[str, Any]

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# In Base64 and with their names, the headers then fit into the 128 KiB of a node. A larger request would get an error without a
# reason, or end the connection that all calls share.
_MAX_CONTEXTUAL, _MAX_CONTEXTUAL_BYTES = 200, 64 << 10


@dataclass(frozen=True)
class Relationship[N: Name]:
    """An application writes any name; results have references."""

    resource: N
    relation: str
    subject: N
    caveat: str | None = None
    caveat_context: Context | None = None
    expires_at: datetime | None = None

    def __str__(self) -> str:
        return f"{self.resource}#{self.relation}@{self.subject}"


@dataclass(frozen=True)
class Update[N: Name]:
    operation: Literal["touch", "create", "delete"]
    relationship: Relationship[N]


type ContextualRelationships = Sequence[Update[Name]]
"""Results of `touch`, which count for one query only."""


@dataclass(frozen=True)
class Match:
    """Selects relationships; see `matching`."""

    resource: Name | EllipsisType
    relation: str | EllipsisType
    subject: Name | EllipsisType
    resource_type: str | EllipsisType


@dataclass(frozen=True)
class Precondition:
    match: Match
    exists: bool


def touch(
    resource: Name,
    relation: str,
    subject: Name,
    *,
    caveat: str | None = None,
    caveat_context: Context | None = None,
    expires_at: datetime | None = None,
) -> Update[Name]:
    """Writes a relationship. If it exists, this replaces its caveat and its expiration."""
    return Update("touch", Relationship(resource, relation, subject, caveat, caveat_context, expires_at))


def create(
    resource: Name,
    relation: str,
    subject: Name,
    *,
    caveat: str | None = None,
    caveat_context: Context | None = None,
    expires_at: datetime | None = None,
) -> Update[Name]:
    """Writes a relationship. If it exists, the whole write raises AlreadyExists."""
    return Update("create", Relationship(resource, relation, subject, caveat, caveat_context, expires_at))


def delete(resource: Name, relation: str, subject: Name) -> Update[Name]:
    """Deletes a relationship, if it exists."""
    return Update("delete", Relationship(resource, relation, subject))


def matching(
    resource: Name | EllipsisType = ...,
    relation: str | EllipsisType = ...,
    subject: Name | EllipsisType = ...,
    *,
    resource_type: str | EllipsisType = ...,
) -> Match:
    """The relationships that have all the given parts. A part that is None or empty is refused: it never means "any"."""
    return Match(resource, relation, subject, resource_type)


def must_exist(match: Match) -> Precondition:
    return Precondition(match, exists=True)


def must_not_exist(match: Match) -> Precondition:
    return Precondition(match, exists=False)


def encode_update(spelling: Spelling, update: Update[Name]) -> dict[str, Any]:
    given = update.relationship
    encoded: dict[str, Any] = {
        "resource": spelling.object(given.resource),
        "relation": given.relation,
        "subject": spelling.subject(given.subject),
    }
    if given.caveat is not None or given.caveat_context is not None:
        name = required(given.caveat, "name of the caveat")
        encoded["optional_caveat"] = {"caveat_name": name, "context": encode_context(given.caveat_context)}
    if given.expires_at is not None:
        encoded["optional_expires_at"] = encode_time(given.expires_at)
    return {"operation": f"OPERATION_{update.operation.upper()}", "relationship": encoded}


def encode_contextual(spelling: Spelling, relationships: ContextualRelationships) -> Metadata:
    """The metadata with a query's contextual relationships."""
    # An iterator would be empty in the second query, which would then miss a ban. So would the None of a cache miss.
    if not isinstance(relationships, Sequence) or isinstance(relationships, str):
        raise InvalidRequest(f"`relationships` must be a list or a tuple, but is {relationships!r}; if there are none, pass []")
    encoded = []
    for update in relationships:
        if not isinstance(update, Update) or update.operation != "touch":
            raise InvalidRequest(f"a contextual relationship must be the result of touch(…), but is {update!r}")
        fields = encode_update(spelling, update)["relationship"]
        encoded.append(message("authzed.api.v1.Relationship")(**fields).SerializeToString())
    count, size = len(encoded), sum(map(len, encoded))
    if count > _MAX_CONTEXTUAL or size > _MAX_CONTEXTUAL_BYTES:
        raise InvalidRequest(
            f"the query has {count} contextual relationships with {size} bytes, but the limits are {_MAX_CONTEXTUAL} and "
            f"{_MAX_CONTEXTUAL_BYTES}; send fewer, or store them"
        )
    if not encoded:
        return ()
    # By the count, a node notices a list that has lost a part on its way.
    return [("x-quorate-relationship-count", str(count)), *((_RepeatedName("quorate-relationship-bin"), it) for it in encoded)]


class _RepeatedName(str):
    """Equals no other name. OpenTelemetry puts the metadata into a dictionary, which would keep only the last relationship."""

    def __eq__(self, other: object) -> bool:
        return self is other

    def __ne__(self, other: object) -> bool:
        return self is not other

    def __hash__(self) -> int:
        return id(self)


def decode_relationship(spelling: Spelling, stored: Any) -> Relationship[Reference]:
    caveat = stored.optional_caveat
    return Relationship(
        spelling.reference(stored.resource),
        stored.relation,
        spelling.reference(stored.subject.object, stored.subject.optional_relation),
        caveat.caveat_name or None,
        MessageToDict(caveat.context) if caveat.caveat_name else None,
        decode_time(stored.optional_expires_at) if stored.HasField("optional_expires_at") else None,
    )


def encode_match(spelling: Spelling, match: Match) -> dict[str, Any]:
    encoded: dict[str, Any] = {}
    if match.resource_type is not ...:
        encoded["resource_type"] = required(match.resource_type, "resource type")
    if match.resource is not ...:
        resource = spelling.object(match.resource)
        if encoded.setdefault("resource_type", resource["object_type"]) != resource["object_type"]:
            raise InvalidRequest(f"{match.resource!r} is not of the type {match.resource_type}")
        encoded["optional_resource_id"] = resource["object_id"]
    if match.relation is not ...:
        encoded["optional_relation"] = required(match.relation, "relation")
    if match.subject is not ...:
        subject = spelling.subject(match.subject)
        encoded["optional_subject_filter"] = {
            "subject_type": subject["object"]["object_type"],
            "optional_subject_id": subject["object"]["object_id"],
            "optional_relation": {"relation": subject.get("optional_relation", "")},
        }
    if not encoded:
        raise InvalidRequest("matching() needs a resource, a resource type, a relation or a subject")
    return encoded


def encode_precondition(spelling: Spelling, precondition: Precondition) -> dict[str, Any]:
    operation = "OPERATION_MUST_MATCH" if precondition.exists else "OPERATION_MUST_NOT_MATCH"
    return {"operation": operation, "filter": encode_match(spelling, precondition.match)}


def encode_time(moment: datetime) -> Any:
    since = in_utc(moment) - _EPOCH
    return message("google.protobuf.Timestamp")(seconds=since.days * 86400 + since.seconds, nanos=since.microseconds * 1000)


def decode_time(timestamp: Any) -> datetime:
    return _EPOCH + timedelta(seconds=timestamp.seconds, microseconds=timestamp.nanos // 1000)


def encode_context(context: Context | None) -> Any:
    if not context:
        return None
    struct = message("google.protobuf.Struct")()
    struct.update(_as_json(context))
    return struct


def _as_json(given: object) -> Any:
    if given is None or isinstance(given, bool | str) or isinstance(given, float) and math.isfinite(given):
        return given
    if isinstance(given, int):
        # The API's numbers are doubles, which would round a larger integer. The point makes it a number even in `any`.
        return given if abs(given) < 2**53 else f"{int(given)}."
    if isinstance(given, Decimal) and given.is_finite():
        return _as_json(int(given) if given == given.to_integral_value() else float(given))
    if isinstance(given, bytes):
        return base64.b64encode(given).decode()
    if isinstance(given, Mapping):
        return {key: _as_json(item) for key, item in given.items()}
    if isinstance(given, list | tuple | set | frozenset):
        return [_as_json(item) for item in given]
    if isinstance(given, datetime):
        return time_text(given)
    if isinstance(given, timedelta):
        return duration_text(given)
    if isinstance(given, UUID | IPv4Address | IPv6Address):
        return str(given)
    raise InvalidRequest(f"{given!r} cannot be a value for a caveat")
