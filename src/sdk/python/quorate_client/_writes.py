"""The flows of writes, and of the generic call.

A write that can take access away returns only when every node and edge enforces it. With `wait=True` a grant waits too, and with
`wait=False` nothing does. `reason` is recorded in the history.
"""

import hashlib
import re
import secrets
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

from google.protobuf.json_format import MessageToDict, ParseDict, ParseError

from ._api import POOL, method
from ._base import BaseClient, header, percent_encoded, seconds
from ._errors import AlreadyExists, InvalidRequest, QuorateError
from ._references import Name, Reference, Value, value
from ._relationships import (
    Context,
    Match,
    Precondition,
    Update,
    delete,
    encode_match,
    encode_precondition,
    encode_time,
    encode_update,
    touch,
)
from ._results import Deleted, DeletedObject, Resumed, Suspended, Written
from ._retries import AWAIT_HEADER
from ._steps import Flow, Metadata

# With one of these, the caller has chosen the state that a read is about.
_FRESHNESS_HEADERS = ("quorate-at", "quorate-consistency", "quorate-max-lag", "quorate-max-staleness", "quorate-zookie")


def _write(
    client: BaseClient,
    name: str,
    fields: Mapping[str, Any],
    wait: bool | None,
    reason: str | None,
    idempotency_key: str | None,
    timeout: float | None,
) -> Flow[tuple[Any, tuple[str, ...]]]:
    metadata = [
        *client._awaiting(wait),
        *header("quorate-reason", percent_encoded(reason)),
        *header("quorate-idempotency-key", idempotency_key),
    ]
    called = method(name)
    return client._send(called, called.request(**fields), metadata, timeout)


def write(
    self: BaseClient,
    updates: Iterable[Update[Name]],
    *,
    preconditions: Iterable[Precondition] = (),
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Written]:
    """Applies up to 1,000 updates, all or none, if all preconditions hold."""
    fields = {
        "updates": [encode_update(self._spelling, update) for update in updates],
        "optional_preconditions": [encode_precondition(self._spelling, it) for it in preconditions],
    }
    answer, unawaited = yield from _write(self, "WriteRelationships", fields, wait, reason, idempotency_key, timeout)
    return Written(answer.written_at.token, unawaited)


def grant(
    self: BaseClient,
    resource: Name,
    relation: str,
    subject: Name,
    *,
    caveat: str | None = None,
    caveat_context: Context | None = None,
    expires_at: datetime | None = None,
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Written]:
    """Writes one relationship, which may be a ban."""
    update = touch(resource, relation, subject, caveat=caveat, caveat_context=caveat_context, expires_at=expires_at)
    return write(self, [update], wait=wait, reason=reason, idempotency_key=idempotency_key, timeout=timeout)


def revoke(
    self: BaseClient,
    resource: Name,
    relation: str,
    subject: Name,
    *,
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Written]:
    """Deletes one relationship, if it exists. The subject keeps what other relationships allow."""
    update = delete(resource, relation, subject)
    return write(self, [update], wait=wait, reason=reason, idempotency_key=idempotency_key, timeout=timeout)


def set_relation(
    self: BaseClient,
    resource: Name,
    relation: str,
    subjects: list[Any],
    *,
    preconditions: Iterable[Precondition] = (),
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Written]:
    """Makes `subjects` the only ones in a relation of a resource. For a caveat or an expiration, give a subject as `touch(…)`."""
    # An exhausted iterator would delete all subjects, and a tuple is one name.
    if not isinstance(subjects, list):
        raise InvalidRequest(f"`subjects` must be a list, but is {subjects!r}; to delete all subjects, pass []")
    named = {"resource": self._spelling.object(resource), "relation": relation}
    encoded = []
    for subject in subjects:
        update = subject if isinstance(subject, Update) else touch(resource, relation, subject)
        touched = encode_update(self._spelling, update)["relationship"]
        if update.operation != "touch" or any(touched[name] != given for name, given in named.items()):
            raise InvalidRequest(f"a subject must be a name, or a touch(…) of this resource and relation, but is {subject!r}")
        encoded.append({name.removeprefix("optional_"): it for name, it in touched.items() if name not in named})
    conditions = [encode_precondition(self._spelling, it) for it in preconditions]
    fields = {**named, "subjects": encoded, "clear": not encoded, "preconditions": conditions}
    answer, unawaited = yield from _write(self, "SetRelation", fields, wait, reason, idempotency_key, timeout)
    return Written(answer.zookie, unawaited)


