"""All that the application says to Quorate. Objects are written `type:id`."""

import json
import uuid
from collections.abc import Sequence

import grpc
from authzed.api import v1
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from grpcutil import insecure_bearer_token_credentials

# gRPC spreads the calls over the nodes, and repeats a call at the next node if one fails.
RETRY = {"maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
         "retryableStatusCodes": ["UNAVAILABLE", "DEADLINE_EXCEEDED"]}
FAILOVER = {"loadBalancingConfig": [{"round_robin": {}}], "methodConfig": [{"name": [{}], "retryPolicy": RETRY}]}
TIMEOUT_SECONDS = 10
# An awaited write waits 10.5 seconds for a node that is down.
AWAIT_SECONDS = 20

Relationship = tuple[str, str, str]  # resource, relation, subject


def reference(name: str) -> v1.ObjectReference:
    object_type, object_id = name.split(":")
    return v1.ObjectReference(object_type=object_type, object_id=object_id)


def subject(name: str) -> v1.SubjectReference:
    return v1.SubjectReference(object=reference(name))


def update(operation: str, resource: str, relation: str, holder: str) -> v1.RelationshipUpdate:
    relationship = v1.Relationship(resource=reference(resource), relation=relation, subject=subject(holder))
    return v1.RelationshipUpdate(operation=operation, relationship=relationship)


def all_of(resource: str) -> v1.RelationshipFilter:
    resource_type, resource_id = resource.split(":")
    return v1.RelationshipFilter(resource_type=resource_type, optional_resource_id=resource_id)


class Permissions:
    def __init__(self, endpoints: str, key: str, store: str) -> None:
        options = [("grpc.service_config", json.dumps(FAILOVER))]
        self.client = v1.SyncClient(f"ipv4:{endpoints}", insecure_bearer_token_credentials(key), options)
        # SpiceDB's client does not know Quorate's own calls, so a node describes them.
        self.channel = grpc.secure_channel(f"ipv4:{endpoints}", insecure_bearer_token_credentials(key), options)
        self.descriptors = DescriptorPool(ProtoReflectionDescriptorDatabase(self.channel))
        self.store = [("quorate-store", store)]

    def once(self) -> list[tuple[str, str]]:
        """Metadata for one write, which takes effect once however often gRPC sends it."""
        return [*self.store, ("quorate-idempotency-key", str(uuid.uuid4()))]

    def allows(self, user: str, permission: str, resource: str, zookie: str | None = None) -> bool:
        """Answers from a state that is at least as new as the zookie, or else from the newest state."""
        fresh = v1.Consistency(at_least_as_fresh=v1.ZedToken(token=zookie)) if zookie else v1.Consistency(fully_consistent=True)
        request = v1.CheckPermissionRequest(
            resource=reference(resource), permission=permission, subject=subject(f"user:{user}"), consistency=fresh)
        answer = self.client.CheckPermission(request, metadata=self.store, timeout=TIMEOUT_SECONDS)
        return answer.permissionship == v1.CheckPermissionResponse.PERMISSIONSHIP_HAS_PERMISSION

    def visible_notes(self, user: str) -> tuple[str, list[str]]:
        """A condition in SQL for the notes that the user may view, and its parameters."""
        method = self.descriptors.FindServiceByName("quorate.v1.FilterService").methods_by_name["FilterResources"]
        request, response = GetMessageClass(method.input_type), GetMessageClass(method.output_type)
        path = "/quorate.v1.FilterService/FilterResources"
        call = self.channel.unary_unary(path, request.SerializeToString, response.FromString)
        question = request(
            resource_object_type="note", permission="view", subject={"object": {"object_type": "user", "object_id": user}},
            columns=["org", "owner"], format="FILTER_FORMAT_SQLITE", consistency={"fully_consistent": True})
        sql = call(question, metadata=self.store, timeout=TIMEOUT_SECONDS).sql
        return sql.condition, list(sql.parameters)

    def grant(self, relationships: Sequence[Relationship], if_new: str | None = None) -> str:
        """Writes all relationships or none, and returns the zookie. Fails if the object `if_new` already has a relationship."""
        request = v1.WriteRelationshipsRequest(updates=[update("OPERATION_TOUCH", *one) for one in relationships])
        if if_new:
            request.optional_preconditions.add(operation="OPERATION_MUST_NOT_MATCH", filter=all_of(if_new))
        return self.client.WriteRelationships(request, metadata=self.once(), timeout=TIMEOUT_SECONDS).written_at.token

    def revoke(self, relationships: Sequence[Relationship]) -> bool:
        """Deletes the relationships, and waits. True if no node or edge can allow anything by them any more."""
        request = v1.WriteRelationshipsRequest(updates=[update("OPERATION_DELETE", *one) for one in relationships])
        metadata = [*self.once(), ("quorate-await", "required")]
        try:
            self.client.WriteRelationships(request, metadata=metadata, timeout=AWAIT_SECONDS)
        except grpc.RpcError as error:
            # The deletion is stored, but the deadline came before every node and edge had it.
            if ("quorate-enforced", "false") in (error.trailing_metadata() or ()):
                return False
            raise
        return True

    def forget(self, resource: str) -> None:
        request = v1.DeleteRelationshipsRequest(relationship_filter=all_of(resource))
        self.client.DeleteRelationships(request, metadata=self.once(), timeout=TIMEOUT_SECONDS)
