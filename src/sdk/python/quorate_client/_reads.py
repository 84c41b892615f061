"""The flows of checks, lists, filters and watches."""

import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal

from ._api import method
from ._base import BaseClient, Zookies, seconds
from ._columns import Column, as_column, encode_column
from ._endpoints import LOG
from ._errors import Denied, InvalidRequest, QuorateError, from_status, is_reset, unavailable
from ._explanations import Explanation, decode_explanation
from ._references import Id, Name, Reference
from ._relationships import (
    Context,
    ContextualRelationships,
    Match,
    Relationship,
    Update,
    decode_relationship,
    encode_context,
    encode_contextual,
    encode_match,
)
from ._results import Answers, Change, Decision, Everyone, Filter
from ._retries import Backoff, await_addresses, call_hedged, connected
from ._steps import Emit, Flow, ItemFlow, Metadata, Receive, Subscribe, Wait

_CHECK_ALLOWS, _LOOKUP_ALLOWS, _OPERATION_DELETE, _ALWAYS_DENIED = 2, 1, 3, 2
_CHECKS_PER_CALL, _PAGE_SIZE = 10_000, 1_000
# A watch that a node has accepted, and that has lasted this long, was no failed attempt.
_SERVED_SECONDS = 1
# A node that has news sends a message within a second. gRPC ends a connection whose ping has no answer for five.
_STALLED_SECONDS = 4
# How long streams may time out while a change waits. A node that is cut off is silent too, until it ends its watches.
_BEHIND_SECONDS = 35
# A watch reads nothing while it asks for the cluster's zookie, so that call does not get the client's timeout.
_ZOOKIE_SECONDS = 2
_STALLED = "the watch's streams keep timing out without the next change, which may be too large for the link or a proxy's timeout"
_DIALECTS = ("postgresql", "mysql", "sqlite", "elasticsearch")


def _query(client: BaseClient, resource: Name, permission: str, subject: Name, context: Context | None) -> dict[str, Any]:
    fields = {"resource": client._spelling.object(resource), "subject": client._spelling.subject(subject)}
    return {**fields, "permission": permission, "context": encode_context(context)}


def _ask(
    client: BaseClient, name: str, fields: dict[str, Any], consistency: object, contextual: Metadata, timeout: float | None
) -> Flow[Any]:
    """Asks the edges first, unless the check has contextual relationships, which edges refuse."""
    if contextual:
        return (yield from client._read(name, {**fields, "consistency": consistency}, timeout, contextual))
    called = method(name)
    request, limit = called.request(consistency=consistency, **fields), seconds(timeout, client._timeout)
    return (yield from call_hedged(client._nodes, called, request, client._metadata, limit, client._edges)).response


def _decision(answer: Any) -> Decision:
    missing = tuple(answer.partial_caveat_info.missing_required_context)
    return Decision(answer.permissionship == _CHECK_ALLOWS, missing, answer.checked_at.token)


def _require_allowed(answer: Any, query: dict[str, Any]) -> None:
    if answer.permissionship != _CHECK_ALLOWS:
        subject, resource = (":".join(it.values()) for it in (query["subject"]["object"], query["resource"]))
        missing = tuple(answer.partial_caveat_info.missing_required_context)
        hint = f" without the context {', '.join(missing)}" if missing else ""
        denied = Denied(f"{subject} does not have the permission {query['permission']} on {resource}{hint}")
        denied.missing_context = missing
        raise denied


