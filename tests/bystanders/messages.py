"""The data of each store, and the requests that bystanders and disturbers send."""

from collections.abc import Iterator
from functools import cache

from authzed.api import v1
from authzed.api.v1.permission_service_pb2 import ImportBulkRelationshipsRequest
from harness.http2 import short_field

PERMISSIONS = "/authzed.api.v1.PermissionsService/"
CHECK, WRITE = f"{PERMISSIONS}CheckPermission", f"{PERMISSIONS}WriteRelationships"
SUSPEND = "/quorate.v1.SuspensionService/Suspend"
TOUCH, DELETE = v1.RelationshipUpdate.OPERATION_TOUCH, v1.RelationshipUpdate.OPERATION_DELETE
ALLOWED = v1.CheckPermissionResponse.PERMISSIONSHIP_HAS_PERMISSION
FAST, CONSISTENT = v1.Consistency(minimize_latency=True), v1.Consistency(fully_consistent=True)

# Edges hold `doc` and `group`. Most writes go to `log`.
SCHEMA = """definition user {}
definition group { relation member: user | group#member }
definition doc {
    relation viewer: user | group#member
    permission view = viewer
}
definition log { relation viewer: user }
"""
# A lookup that visits fewer than 1,000 objects is exempt from the limits on memory.
STAFF, SHORT_LIST, NESTED_GROUPS = 2_000, 10, 16
# Stands for a number in an encoded request. To replace it costs far less than to encode another request.
SERIAL = "SERIAL__"


def document(number: int) -> str:
    return f"doc:{number:036}"


def relationships(documents: int) -> Iterator[str]:
    """The users u0, u1, … view all numbered documents, bob views a few, and deep views doc:deep through nested groups."""
    yield from (f"group:staff#member@user:u{number}" for number in range(STAFF))
    yield from (f"{document(number)}#viewer@group:staff#member" for number in range(documents))
    yield from (f"{document(number)}#viewer@user:bob" for number in range(SHORT_LIST))
    yield from (f"group:g{number}#member@group:g{number + 1}#member" for number in range(1, NESTED_GROUPS))
    yield from ("doc:deep#viewer@group:g1#member", f"group:g{NESTED_GROUPS}#member@user:deep")


def reference(name: str) -> v1.ObjectReference:
    kind, _, object_id = name.partition(":")
    return v1.ObjectReference(object_type=kind, object_id=object_id)


def subject(user: str) -> v1.SubjectReference:
    return v1.SubjectReference(object=reference(f"user:{user}"))


def viewer(resource: str, user: str) -> v1.Relationship:
    return v1.Relationship(resource=reference(resource), relation="viewer", subject=subject(user))


def write(*changed: v1.Relationship, operation: int = TOUCH) -> v1.WriteRelationshipsRequest:
    return v1.WriteRelationshipsRequest(updates=[v1.RelationshipUpdate(operation=operation, relationship=it) for it in changed])


def check(resource: str, user: str, consistency: v1.Consistency = FAST) -> v1.CheckPermissionRequest:
    return v1.CheckPermissionRequest(
        consistency=consistency, resource=reference(resource), permission="view", subject=subject(user)
    )


def documents_of(user: str, consistency: v1.Consistency = FAST, **paging: object) -> v1.LookupResourcesRequest:
    return v1.LookupResourcesRequest(
        consistency=consistency, resource_object_type="doc", permission="view", subject=subject(user), **paging
    )


def suspension(user: str) -> bytes:
    return short_field(1, reference(f"user:{user}").SerializeToString()) + short_field(2, b"left")


def numbered(template: bytes, serial: int) -> bytes:
    return template.replace(SERIAL.encode(), b"%08d" % serial)


def thousand_relationships() -> list[v1.Relationship]:
    """Their ids are as long as UUIDs. One of them concerns the edges."""
    logs = [viewer(f"log:{SERIAL}{number:028}", f"{number:028}{SERIAL}") for number in range(999)]
    return [*logs, viewer(f"doc:new{SERIAL}", "author")]


@cache
def bulk_write() -> bytes:
    """A template for `numbered`."""
    return bytes(write(*thousand_relationships()).SerializeToString())


@cache
def import_batch() -> bytes:
    """A template for `numbered`."""
    return bytes(ImportBulkRelationshipsRequest(relationships=thousand_relationships()).SerializeToString())
