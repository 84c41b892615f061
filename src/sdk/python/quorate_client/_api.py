"""The messages and methods of Quorate's API.

They are loaded into a private pool, since generated modules would collide with those of SpiceDB's client `authzed`, and would
demand a recent protobuf.
"""

from dataclasses import dataclass
from functools import cache, cached_property
from importlib.resources import files
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message_factory import GetMessageClass

_FILES = FileDescriptorSet.FromString(files("quorate_client").joinpath("api.binpb").read_bytes()).file
POOL = DescriptorPool()
for _file in _FILES:
    POOL.AddSerializedFile(_file.SerializeToString())

# A method that is in neither list counts as a write that is unsafe to repeat.
_READ_PREFIXES = (
    "BulkCheck", "BulkExport", "Check", "Computable", "ContentChangeCheck", "Dependent", "Diff", "Expand",
    "ExperimentalComputable", "ExperimentalCount", "ExperimentalDependent", "ExperimentalDiff", "ExperimentalReflect", "Export",
    "Filter", "Get", "List", "Lookup", "Overview", "Plan", "Read", "Reflect", "Status", "Validate", "Wait", "Watch",
)  # fmt: skip
_KEYED_WRITES = (
    "CreateStore", "DeleteObject", "DeleteRelationships", "ExperimentalRegisterRelationshipCounter",
    "ExperimentalUnregisterRelationshipCounter", "KeepSchema", "ReplaceSchema", "Resume", "SetRelation", "Suspend",
    "UndoRelationships", "WriteRelationships", "WriteSchema",
)  # fmt: skip
# The writes that can take access away, and obey `quorate-await`.
_AWAITED_WRITES = (
    "BulkImportRelationships", "DeleteObject", "DeleteRelationships", "FinishRollout", "ImportBulkRelationships", "ReleaseSchema",
    "ReplaceSchema", "RetireSchema", "SetFloors", "SetPointMode", "SetRelation", "SetStoreState", "StartRollout",
    "StepRollout", "StopRollout", "Suspend", "UndoRelationships", "WriteRelationships", "WriteSchema",
)  # fmt: skip


@dataclass(frozen=True)
class Method:
    path: str
    request: Any
    response: Any
    is_read: bool
    takes_idempotency_key: bool = False
    streams_requests: bool = False
    streams_responses: bool = False

    @cached_property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def can_revoke(self) -> bool:
        return self.name in _AWAITED_WRITES


@cache
def message(name: str) -> Any:
    """The class of a message, such as `google.rpc.Status`."""
    return GetMessageClass(POOL.FindMessageTypeByName(name))


@cache
def method(name: str) -> Method:
    """The method `ListStores` or `quorate.v1.StoreService/ListStores`. Raises KeyError if there is none."""
    for file in _FILES:
        for service in file.service:
            for found in service.method:
                path = f"{file.package}.{service.name}/{found.name}"
                if name in (found.name, path):
                    request, response = message(found.input_type[1:]), message(found.output_type[1:])
                    is_read, takes_key = found.name.startswith(_READ_PREFIXES), found.name in _KEYED_WRITES
                    streams = found.client_streaming, found.server_streaming
                    return Method(f"/{path}", request, response, is_read, takes_key, *streams)
    raise KeyError(name)


# Only whether a node responds matters, so neither message needs a field.
HEALTH = Method("/grpc.health.v1.Health/Check", Empty, Empty, is_read=True)
