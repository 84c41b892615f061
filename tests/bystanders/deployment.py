"""The servers of one row: nodes of 512 MiB, with two stores that each have a key for their application, and an edge."""

import re
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import grpc
import messages
from authzed.api.v1.permission_service_pb2_grpc import PermissionsServiceStub
from harness import Cluster, free_ports
from harness.http2 import short_field

MEMORY_MIB = 512
# The store of the disturber, and another one.
OWN, OTHER = "own", "other"
# Far more than a lookup may visit without being charged for memory.
DOCUMENTS = 5_000
CHANNEL_OPTIONS = [
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
]
# Without this, gRPC widens its windows, and reads megabytes ahead of its caller.
NO_READ_AHEAD = ("grpc.http2.bdp_probe", 0)


class Client:
    """One connection, with the metadata of its calls."""

    def __init__(self, channel: grpc.Channel, metadata: list[tuple[str, str]]) -> None:
        self.channel, self.metadata, self.permissions = channel, metadata, PermissionsServiceStub(channel)

    def watch(self, after: str) -> grpc.Call:
        """The encoded messages of a watch. Decoding them would take longer than the node needs to send them."""
        request = short_field(2, short_field(1, after.encode()))
        return self.channel.unary_stream("/authzed.api.v1.WatchService/Watch")(request, metadata=self.metadata)

    def zookie(self) -> str:
        request = messages.check("doc:deep", "deep", messages.CONSISTENT)
        return str(self.permissions.CheckPermission(request, metadata=self.metadata, timeout=60).checked_at.token)


class Deployment(Cluster):
    """All clients and edges call node 0."""

    def __init__(self, folder: Path, binary: str, size: int, flags: Sequence[str], has_mtls: bool) -> None:
        super().__init__(folder, binary, size, [*flags, f"--key-file={folder}/keys.toml"])
        self.environment["QUORATE_MEMORY_MIB"] = str(MEMORY_MIB)
        self.channels = ExitStack()
        self.keys: dict[str, str] = {}
        self.edges: dict[str, int] = {}
        self.tls_files: list[Path] = []
        if has_mtls:
            script = Path(__file__).parents[2] / "deploy/make-certificates"
            subprocess.run([script, folder / "tls", "node=127.0.0.1"], check=True, capture_output=True)
            self.tls_files = ca, key, pem = [folder / "tls/node" / name for name in ("nodes-ca.pem", "node.key", "node.pem")]
            self.flags += [f"--client-tls-ca={ca}", f"--client-tls-key={key}", f"--client-tls-certificate={pem}"]

    def set_up(self, own_documents: int) -> None:
        # The key of the disturber may use any store, as that of an application with many tenants does.
        self.create_key(OWN, "--scope=read,write,schema,suspend")
        self.create_key(OTHER, "--scope=read,write,suspend", f"--store={OTHER}")
        for store in OWN, OTHER:
            self.create_key(f"edge-{store}", "--scope=read,edge", f"--store={store}")
        self.form()
        schema, relationships = self.folder / "schema.zed", self.folder / "relationships.txt"
        schema.write_text(messages.SCHEMA)
        for store, documents in (OWN, own_documents), (OTHER, DOCUMENTS):
            relationships.write_text("\n".join(messages.relationships(documents)))
            self.command(0, "store", "create", store, "--timeout=60s")
            self.command(0, "schema", "write", str(schema), f"--store={store}", "--timeout=60s")
            self.command(0, "relationship", "import", str(relationships), f"--store={store}", "--timeout=5m")
            self.start_edge(store, store)

    def create_key(self, name: str, *flags: str) -> None:
        command = [self.binary, "key", "create", name, *flags, f"--append-to={self.folder}/keys.toml"]
        self.keys[name] = subprocess.run(
            command, env=self.environment, check=True, capture_output=True, text=True
        ).stdout.strip()

    def connection_flags(self, numbers: Sequence[int] = ()) -> list[str]:
        names = ("ca", "certificate-key", "certificate")
        return [*super().connection_flags(numbers), *(f"--{name}={file}" for name, file in zip(names, self.tls_files))]

    def start_edge(self, name: str, store: str) -> None:
        [self.edges[name]] = free_ports(1)
        flags = self.connection_flags([0])
        flags[flags.index("--key") + 1] = self.keys[f"edge-{store}"]
        flags += [f"--store={store}", f"--name={name}", f"--listen=127.0.0.1:{self.edges[name]}"]
        self.spawn(f"edge-{name}", [self.binary, "edge", "run", "--permission=doc", *flags])

    def at_node(self, store: str, *options: tuple[str, int]) -> Client:
        """A new connection, with the key of the store's application."""
        address, all_options = f"127.0.0.1:{self.clients[0]}", [*CHANNEL_OPTIONS, *options]
        if self.tls_files:
            credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in self.tls_files))
            channel = grpc.secure_channel(address, credentials, all_options)
        else:
            channel = grpc.insecure_channel(address, all_options)
        return Client(self.channels.enter_context(channel), self.metadata(store))

    def at_edge(self, store: str, *options: tuple[str, int]) -> Client:
        channel = grpc.insecure_channel(f"127.0.0.1:{self.edges[store]}", [*CHANNEL_OPTIONS, *options])
        return Client(self.channels.enter_context(channel), [])

    def metadata(self, store: str) -> list[tuple[str, str]]:
        return [("authorization", f"Bearer {self.keys[OTHER if store == OTHER else OWN]}"), ("quorate-store", store)]

    def used_mib(self) -> int:
        """The memory of the largest node or edge, without mapped files, which the kernel can drop."""
        found = (re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()) for pid in self.pids())
        return max((int(match[1]) for match in found if match), default=0) // 1024

    def end(self) -> None:
        self.channels.close()
        super().end()
