"""Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Python.

    pip install authzed
    quorate dev --no-example &
    python first_check.py

Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.
"""

import os
import sys

from authzed.api.v1 import (
    CheckBulkPermissionsRequest,
    CheckBulkPermissionsRequestItem,
    CheckPermissionRequest,
    CheckPermissionResponse,
    Consistency,
    LookupResourcesRequest,
    ObjectReference,
    Relationship,
    RelationshipUpdate,
    SubjectReference,
    WriteRelationshipsRequest,
    WriteSchemaRequest,
)
from authzed.api.v1.permission_service_pb2 import LOOKUP_PERMISSIONSHIP_HAS_PERMISSION
from authzed.api.v1.permission_service_pb2_grpc import PermissionsServiceStub
from authzed.api.v1.schema_service_pb2_grpc import SchemaServiceStub

sys.path.insert(0, os.path.dirname(__file__))  # for when another program loads this file
from quorate_connection import call, connect, revoke

ENDPOINTS = os.getenv("QUORATE_ENDPOINTS") or os.getenv("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053")
KEY = os.environ.get("QUORATE_KEY", "quorate-dev")

SCHEMA = """
definition person {}

definition report {
    relation reader: person
    permission read = reader
}
"""

channel = connect(ENDPOINTS, KEY)
client = PermissionsServiceStub(channel)
report = ObjectReference(object_type="report", object_id="q1")
ada = SubjectReference(object=ObjectReference(object_type="person", object_id="ada"))


def change(operation):
    relationship = Relationship(resource=report, relation="reader", subject=ada)
    return WriteRelationshipsRequest(updates=[RelationshipUpdate(operation=operation, relationship=relationship)])


def may_read(zookie):
    """Whether ada may read the report, in a state that has at least what the zookie saw."""
    consistency = Consistency(at_least_as_fresh=zookie)
    request = CheckPermissionRequest(resource=report, permission="read", subject=ada, consistency=consistency)
    answer = call(client.CheckPermission, request)
    return answer.permissionship == CheckPermissionResponse.PERMISSIONSHIP_HAS_PERMISSION


# Those of the reports that the subject may read, by one call.
def readable(ids, subject):
    reports = [ObjectReference(object_type="report", object_id=id) for id in ids]
    items = [CheckBulkPermissionsRequestItem(resource=one, permission="read", subject=subject) for one in reports]
    pairs = call(client.CheckBulkPermissions, CheckBulkPermissionsRequest(items=items)).pairs
    allowed = CheckPermissionResponse.PERMISSIONSHIP_HAS_PERMISSION
    return [id for id, pair in zip(ids, pairs) if pair.item.permissionship == allowed]


# A page of all reports that the subject may read, and the cursor of the next one, if there may be one.
def page(subject, cursor=None, size=20):
    request = LookupResourcesRequest(resource_object_type="report", permission="read", subject=subject, optional_limit=size)
    if cursor:
        request.optional_cursor.token = cursor
    found = call(client.LookupResources, request)
    ids = [one.resource_object_id for one in found if one.permissionship == LOOKUP_PERMISSIONSHIP_HAS_PERMISSION]
    return ids, found[-1].after_result_cursor.token if len(found) == size else None


call(SchemaServiceStub(channel).WriteSchema, WriteSchemaRequest(schema=SCHEMA))
granted = may_read(call(client.WriteRelationships, change(RelationshipUpdate.OPERATION_TOUCH)).written_at)
listed = ",".join(readable([f"q{number}" for number in range(50)], ada))
first, cursor = page(ada, size=1)
assert first == ["q1"] and page(ada, cursor, size=1) == ([], None)
revoked = may_read(revoke(client.WriteRelationships, change(RelationshipUpdate.OPERATION_DELETE)).written_at)
print(f"granted: {granted}, readable: {listed}, revoked: {revoked}".lower())
