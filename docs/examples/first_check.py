"""Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Python.

    pip install authzed
    quorate dev --no-example &
    python first_check.py

Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.
"""

import os
import uuid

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
    SyncClient,
    WriteRelationshipsRequest,
    WriteSchemaRequest,
)
from authzed.api.v1.permission_service_pb2 import LOOKUP_PERMISSIONSHIP_HAS_PERMISSION
from grpcutil import insecure_bearer_token_credentials

ENDPOINTS = os.getenv("QUORATE_ENDPOINTS") or os.getenv("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053")
KEY = os.environ.get("QUORATE_KEY", "quorate-dev")

SCHEMA = """
definition person {}

definition report {
    relation reader: person
    permission read = reader
}
"""

# gRPC spreads the calls over the nodes, and repeats a call at the next node if one fails.
FAILOVER = """{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{"name": [{}], "retryPolicy": {
    "maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
    "retryableStatusCodes": ["UNAVAILABLE", "DEADLINE_EXCEEDED"]}}]
}"""

# Keepalive pings detect a frozen node, which keeps its connections open but never answers.
OPTIONS = [("grpc.service_config", FAILOVER), ("grpc.keepalive_time_ms", 10_000), ("grpc.http2.ping_timeout_ms", 5_000),
           ("grpc.keepalive_permit_without_calls", 1), ("grpc.http2.max_pings_without_data", 0)]
client = SyncClient(f"ipv4:{ENDPOINTS}", insecure_bearer_token_credentials(KEY), OPTIONS)
report = ObjectReference(object_type="report", object_id="q1")
ada = SubjectReference(object=ObjectReference(object_type="person", object_id="ada"))


def change(operation):
    """Makes the change, and returns its zookie."""
    relationship = Relationship(resource=report, relation="reader", subject=ada)
    update = RelationshipUpdate(operation=operation, relationship=relationship)
    # With an idempotency key, the write takes effect once, however often gRPC sends it.
    once = [("quorate-idempotency-key", str(uuid.uuid4()))]
    return client.WriteRelationships(WriteRelationshipsRequest(updates=[update]), metadata=once, timeout=5).written_at


def may_read(zookie):
    """Whether ada may read the report, in a state that has at least what the zookie saw."""
    consistency = Consistency(at_least_as_fresh=zookie)
    request = CheckPermissionRequest(resource=report, permission="read", subject=ada, consistency=consistency)
    answer = client.CheckPermission(request, timeout=5)
    return answer.permissionship == CheckPermissionResponse.PERMISSIONSHIP_HAS_PERMISSION


# Those of the reports that the subject may read, by one call.
def readable(ids, subject):
    reports = [ObjectReference(object_type="report", object_id=id) for id in ids]
    items = [CheckBulkPermissionsRequestItem(resource=one, permission="read", subject=subject) for one in reports]
    pairs = client.CheckBulkPermissions(CheckBulkPermissionsRequest(items=items), timeout=5).pairs
    allowed = CheckPermissionResponse.PERMISSIONSHIP_HAS_PERMISSION
    return [id for id, pair in zip(ids, pairs) if pair.item.permissionship == allowed]


# A page of all reports that the subject may read, and the cursor of the next one, if there may be one.
def page(subject, cursor=None, size=20):
    request = LookupResourcesRequest(resource_object_type="report", permission="read", subject=subject, optional_limit=size)
    if cursor:
        request.optional_cursor.token = cursor
    found = list(client.LookupResources(request, timeout=5))
    ids = [one.resource_object_id for one in found if one.permissionship == LOOKUP_PERMISSIONSHIP_HAS_PERMISSION]
    return ids, found[-1].after_result_cursor.token if len(found) == size else None


client.WriteSchema(WriteSchemaRequest(schema=SCHEMA), timeout=5)
granted = may_read(change(RelationshipUpdate.Operation.OPERATION_TOUCH))
listed = ",".join(readable([f"q{number}" for number in range(50)], ada))
first, cursor = page(ada, size=1)
assert first == ["q1"] and page(ada, cursor, size=1) == ([], None)
revoked = may_read(change(RelationshipUpdate.Operation.OPERATION_DELETE))
print(f"granted: {granted}, readable: {listed}, revoked: {revoked}".lower())
