"""A request for any method: the request takes those fields of one example that fit."""

from contextlib import suppress
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.message import Message
from reflection import methods_by_path
from servers import ANN, GRANT, OPENFGA_MODEL, SCHEMA, UPDATES, Servers, reference

ABSENT_STORE_ID = "01ARZ3NDEKTSV4RRFFQ6000000"
CHECK = {"resource": reference("document", "wide"), "permission": "view", "subject": ANN}
TUPLE = {"user": "user:ann", "relation": "viewer", "object": "document:wide"}
FILTER = {"resource_type": "document", "optional_subject_filter": {"subject_type": "user", "optional_subject_id": "ann"}}
NOBODY, QUESTIONS = reference("user", "nobody"), [{"resource_type": "document"}]
FIELDS: dict[str, object] = {
    **CHECK,
    **OPENFGA_MODEL,
    **dict.fromkeys(["relationship_filter", "optional_relationship_filter", "filter"], FILTER),
    **dict.fromkeys(["resource_object_type", "definition_name", "type"], "document"),
    **dict.fromkeys(["schema", "comparison_schema"], SCHEMA),
    **dict.fromkeys(["relation", "relation_name"], "viewer"),
    **dict.fromkeys(["store", "source"], "absent"),
    "subject_object_type": "user",
    "permission_name": "view",
    "items": [CHECK] * 60,
    "updates": UPDATES,
    "relationships": [GRANT | {"resource": reference("document", "absent")}],
    "subjects": [NOBODY],
    "reason": "a test",
    "name": "spare",
    "dry_run": True,
    "node_id": 77,
    "questions": QUESTIONS,
    "scope": {"questions": QUESTIONS, "knows_suspensions": True},
    "files": [{"name": "a.zed", "text": SCHEMA}],
    "list_services": "*",
    "user": "user:ann",
    "tuple_key": TUPLE,
    "user_filters": [{"type": "user"}],
    "checks": [{"tuple_key": TUPLE, "correlation_id": "1"}],
    "writes": {"tuple_keys": [TUPLE], "on_duplicate": "ignore"},
}
FIELDS_BY_METHOD: dict[str, dict[str, object]] = {
    # These would destroy the data, or add to it with each call.
    "DeleteRelationships": {"relationship_filter": {"resource_type": "document", "optional_resource_id": "absent"}},
    "DeleteObject": {"object": NOBODY},
    "SetRelation": {"resource": NOBODY, "clear": True},
    "MoveRelation": {"dry_run": True},
    "BeginJob": {"metadata_json": "!"},
    "DeleteStore": {"store_id": ABSENT_STORE_ID},
    "CreateStore": {"name": "!"},
    "UpdateStore": {"name": "fga"},
    "StartShadow": {"schema": {}},
    "WriteAuthorizationModel": {"type_definitions": [{"type": "user"}, {"type": "user"}]},
    # These would get no answer.
    "ListUsers": {"object": {"type": "document", "id": "wide"}},
    "Expand": {"tuple_key": {"relation": "viewer", "object": "document:wide"}},
    "ListStores": {"name": ""},
    "ListSources": {"source": ""},
    "CheckUnderSchema": {"schema": {"text": SCHEMA}},
}


class Examples:
    def __init__(self, servers: Servers) -> None:
        self.methods = methods_by_path(servers.node)
        self.fields = FIELDS | {
            "optional_start_cursor": {"token": servers.first_zookie},
            "zookie": servers.first_zookie,
            "store_id": servers.store_id,
            "authorization_model_id": servers.model_id,
            "id": servers.model_id,
        }

    def request(self, path: str, **fields: object) -> Message:
        method = self.methods[path]
        request_type = message_factory.GetMessageClass(method.input_type)
        request = request_type()
        for name, value in (self.fields | FIELDS_BY_METHOD.get(method.name, {}) | fields).items():
            with suppress(json_format.ParseError):
                request.MergeFrom(json_format.ParseDict({name: value}, request_type(), ignore_unknown_fields=True))
        return request

    def encoded(self, path: str, **fields: object) -> bytes:
        return bytes(self.request(path, **fields).SerializeToString())

    def json(self, service: str, method: str) -> bytes:
        path = next(path for path in self.methods if path.endswith(f".{service}/{method}"))
        return str(json_format.MessageToJson(self.request(path), preserving_proto_field_name=True, indent=None)).encode()

    def decode_response(self, path: str, message: bytes) -> Any:
        return message_factory.GetMessageClass(self.methods[path].output_type).FromString(message)