def set_attribute(
    self: BaseClient,
    object: Name,
    name: str,
    new_value: Value | Reference,
    *,
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Written]:
    """Replaces the value of an attribute, or adds a value to a set."""
    update = touch(object, name, new_value if isinstance(new_value, Reference) else value(new_value))
    return write(self, [update], wait=wait, reason=reason, idempotency_key=idempotency_key, timeout=timeout)


def delete_relationships(
    self: BaseClient,
    match: Match,
    *,
    preconditions: Iterable[Precondition] = (),
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Deleted]:
    """Deletes all relationships that `matching(…)` selects."""
    fields = {
        "relationship_filter": encode_match(self._spelling, match),
        "optional_preconditions": [encode_precondition(self._spelling, it) for it in preconditions],
    }
    answer, unawaited = yield from _write(self, "DeleteRelationships", fields, wait, reason, idempotency_key, timeout)
    return Deleted(answer.deleted_at.token, unawaited, answer.relationships_deleted_count)


def delete_object(
    self: BaseClient,
    object: Name,
    *,
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[DeletedObject]:
    """Deletes every relationship that has the object as its resource or subject, bans too."""
    fields = {"object": self._spelling.object(object)}
    answer, unawaited = yield from _write(self, "DeleteObject", fields, wait, reason, idempotency_key, timeout)
    lifted = {it.relation: it.count for it in answer.lifted_restrictions}
    return DeletedObject(answer.zookie, unawaited, answer.deleted, lifted, answer.restrictions_unknown)


def _subjects(client: BaseClient, subjects: Name | list[Name]) -> list[dict[str, str]]:
    return [client._spelling.object(subject) for subject in (subjects if isinstance(subjects, list) else [subjects])]


def suspend(
    self: BaseClient,
    subjects: Name | list[Any],
    *,
    reason: str,
    until: datetime | None = None,
    all_stores: bool = False,
    origin: str = "",
    wait: bool | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Suspended]:
    """Denies every check of a subject, or of a list of subjects. Never shortens a suspension."""
    fields = {"subjects": _subjects(self, subjects), "reason": reason, "all_stores": all_stores, "origin": origin}
    fields["until"] = None if until is None else encode_time(until)
    answer, unawaited = yield from _write(self, "Suspend", fields, wait, None, idempotency_key, timeout)
    unknown, longer = (
        tuple(str(self._spelling.reference(it)) for it in listed) for listed in (answer.unknown_subjects, answer.longer_suspended)
    )
    return Suspended(answer.zookie, unawaited, unknown, longer)


def resume(
    self: BaseClient,
    subjects: Name | list[Any],
    *,
    all_stores: bool = False,
    origin: str = "",
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Resumed]:
    """Ends the suspensions with this `origin` and `all_stores`."""
    fields = {"subjects": _subjects(self, subjects), "all_stores": all_stores, "origin": origin}
    # This takes no access away.
    wait = bool(self._wait) if wait is None else wait
    answer, unawaited = yield from _write(self, "Resume", fields, wait, reason, idempotency_key, timeout)
    return Resumed(answer.zookie, unawaited, answer.ended, len(answer.remaining))


def write_schema(
    self: BaseClient,
    schema: str,
    *,
    wait: bool | None = None,
    reason: str | None = None,
    idempotency_key: str | None = None,
    timeout: float | None = None,
) -> Flow[Written]:
    """Replaces the schema of the store."""
    answer, unawaited = yield from _write(self, "WriteSchema", {"schema": schema}, wait, reason, idempotency_key, timeout)
    return Written(answer.written_at.token, unawaited)


def create_store[C: BaseClient](
    self: C, name: str, schema: str, *, idempotency_key: str | None = None, timeout: float | None = None
) -> Flow[C]:
    """Creates a store with a schema, and returns its client. If the schema is refused, the store exists, and is empty."""
    key = _new_key() if idempotency_key is None else idempotency_key
    metadata = [*header("quorate-idempotency-key", key), *header("quorate-new-id", store_id := _store_id(name, key))]
    store, called = self.with_store(name), method("CreateStore")
    deadline = time.monotonic() + seconds(timeout, self._timeout)

    def remaining() -> float:
        return max(deadline - time.monotonic(), 0.001)

    try:
        yield from self._send(called, called.request(name=name), metadata, remaining())
    except AlreadyExists as error:
        if error.effect == "none" and idempotency_key is None:
            raise
        # The id tells whether an attempt without a response has created the store. Another's store must keep its schema.
        try:
            is_ours = (yield from store._read("GetStore", {}, remaining())).store.id == store_id
        except QuorateError as failure:
            failure.effect, failure.idempotency_key = "unknown", key
            raise
        if not is_ours:
            raise
    try:
        # A new store has no access to take away.
        yield from write_schema(store, schema, wait=False, idempotency_key=key, timeout=remaining())
    except QuorateError as error:
        error.effect = "partial"
        raise
    return store


def _new_key() -> str:
    return f"{time.time_ns() // 1_000_000:012x}-{secrets.token_hex(16)}"


def _store_id(name: str, key: str) -> str:
    """A ULID that is the same for each call with this key. It begins with the time if the key is from `_new_key`."""
    digest = hashlib.sha256(f"{name} {key}".encode()).hexdigest()
    # Without the highest bit, since a node refuses a time after the year 9999.
    number = int((key if re.match("[0-9a-f]{12}-", key) else digest)[:12] + digest[12:32], 16) % 2**127
    return "".join("0123456789ABCDEFGHJKMNPQRSTVWXYZ"[number >> shift & 31] for shift in range(125, -1, -5))


def call(
    self: BaseClient,
    name: str,
    request: Mapping[str, Any] | Sequence[Mapping[str, Any]] | None = None,
    *,
    metadata: Mapping[str, str | bytes] | Metadata = (),
    wait: bool | None = None,
    timeout: float | None = None,
) -> Flow[Any]:
    """Makes any call of the API, such as `call("ListStores")`, with messages as JSON. A stream is a list. Ids are not escaped."""
    try:
        called = method(name)
    except KeyError:
        raise InvalidRequest(f"the API has no method {name!r}") from None
    if called.path.endswith(("/Watch", "/Follow")):
        raise InvalidRequest(f"{name} never ends: use watch()")

    def parse(given: Any) -> Any:
        try:
            parsed = ParseDict(given or {}, called.request(), descriptor_pool=POOL)
        except ParseError as error:
            raise InvalidRequest(f"{name}: {error}") from None
        has_freshness = any(header_name in _FRESHNESS_HEADERS for header_name, _ in pairs)
        field = parsed.DESCRIPTOR.fields_by_name.get("consistency")
        if field and field.message_type and not parsed.HasField("consistency") and not has_freshness:
            parsed.MergeFrom(called.request(consistency=self._default_consistency))
        return parsed

    pairs = list(metadata.items() if isinstance(metadata, Mapping) else metadata)
    if (called.can_revoke or wait) and AWAIT_HEADER not in dict(pairs):
        pairs += self._awaiting(wait)
    parsed = [parse(it) for it in request or ()] if called.streams_requests else parse(request)
    answer, _ = yield from self._send(called, parsed, pairs, timeout)
    if called.streams_responses:
        return [MessageToDict(it, descriptor_pool=POOL) for it in answer]
    return MessageToDict(answer, descriptor_pool=POOL)
