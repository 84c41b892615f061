"""The requests that the benchmark sends over gRPC, beyond those of `grpc_client`, and the parts of its JSON bodies."""

import itertools
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from grpc_client import MINIMIZE_LATENCY, TOUCH, Client, expect, field, fields, reference, relationship, subject

DELETE = 3
# The field of a check that asks for an explanation.
EXPLAINED = field(6, 1)


def amount(context_field: int) -> bytes:
    """A context under which the caveat `below` holds."""
    return field(context_field, field(1, field(1, "amount") + field(2, field(2, 5.0))))


def bulk_check(pairs: Iterable[tuple[str, str]]) -> bytes:
    """Asks whether each resource can be viewed by its user."""
    items = (field(1, reference(resource)) + field(2, "view") + field(3, subject(user)) for resource, user in pairs)
    return MINIMIZE_LATENCY + b"".join(field(2, item) for item in items)


def updates(relationships: Iterable[tuple[str, str, str]], operation: int = TOUCH) -> bytes:
    """A write of relationships, each a resource, a relation and a user."""
    return b"".join(field(1, field(1, operation) + field(2, relationship(*each))) for each in relationships)


def answered(client: Client, request: bytes) -> bytes:
    """The only message of a response."""
    response = client.call(request)
    expect(f"responses to {client.method}", len(response), 1)
    return response[0]


@dataclass(frozen=True)
class Lookup:
    """A request with many results. `cursor_field` is that of a result; in a request, the cursor follows the limit."""

    method: str
    request: bytes
    limit_field: int
    cursor_field: int

    def page(self, size: int, cursor: bytes = b"") -> bytes:
        return self.request + field(self.limit_field, size) + (field(self.limit_field + 1, cursor) if cursor else b"")

    def count(self, clients: Sequence[Client], size: int = 0, after_page: Callable[[int], object] = id) -> int:
        """The number of results: in one stream, or in pages of `size` that go to the clients in turn. `after_page` gets the
        number of results so far."""
        if not size:
            return len(clients[0].call(self.request))
        count, cursor, turns = 0, b"", itertools.cycle(clients)
        while len(page := next(turns).call(self.page(size, cursor))) == size:
            count, cursor = count + size, fields(page[-1])[self.cursor_field]
            after_page(count)
        return count + len(page)


def resources(user: str, permission: str = "view", kind: str = "doc", context: bytes = b"") -> Lookup:
    request = MINIMIZE_LATENCY + field(2, kind) + field(3, permission) + field(4, subject(user))
    return Lookup("LookupResources", request + context, limit_field=6, cursor_field=5)


def subjects(resource: str, context: bytes = b"") -> Lookup:
    request = MINIMIZE_LATENCY + field(2, reference(resource)) + field(3, "view") + field(4, "user")
    return Lookup("LookupSubjects", request + context, limit_field=7, cursor_field=8)


def children(folder: str) -> Lookup:
    """Reads the relationships of documents whose subject is the folder."""
    by_subject = field(1, "doc") + field(4, field(1, "folder") + field(2, folder))
    return Lookup("ReadRelationships", MINIMIZE_LATENCY + field(2, by_subject), limit_field=3, cursor_field=3)


# --- JSON

Json = dict[str, object]


def authzed_object(name: str) -> Json:
    kind, _, identifier = name.partition(":")
    return {"objectType": kind, "objectId": identifier}


def authzen_entity(name: str) -> Json:
    """A name without an id stands for a type."""
    kind, _, identifier = name.partition(":")
    return {"type": kind, "id": identifier} if identifier else {"type": kind}


def authzen_query(resource: str, user: str = "user:ann") -> Json:
    return {"subject": authzen_entity(user), "action": {"name": "view"}, "resource": authzen_entity(resource)}


def tuple_key(resource: str, user: str = "user:ann", relation: str = "view") -> Json:
    return {"object": resource, "relation": relation, "user": user}