def check(
    self: BaseClient,
    resource: Name,
    permission: str,
    subject: Name,
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> Flow[bool]:
    """Whether the subject has the permission. False if that depends on a value that `context` lacks.

    relationships: up to 200 results of `touch`, which count for this call only, such as the groups of a login token.
    """
    query, contextual = _query(self, resource, permission, subject, context), encode_contextual(self._spelling, relationships)
    answer = yield from _ask(self, "CheckPermission", query, self._consistency(at_least), contextual, timeout)
    return bool(answer.permissionship == _CHECK_ALLOWS)


def authorize(
    self: BaseClient,
    resource: Name,
    permission: str,
    subject: Name,
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> Flow[None]:
    """Raises Denied unless the subject has the permission."""
    query, contextual = _query(self, resource, permission, subject, context), encode_contextual(self._spelling, relationships)
    _require_allowed((yield from _ask(self, "CheckPermission", query, self._consistency(at_least), contextual, timeout)), query)


def decide(
    self: BaseClient,
    resource: Name,
    permission: str,
    subject: Name,
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> Flow[Decision]:
    """Like `check`, with the missing context and the zookie of the answer."""
    query, contextual = _query(self, resource, permission, subject, context), encode_contextual(self._spelling, relationships)
    return _decision((yield from _ask(self, "CheckPermission", query, self._consistency(at_least), contextual, timeout)))


def explain(
    self: BaseClient,
    resource: Name,
    permission: str,
    subject: Name,
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> Flow[Explanation]:
    """Like `decide`, with the reasons. It costs more, and its result may name other people's relationships."""
    fields = _query(self, resource, permission, subject, context)
    fields |= {"consistency": self._consistency(at_least), "with_tracing": True}
    metadata = [("x-quorate-proof", "typed"), *encode_contextual(self._spelling, relationships)]
    answer = yield from self._read("CheckPermission", fields, timeout, metadata)
    return decode_explanation(self._spelling, _decision(answer), answer.debug_trace.check)


def _bulk_item(client: BaseClient, check: Iterable[Any], shared: Context | None) -> dict[str, Any]:
    match tuple(check):
        case (resource, permission, subject):
            return _query(client, resource, permission, subject, shared)
        case (resource, permission, subject, Mapping() as own):
            return _query(client, resource, permission, subject, {**(shared or {}), **own})
    raise InvalidRequest(f"a check is (resource, permission, subject), optionally with a dictionary as its context, not {check!r}")


def check_many(
    self: BaseClient,
    checks: Iterable[tuple[Name, str, Name] | tuple[Name, str, Name, Context]],
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> Flow[list[bool]]:
    """The answer to each (resource, permission, subject), in order. Raises if one of them cannot be answered.

    A check may have a context as its fourth part, whose values override those of `context`.
    """
    items, answers = [_bulk_item(self, one, context) for one in checks], Answers()
    consistency, contextual = self._consistency(at_least), encode_contextual(self._spelling, relationships)
    for start in range(0, len(items), _CHECKS_PER_CALL):
        batch = {"items": items[start : start + _CHECKS_PER_CALL]}
        for pair in (yield from _ask(self, "CheckBulkPermissions", batch, consistency, contextual, timeout)).pairs:
            if pair.HasField("error"):
                raise from_status(pair.error, is_read=True)
            answers.append(pair.item.permissionship == _CHECK_ALLOWS)
    return answers


def authorize_change(
    self: BaseClient,
    resource: Name,
    permission: str,
    subject: Name,
    *,
    context: Context | None = None,
    timeout: float | None = None,
) -> Flow[str]:
    """Like `authorize`, right before a change of content. Returns the zookie to store with the new content."""
    query = _query(self, resource, permission, subject, context)
    answer = yield from self._read("ContentChangeCheck", query, timeout)
    _require_allowed(answer, query)
    return str(answer.zookie.token)


def _pages[T](
    client: BaseClient,
    name: str,
    fields: dict[str, Any],
    timeout: float | None,
    convert: Callable[[Any], T | None],
    metadata: Metadata = (),
) -> ItemFlow[T]:
    """Each page is read whole before the application sees it. So an unread list holds no stream, and any node can continue it.

    The node of the previous page is asked first: another node must repeat the work for the earlier pages.
    """
    endpoint = None
    while True:
        attempt = yield from client._read_at(endpoint, name, fields, timeout, metadata)
        endpoint, page = attempt.endpoint, attempt.response
        for result in page:
            if (item := convert(result)) is not None:
                yield Emit(item)
        if len(page) < _PAGE_SIZE:
            return
        fields["optional_cursor"] = page[-1].after_result_cursor


def lookup_resources(
    self: BaseClient,
    resource_type: str,
    permission: str,
    subject: Name,
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> ItemFlow[str]:
    """The ids of the objects on which the subject has the permission. `timeout` is for each page of 1,000."""

    def convert(found: Any) -> str | None:
        return self._spelling.plain_id(found.resource_object_id) if found.permissionship == _LOOKUP_ALLOWS else None

    fields: dict[str, Any] = {"resource_object_type": resource_type, "permission": permission}
    fields |= {"subject": self._spelling.subject(subject), "optional_limit": _PAGE_SIZE}
    fields |= {"consistency": self._consistency(at_least), "context": encode_context(context)}
    return _pages(self, "LookupResources", fields, timeout, convert, encode_contextual(self._spelling, relationships))


def lookup_subjects(
    self: BaseClient,
    resource: Name,
    permission: str,
    subject_type: str,
    *,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> ItemFlow[str | Everyone]:
    """The ids of the subjects that have the permission, and an `Everyone` if a wildcard has it."""

    def convert(found: Any) -> str | Everyone | None:
        if found.subject.permissionship != _LOOKUP_ALLOWS:
            return None
        if found.subject.subject_object_id != "*":
            return self._spelling.plain_id(found.subject.subject_object_id)
        excluded = (it.subject_object_id for it in found.excluded_subjects)
        return Everyone(frozenset(self._spelling.plain_id(it) or it for it in excluded))

    fields: dict[str, Any] = {"resource": self._spelling.object(resource), "permission": permission}
    fields |= {"subject_object_type": subject_type, "optional_concrete_limit": _PAGE_SIZE}
    fields |= {"consistency": self._consistency(at_least), "context": encode_context(context)}
    return _pages(self, "LookupSubjects", fields, timeout, convert, encode_contextual(self._spelling, relationships))


def relationships(
    self: BaseClient, match: Match, *, at_least: Zookies = None, timeout: float | None = None
) -> ItemFlow[Relationship[Reference]]:
    """The stored relationships that `matching(…)` selects."""
    fields: dict[str, Any] = {"relationship_filter": encode_match(self._spelling, match), "optional_limit": _PAGE_SIZE}
    fields["consistency"] = self._consistency(at_least)
    return _pages(self, "ReadRelationships", fields, timeout, lambda it: decode_relationship(self._spelling, it.relationship))


def filter_resources(
    self: BaseClient,
    resource_type: str,
    permission: str,
    subject: Name,
    *,
    dialect: Literal["postgresql", "mysql", "sqlite", "elasticsearch"],
    id: Column | str | None = None,
    columns: Mapping[str, Column | str] | None = None,
    fixed: Mapping[str, Id | Name] | None = None,
    placeholder: str = "",
    placeholder_offset: int = 0,
    at_least: Zookies = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
    timeout: float | None = None,
) -> Flow[Filter]:
    """A condition for your database that selects the rows on which the subject has the permission.

    columns: the relations and attributes that the table has, by their names in the schema.
    fixed: selects only rows in which these columns have these values, such as one tenant's.
    """
    if dialect not in _DIALECTS:
        raise InvalidRequest(f"the dialect is {dialect!r}, not one of {_DIALECTS}")
    described = {name: as_column(column) for name, column in (columns or {}).items()}
    fields = {
        "consistency": self._consistency(at_least),
        "resource_object_type": resource_type,
        "permission": permission,
        "subject": self._spelling.subject(subject),
        "context": encode_context(context),
        "format": f"FILTER_FORMAT_{dialect.upper()}",
        "escaped_ids": self._spelling.escapes,
        "id_column": None if id is None else as_column(id).name,
        "id_type": encode_column(id) if isinstance(id, Column) else None,
        "columns": list(described),
        "column_names": {name: column.name for name, column in described.items()},
        "column_types": {name: encode_column(column) for name, column in described.items()},
        "fixed_values": {name: self._spelling.fixed_value(it) for name, it in (fixed or {}).items()},
        "placeholder": placeholder,
        "placeholder_offset": placeholder_offset,
    }
    answer = yield from self._read("FilterResources", fields, timeout, encode_contextual(self._spelling, relationships))
    sql, missing = answer.sql, tuple(answer.missing_required_context)
    condition = answer.elasticsearch_query if dialect == "elasticsearch" else sql.condition
    if not condition:
        raise QuorateError("the answer has no condition")
    if missing and answer.filter.kind == _ALWAYS_DENIED:
        raise InvalidRequest(f"this filter would select no row, because `context` lacks {', '.join(missing)}")
    return Filter(
        condition, tuple(sql.parameters), tuple(sql.parameter_names), answer.filtered_at.token, answer.incomplete, missing
    )


def watch(
    self: BaseClient, *, after: str | None = None, existing: bool = False, types: Iterable[str] = (), timeout: float | None = None
) -> ItemFlow[Change]:
    """Every change after a zookie, or from the first read on, once and in order. Resumes at another node by itself.

    existing: begin with all existing relationships. A change without updates then has the first zookie.
    timeout: raise Unavailable after this long without a node; `wait_timeout` by default.
    """
    if after and existing:
        raise InvalidRequest("a watch begins either `after` a zookie or with the `existing` relationships")
    called, limit = method("Watch"), seconds(timeout, self._wait_timeout)
    kinds = ["WATCH_KIND_INCLUDE_RELATIONSHIP_UPDATES", "WATCH_KIND_INCLUDE_CHECKPOINTS"]
    request = called.request(optional_object_types=[types] if isinstance(types, str) else types, optional_update_kinds=kinds)
    if not after and not existing:
        # Without a zookie, a watch that broke before its first message could not resume.
        after = yield from _latest_zookie(self, limit)
        yield Emit(Change((), after))
    yield from await_addresses(self._nodes, None, limit)
    history_hash, has_emitted, backoff, deadline = "", False, Backoff(self._nodes), None
    behind_since: float | None = None
    while True:
        node, metadata = self._nodes.best(), [*self._metadata, ("x-quorate-watch-history-hash", history_hash)]
        if node is None:
            raise self._nodes.unresolved()
        node = yield from connected(node, limit)
        if after:
            request.optional_start_cursor.token = after
        else:
            metadata.append(("quorate-watch-snapshot", "true"))
        headers, accepted_at, is_silent = (), time.monotonic(), True
        try:
            headers = yield Subscribe(node, called, request, metadata)
            accepted_at = time.monotonic()
            while (received := (yield Receive())) is not None:
                if received.changes_through.token:
                    after = received.changes_through.token
                    entries = received.full_revision_metadata
                    history_hash = entries[2]["history_hash"] if len(entries) > 2 and "history_hash" in entries[2] else ""
                has_emitted, is_silent, behind_since, backoff, deadline = True, False, None, Backoff(self._nodes), None
                yield Emit(Change(tuple(_update(self, it) for it in received.updates), received.changes_through.token or None))
            raise unavailable(f"{node} has ended the watch")
        except QuorateError as error:
            # A proxy may end each stream before the first checkpoint, so an idle watch cannot wait for a message.
            was_reset, lasted = is_reset(error.code, error.reason), time.monotonic() - accepted_at
            if headers and is_silent and lasted >= _STALLED_SECONDS and error.reason is None:
                if behind_since is None:
                    behind_since = time.monotonic() if (yield from _is_behind(self, after)) else None
                elif time.monotonic() - behind_since > _BEHIND_SECONDS:
                    raise unavailable(f"{_STALLED} ({error})") from error
            if was_served := (headers or was_reset) and lasted >= _SERVED_SECONDS:
                backoff, deadline = Backoff(self._nodes), None
            pause, deadline = backoff.after(error), deadline or time.monotonic() + limit
            if pause is None or has_emitted and not after or time.monotonic() + pause >= deadline:
                raise
            if error.code != "RESOURCE_EXHAUSTED" and not (was_served and was_reset):
                node.record_failure(str(error))
            LOG.info("resuming a watch after: %s", str(error))
        yield Wait(pause)


def _latest_zookie(client: BaseClient, timeout: float) -> Flow[str]:
    return str((yield from client._read("GetFloors", {}, timeout)).read_at.token)


def _is_behind(client: BaseClient, zookie: str | None) -> Flow[bool]:
    """Whether the cluster has a state after a watch's zookie. False if no node can tell, as without a quorum."""
    try:
        # The read is linearizable, so another zookie is a newer one.
        return (yield from _latest_zookie(client, _ZOOKIE_SECONDS)) != zookie
    except QuorateError:
        return False


def _update(client: BaseClient, update: Any) -> Update[Reference]:
    relationship = decode_relationship(client._spelling, update.relationship)
    return Update("delete" if update.operation == _OPERATION_DELETE else "touch", relationship)
