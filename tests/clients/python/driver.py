"""The Python driver of the failover test: reads commands from failover.py, and makes the calls through
docs/examples/quorate_connection.py.
"""

import sys
from pathlib import Path

import grpc
from authzed.api import v1
from authzed.api.v1.permission_service_pb2_grpc import PermissionsServiceStub
from quorate_connection import call, connect, revoke

endpoints, key, store, ca = sys.argv[1:]
client = PermissionsServiceStub(connect(endpoints, key, store, Path(ca).read_bytes() if ca else None))
ada = v1.SubjectReference(object=v1.ObjectReference(object_type="person", object_id="ada"))


def run(verb: str, report: v1.ObjectReference) -> str:
    if verb == "check":
        full = v1.Consistency(fully_consistent=True)
        request = v1.CheckPermissionRequest(resource=report, permission="reader", subject=ada, consistency=full)
        answer = call(client.CheckPermission, request)
        return "allowed" if answer.permissionship == answer.PERMISSIONSHIP_HAS_PERMISSION else "denied"
    send, operation = (call, "OPERATION_CREATE") if verb == "grant" else (revoke, "OPERATION_DELETE")
    relationship = v1.Relationship(resource=report, relation="reader", subject=ada)
    send(client.WriteRelationships, v1.WriteRelationshipsRequest(updates=[{"operation": operation, "relationship": relationship}]))
    return "done"


for line in sys.stdin:
    verb, name = line.split()
    try:
        print(run(verb, v1.ObjectReference(object_type="report", object_id=name)), flush=True)
    except grpc.RpcError as error:
        print("error", error.code().value[0], error.details(), flush=True)
