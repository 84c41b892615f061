"""gRPC clients for the two servers under comparison: `spicedb serve-testing` and Quorate. `fresh()` gives each an empty
store. Calls name a service and a method; an error response raises `Refused`.
"""

import atexit
import os
import re
import resource
import subprocess
import uuid

import grpc
from authzed.api.v1 import DeleteRelationshipsRequest, ReadSchemaRequest, RelationshipFilter, WriteSchemaRequest
from google.protobuf import descriptor_pool, message_factory
from google.rpc import error_details_pb2, status_pb2

from answer import Refused

DEADLINE_SECONDS = 5
START_SECONDS = 20
MEMORY_BYTES = 3 << 30
PACKAGE = "authzed.api.v1"
DOMAIN = "authzed.com"


def reason_of(details):
    """SpiceDB's reason in the ErrorInfo among the details of a status. Quorate has reasons of its own, under its own domain,
    where SpiceDB has none: those are nothing here.
    """
    for detail in details:
        info = error_details_pb2.ErrorInfo()
        if detail.Unpack(info) and info.domain == DOMAIN:
            return info.reason
    return ""


def refused(error):
    for key, value in error.trailing_metadata() or ():
        if key == "grpc-status-details-bin":
            reason = reason_of(status_pb2.Status.FromString(value).details)
            return Refused(error.code().name, error.details(), reason)
    return Refused(error.code().name, error.details(), "")


def _response_class(service, method):
    found = descriptor_pool.Default().FindServiceByName(f"{PACKAGE}.{service}").FindMethodByName(method)
    return message_factory.GetMessageClass(found.output_type), found.client_streaming, found.server_streaming


class Wire:
    """A gRPC endpoint."""

    def __init__(self, address, token):
        self.channel = grpc.insecure_channel(address)
        self.token = token

    def call(self, service, method, request):
        """The answer, or the list of answers of a stream."""
        answer, client_streaming, server_streaming = _response_class(service, method)
        path = f"/{PACKAGE}.{service}/{method}"
        metadata = (("authorization", f"Bearer {self.token}"),)
        serialize = lambda message: message.SerializeToString()  # noqa: E731
        extra = {"timeout": DEADLINE_SECONDS, "metadata": metadata}
        try:
            if server_streaming:
                return list(self.channel.unary_stream(path, serialize, answer.FromString)(request, **extra))
            if client_streaming:
                return self.channel.stream_unary(path, serialize, answer.FromString)(iter(request), **extra)
            return self.channel.unary_unary(path, serialize, answer.FromString)(request, **extra)
        except grpc.RpcError as error:
            raise refused(error) from None


class Spicedb:
    """`spicedb serve-testing`, where every token has a store of its own. Cyclic data makes its work and its memory grow without
    end, so it has a bound on memory, and is started anew when it does not answer.
    """

    def __init__(self, binary, port):
        self.command = [binary, "serve-testing", "--skip-release-check", "--log-level", "error"]
        self.command += ["--readonly-grpc-enabled=false", "--grpc-max-conn-age", "24h"]
        self.command += ["--grpc-addr", f"127.0.0.1:{port}"]
        self.address = f"127.0.0.1:{port}"
        self.restart()

    def restart(self):
        if hasattr(self, "process"):
            self.stop()
        limit = lambda: resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))  # noqa: E731
        environment = {**os.environ, "GOMEMLIMIT": f"{MEMORY_BYTES // 3}"}
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self.process = subprocess.Popen(self.command, preexec_fn=limit, env=environment, **quiet)
        atexit.register(self.stop)
        channel = grpc.insecure_channel(self.address)
        grpc.channel_ready_future(channel).result(timeout=START_SECONDS)
        channel.close()

    def stop(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        atexit.unregister(self.stop)

    def version(self):
        return subprocess.run([self.command[0], "version"], capture_output=True, text=True, check=True).stdout.strip()

    def fresh(self):
        if hasattr(self, "wire"):
            self.wire.channel.close()
        self.wire = Wire(self.address, f"differential-{uuid.uuid4()}")

    def call(self, service, method, request):
        return self.wire.call(service, method, request)


class Quorate(Wire):
    """One store, emptied by deleting what it holds."""

    def fresh(self):
        try:
            text = self.call("SchemaService", "ReadSchema", ReadSchemaRequest()).schema_text
        except Refused as refusal:
            if refusal.code == "NOT_FOUND":
                return
            raise
        for name in re.findall(r"^definition (\S+)", text, re.M):
            request = DeleteRelationshipsRequest(relationship_filter=RelationshipFilter(resource_type=name))
            self.call("PermissionsService", "DeleteRelationships", request)
        # What a schema may become depends on what it was.
        self.call("SchemaService", "WriteSchema", WriteSchemaRequest(schema="definition nothing {}"))
