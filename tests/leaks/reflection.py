"""Asks a node for all its gRPC methods, so that a new method is tested at once."""

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from grpc_client import ask
from harness.http2 import short_field

REFLECT = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
# Fields of the request, and of the response.
FILE_BY_NAME, FILE_BY_SYMBOL, LIST_SERVICES = 3, 4, 7
FILES, SERVICES = 4, 6


def values(message: bytes, *path: int) -> list[bytes]:
    """The values of a nested field, by the numbers of the fields that lead there."""
    if not path:
        return [message]
    fields = UnknownFieldSet(Empty.FromString(message))
    return [value for field in fields if field.field_number == path[0] for value in values(field.data, *path[1:])]


def methods_by_path(port: int) -> dict[str, MethodDescriptor]:
    pool, known_files = DescriptorPool(), set[str]()

    def reflect(field: int, name: str) -> bytes:
        return next(ask(port, REFLECT, short_field(field, name.encode())))

    def add_files(response: bytes) -> None:
        for file in map(FileDescriptorProto.FromString, values(response, FILES, 1)):
            for needed in file.dependency:
                if needed not in known_files:
                    add_files(reflect(FILE_BY_NAME, needed))
            if file.name not in known_files:
                pool.Add(file)
                known_files.add(file.name)

    services = [name.decode() for name in values(reflect(LIST_SERVICES, "*"), SERVICES, 1, 1)]
    for service in services:
        add_files(reflect(FILE_BY_SYMBOL, service))
    return {f"/{service}/{method.name}": method for service in services for method in pool.FindServiceByName(service).methods}
