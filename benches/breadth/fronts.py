"""Sends the same checks, lists, reads and writes through each interface (*front*), and compares the server's CPU time with that
for plain gRPC. The fronts take turns. Each has eight connections, with one call at a time on each."""

import base64
import itertools
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import queries
from grpc_client import NO_CONSISTENCY, Client, check_request, field, relationship
from harness import Processes
from http_client import HttpClient
from measurement import FrontCost
from node import Node
from overload import certificate
from queries import Json, authzed_object, authzen_query, tuple_key
from run import Group, Run

import tokens

CONNECTIONS, ROUNDS, DOCUMENTS = 8, 5, 1000
# The size of a group is the number of single checks in a round.
CHECKS = 400
# What an answer has once for each allowed item.
GRPC_ALLOWED, BULK_ALLOWED, JSON_ALLOWED = b"\x10\x02", b"\x12\x02\x08\x02", b"PERMISSIONSHIP_HAS_PERMISSION"
QUICK: Json = {"consistency": {"minimizeLatency": True}}
RULES = f"""trusted_headers = ["x-user"]
[jwt]
keys = "public.pem"
issuer = "{tokens.ISSUER}"
audience = "{tokens.AUDIENCE}"
[[rule]]
path = "/header/{{doc}}"
resource = "doc:{{doc}}"
permission = "view"
subject = "user:{{header:x-user}}"
[[rule]]
path = "/jwt/{{doc}}"
resource = "doc:{{doc}}"
permission = "view"
subject = "user:{{jwt:sub}}"
"""


@dataclass(frozen=True)
class Front:
    """`send` and `receive` get a client that `connect` has made. A right answer has `sign` as often as the operation has items;
    without a sign, any success is right."""

    name: str
    server: Processes
    connect: Callable[[], AbstractContextManager[Any]]
    send: Callable[[Any], object]
    receive: Callable[[Any], bytes]
    sign: bytes


def grpc_front(name: str, server: Processes, connect: Callable[[], Client], request: Callable[[], bytes], sign: bytes) -> Front:
    def receive(client: Client) -> bytes:
        [messages] = client.receive()
        if not messages:
            raise RuntimeError(f"{name}: {client.method} has failed")
        return b"".join(messages)

    return Front(name, server, connect, lambda client: client.send([request()]), receive, sign)


def http_front(name: str, server: Processes, connect: Callable[[], HttpClient], body: Callable[[], Json], sign: bytes) -> Front:
    return Front(name, server, connect, lambda client: client.send(body()), HttpClient.receive, sign)


def one_round(front: Front, turns: int, items: int) -> float:
    """The server's CPU time for a call. The first calls, which open the connections, do not count."""
    with ExitStack() as stack:
        clients = [stack.enter_context(front.connect()) for _ in range(CONNECTIONS)]

        def turn() -> None:
            for client in clients:
                front.send(client)
            for answer in map(front.receive, clients):
                if front.sign and answer.count(front.sign) < items:
                    raise RuntimeError(f"{front.name}: expected {front.sign!r} {items} times in {answer[:400]!r}")

        turn()
        before = front.server.cpu_seconds()
        for _ in range(turns):
            turn()
        return (front.server.cpu_seconds() - before) / turns / CONNECTIONS


def compare(run: Run, operation: str, fronts: Sequence[Front], calls: int, items: int = 1) -> None:
    """The first front is plain gRPC. At the usual scale, a round has so many `calls`."""
    wanted = [front for front in fronts[1:] if run.wants(f"{operation}: {front.name}")]
    if not wanted:
        return
    fronts, turns = [fronts[0], *wanted], max(calls * run.size // CHECKS // CONNECTIONS, 1)
    rounds = [[one_round(front, turns, items) for front in fronts] for _ in range(ROUNDS)]
    for at, front in enumerate(fronts):
        run.front_costs.append(FrontCost(operation, front.name, [it[at] for it in rounds], [it[at] / it[0] for it in rounds]))


class Servers:
    """A plain node, one with TLS, one that audits everything, and an edge. Ann sees the documents d0 to d999 through a folder and
    a group, and Cy sees c0 to c999 under a caveat."""

    def __init__(self, run: Run) -> None:
        self.run, self.token = run, tokens.signed_token(run.folder)
        keys = run.folder / run.save("keys.toml", tokens.KEY_FILE.replace('["read"]', '["read", "write"]'))
        self.node = Node(run, f"--key-file {keys} --openfga-max-checks-per-batch-check 1000")
        self.certificate = certificate(run.folder)
        self.secure = Node(run, name="tls", certificate=self.certificate)
        audit = f"--audit-file {run.folder}/audit.log --audit-types * --audit-changes {run.folder}/changes"
        self.audited = Node(run, audit, name="audited")
        data = [f"group:team#member@user:{user}" for user in ("ann", tokens.CLIENT)] + ["folder:top#viewer@group:team#member"]
        data += [f"doc:d{number}#parent@folder:top" for number in range(DOCUMENTS)]
        data += [f'doc:c{number}#viewer@user:cy[below:{{"most":9}}]' for number in range(DOCUMENTS)]
        data += [f"doc:o{number}#viewer@user:u{number}" for number in range(run.size * 25)]
        self.store, self.model = self.node.openfga_store()
        for node, store in (self.node, "default"), (self.node, "fga"), (self.secure, "default"), (self.audited, "default"):
            node.load(data, store)
        self.cluster_key = self.node.cli("key create shop --cluster --scope read,write").strip()
        self.quick_openfga: Json = {"authorization_model_id": self.model, "consistency": "MINIMIZE_LATENCY"}

    @cached_property
    def edge(self) -> tuple[Processes, int]:
        """Started on demand, because writes would wait for it."""
        return self.node.start_edge(RULES)

    def trust(self, protocol: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.certificate)
        context.set_alpn_protocols([protocol])
        return context

    def document(self, prefix: str = "d") -> str:
        return f"doc:{prefix}{self.run.random.randrange(DOCUMENTS)}"

    def documents(self, count: int) -> list[str]:
        return [f"doc:d{number}" for number in self.run.random.sample(range(DOCUMENTS), count)]

    def grpc(self, name: str, method: str, request: Callable[[], bytes], sign: bytes, **options: Any) -> Front:
        return grpc_front(name, self.node, partial(Client, self.node.port, method, **options), request, sign)

    def all_grpc(self, method: str, request: Callable[[], bytes], sign: bytes) -> list[Front]:
        secure = partial(Client, self.secure.port, method, tls=self.trust("h2"))
        return [
            self.grpc("gRPC", method, request, sign),
            grpc_front("gRPC, TLS", self.secure, secure, request, sign),
            self.grpc("gRPC, JWT", method, request, sign, metadata=bearer(self.token)),
            self.grpc("gRPC, a key of the cluster", method, request, sign, metadata=bearer(self.cluster_key)),
            grpc_front("gRPC, audit log of all", self.audited, partial(Client, self.audited.port, method), request, sign),
        ]

    def edge_grpc(self, method: str, request: Callable[[], bytes], sign: bytes) -> Front:
        edge, port = self.edge
        return grpc_front("edge, gRPC", edge, partial(Client, port, method), request, sign)

    def http(self, name: str, path: str, body: Callable[[], Json], sign: bytes, **options: Any) -> Front:
        return http_front(name, self.node, partial(HttpClient, self.node.gateway, path, **options), body, sign)

    def gateway(self, path: str, body: Callable[[], Json], sign: bytes) -> list[Front]:
        secure = partial(HttpClient, self.secure.gateway, path, tls=self.trust("http/1.1"))
        return [self.http("JSON gateway", path, body, sign), http_front("JSON gateway, TLS", self.secure, secure, body, sign)]

    def openfga(self, path: str, body: Callable[[], Json], sign: bytes, variant: str = "") -> Front:
        return self.http(f"OpenFGA, HTTP{variant}", f"/stores/{self.store}/{path}", body, sign)

    def authzen(self, path: str, body: Callable[[], Json], sign: bytes) -> list[Front]:
        (edge, port), path = self.edge, f"/access/v1/{path}"
        at_node = self.http("AuthZEN", path, body, sign, headers={"quorate-consistency": "fast"})
        return [at_node, http_front("edge, AuthZEN", edge, partial(HttpClient, port, path), body, sign)]

    def forward_auth(self, variant: str, prefix: str, headers: Mapping[str, str], reconnects: bool = False) -> Front:
        edge, port = self.edge
        connect = partial(HttpClient, port, "/auth", "GET", {"x-original-method": "GET", **headers}, reconnects=reconnects)

        def send(client: HttpClient) -> None:
            client.send(headers={"x-original-uri": f"/{prefix}/{self.document().removeprefix('doc:')}"})

        return Front(f"edge, forward-auth{variant}", edge, connect, send, HttpClient.receive, b"")


def bearer(key: str) -> dict[str, str]:
    return {"authorization": f"Bearer {key}"}


def json_item(resource: str) -> Json:
    return {"resource": authzed_object(resource), "permission": "view", "subject": {"object": authzed_object("user:ann")}}


def checks(run: Run) -> None:
    at, method, path = Servers(run), "CheckPermission", "/v1/permissions/check"

    def request() -> bytes:
        return check_request(at.document(), "ann")

    def body() -> Json:
        return QUICK | json_item(at.document())

    def openfga_body() -> Json:
        return at.quick_openfga | {"tuple_key": tuple_key(at.document())}

    def openfga_request() -> bytes:
        key = field(1, "user:ann") + field(2, "view") + field(3, at.document())
        return field(1, at.store) + field(2, key) + field(4, at.model) + field(7, 100)

    def with_condition() -> Json:
        return at.quick_openfga | {"tuple_key": tuple_key(at.document("c"), "user:cy"), "context": {"amount": 5}}

    def contextual(count: int) -> list[Front]:
        groups = [f"group:g{number}" for number in range(count)]
        headers = [("quorate-relationship-bin", base64.b64encode(relationship(it, "member", "ann")).decode()) for it in groups]
        headers.append(("x-quorate-relationship-count", str(count)))
        tuples: Json = {"contextual_tuples": {"tuple_keys": [tuple_key(group, relation="member") for group in groups]}}
        return [
            at.grpc(f"gRPC, {count} contextual", method, request, GRPC_ALLOWED, unindexed=headers),
            at.openfga("check", lambda: openfga_body() | tuples, b"true", f", {count} contextual"),
        ]

    by_header = {"authorization": "", "x-user": "ann"}
    fronts = [
        *at.all_grpc(method, request, GRPC_ALLOWED),
        at.edge_grpc(method, request, GRPC_ALLOWED),
        at.grpc("gRPC, default consistency", method, lambda: check_request(at.document(), "ann", NO_CONSISTENCY), GRPC_ALLOWED),
        at.grpc("gRPC, caveat", method, lambda: check_request(at.document("c"), "cy") + queries.amount(5), GRPC_ALLOWED),
        at.grpc("gRPC, explained", method, lambda: request() + queries.EXPLAINED, GRPC_ALLOWED),
        *at.gateway(path, body, JSON_ALLOWED),
        at.http("JSON gateway, JWT", path, body, JSON_ALLOWED, headers=bearer(at.token)),
        at.http("JSON gateway, new connection each", path, body, JSON_ALLOWED, reconnects=True),
        at.grpc("OpenFGA, gRPC", "/openfga.v1.OpenFGAService/Check", openfga_request, b"\x08\x01"),
        at.openfga("check", openfga_body, b"true"),
        at.openfga("check", lambda: {"tuple_key": tuple_key(at.document())}, b"true", ", defaults of the SDKs"),
        at.openfga("check", with_condition, b"true", ", condition"),
        *contextual(10),
        *contextual(100),
        *at.authzen("evaluation", lambda: authzen_query(at.document()), b"true"),
        at.forward_auth(" by header", "header", by_header),
        at.forward_auth(", new connection each", "header", by_header, reconnects=True),
        at.forward_auth(" by JWT", "jwt", bearer(at.token)),
    ]
    compare(run, "check", fronts, CHECKS)


def bulk_checks(run: Run) -> None:
    at = Servers(run)

    def of_size(count: int) -> None:
        def request() -> bytes:
            return queries.bulk_check((document, "ann") for document in at.documents(count))

        def openfga_body() -> Json:
            items = [{"tuple_key": tuple_key(it), "correlation_id": it.removeprefix("doc:")} for it in at.documents(count)]
            return at.quick_openfga | {"checks": items}

        def body() -> Json:
            return QUICK | {"items": list(map(json_item, at.documents(count)))}

        fronts = [
            *at.all_grpc("CheckBulkPermissions", request, BULK_ALLOWED),
            at.edge_grpc("CheckBulkPermissions", request, BULK_ALLOWED),
            *at.gateway("/v1/permissions/checkbulk", body, JSON_ALLOWED),
            at.openfga("batch-check", openfga_body, b"true"),
            *at.authzen("evaluations", lambda: {"evaluations": list(map(authzen_query, at.documents(count)))}, b"true"),
        ]
        compare(run, f"bulk of {count}", fronts, 16_000 // count, count)

    of_size(50)
    of_size(500)


def lists(run: Run) -> None:
    at, lookup, read = Servers(run), queries.resources("ann"), queries.children("top")
    # The field `permissionship` of a result.
    allowed = b"\x18\x01"
    body = QUICK | {"resourceObjectType": "doc", "permission": "view", "subject": {"object": authzed_object("user:ann")}}
    query = at.quick_openfga | {"type": "doc", "relation": "view", "user": "user:ann"}
    fronts = [
        *at.all_grpc(lookup.method, lambda: lookup.request, allowed),
        at.edge_grpc(lookup.method, lambda: lookup.request, allowed),
        at.grpc("gRPC, caveat", lookup.method, lambda: queries.resources("cy", context=queries.amount(5)).request, allowed),
        *at.gateway("/v1/permissions/resources", lambda: body, JSON_ALLOWED),
        at.openfga("list-objects", lambda: query, b"doc:"),
        at.openfga("streamed-list-objects", lambda: query, b"doc:", ", streamed"),
        *at.authzen("search/resource", lambda: authzen_query("doc"), b'"doc"'),
    ]
    compare(run, "list of 1,000", fronts, 64, DOCUMENTS)
    by_subject = {"resourceType": "doc", "optionalSubjectFilter": {"subjectType": "folder", "optionalSubjectId": "top"}}
    fronts = [
        at.grpc("gRPC", read.method, lambda: read.request, b"top"),
        *at.gateway("/v1/relationships/read", lambda: QUICK | {"relationshipFilter": by_subject}, b'"top"'),
    ]
    compare(run, "read of 1,000", fronts, 32, DOCUMENTS)
    page = {"tuple_key": {"object": "doc:", "user": "folder:top"}, "page_size": 100, "consistency": "MINIMIZE_LATENCY"}
    fronts = [at.grpc("gRPC", read.method, lambda: read.page(100), b"top"), at.openfga("read", lambda: page, b"folder:top")]
    compare(run, "read of 100", fronts, 160, 100)


def writes(run: Run) -> None:
    at, serial, method = Servers(run), itertools.count(), "WriteRelationships"

    def of_size(count: int, calls: int) -> None:
        def new() -> list[str]:
            return [f"doc:w{next(serial)}" for _ in range(count)]

        def request() -> bytes:
            return queries.updates((document, "viewer", "bo") for document in new())

        def body() -> Json:
            viewer = {"relation": "viewer", "subject": {"object": authzed_object("user:bo")}}
            written = ({"resource": authzed_object(document), **viewer} for document in new())
            return {"updates": [{"operation": "OPERATION_TOUCH", "relationship": each} for each in written]}

        def openfga_body() -> Json:
            keys = [tuple_key(document, "user:bo", "viewer") for document in new()]
            return {"authorization_model_id": at.model, "writes": {"tuple_keys": keys}}

        if_revoking = {"quorate-await": "enforced", "x-quorate-await-if": "revoking"}
        fronts = [
            *at.all_grpc(method, request, b""),
            at.grpc("gRPC, with an actor", method, request, b"", metadata={"quorate-actor": "ann"}),
            at.grpc("gRPC, awaited if revoking", method, request, b"", metadata=if_revoking),
            *at.gateway("/v1/relationships/write", body, b"writtenAt"),
            at.openfga("write", openfga_body, b""),
        ]
        compare(run, f"write of {count}", fronts, calls)

    of_size(1, 400)
    of_size(100, 32)


GROUPS = [
    Group(f"front-{name}", measure, CHECKS, compares_fronts=True)
    for name, measure in {"check": checks, "bulk": bulk_checks, "list": lists, "write": writes}.items()
]
