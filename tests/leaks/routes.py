"""Every route of a node and an edge. Reflection and /openapi.json list most of them."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from examples import ABSENT_STORE_ID, Examples
from grpc_client import PERMISSIONS, ask
from harness import fetch
from harness.http2 import short_field
from servers import BOB, NODE, Servers

AT_THE_EDGE = r"PermissionsService/(Check|Lookup|Write)|Health|\.KeyService|EdgeService/(Follow|Digest)"
IN_THE_CONSOLE = (
    r"overview|log|rows|suspensions|validate|schema/reflect|watch|(/list|get|read|permissions/(check|resources|subjects))$"
)
# With the method whose request is the body.
OPENFGA_ROUTES = {
    "GET /stores": None,
    "POST /stores": "CreateStore",
    "GET {store}": None,
    "PATCH {store}": "UpdateStore",
    f"DELETE /stores/{ABSENT_STORE_ID}": None,
    "GET {store}/authorization-models": None,
    "POST {store}/authorization-models": "WriteAuthorizationModel",
    "GET {store}/authorization-models/{model}": None,
    "GET {store}/assertions/{model}": None,
    "PUT {store}/assertions/{model}": "WriteAssertions",
    "POST {store}/write": "Write",
    "POST {store}/read": "Read",
    "GET {store}/changes": None,
    "POST {store}/check": "Check",
    "POST {store}/batch-check": "BatchCheck",
    "POST {store}/expand": "Expand",
    "POST {store}/list-objects": "ListObjects",
    "POST {store}/streamed-list-objects": "StreamedListObjects",
    "POST {store}/list-users": "ListUsers",
}


@dataclass(frozen=True)
class Route:
    label: str
    port: int
    # The path of a gRPC method, or a verb and a path of HTTP/1.1.
    target: str
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def is_grpc(self) -> bool:
        return self.target.startswith("/")

    @property
    def is_endless(self) -> bool:
        return bool(re.search("/(Watch|WatchStore|Follow)$|watch", self.target))

    def __str__(self) -> str:
        return f"{self.label} {self.target}"


def grpc_methods(servers: Servers, examples: Examples) -> Iterator[Route]:
    for path in examples.methods:
        request = examples.encoded(path)
        yield Route("node", servers.node, path, request)
        if re.search(AT_THE_EDGE, path):
            yield Route("edge", servers.edge, path, request, {"authorization": f"Bearer {servers.follower_key}"})
        if re.search("PermissionsService/(Check|Lookup)", path):
            yield Route("edge, forwarded", servers.edge, path, examples.encoded(path, consistency={"fully_consistent": True}))
        if path.endswith(("/WriteRelationships", "/Suspend")):
            yield Route("node, awaited", servers.node, path, request, {"quorate-await": "required"})


def long_lists(servers: Servers, examples: Examples) -> Iterator[Route]:
    path, page = f"{PERMISSIONS}LookupResources", {"subject": BOB, "optional_limit": 600}
    yield Route("node, long list", servers.node, path, examples.encoded(path, subject=BOB))
    *_, last = ask(servers.node, path, examples.encoded(path, **page))
    cursor = {"token": examples.decode_response(path, last).after_result_cursor.token}
    yield Route("node, second page", servers.node, path, examples.encoded(path, **page, optional_cursor=cursor))


def json_calls(servers: Servers, examples: Examples) -> Iterator[Route]:
    for path, verbs in json.loads(fetch(servers.gateway, "/openapi.json", 60))["paths"].items():
        if "post" in verbs:
            body = examples.json(*verbs["post"]["operationId"].split("_"))
            yield Route("gateway", servers.gateway, f"POST {path}", body)
            if re.search(IN_THE_CONSOLE, path) and not re.search("floors|versions", path):
                yield Route("console", servers.console, f"POST {path}", body)
    for pattern, method in OPENFGA_ROUTES.items():
        target = pattern.format(store=f"/stores/{servers.store_id}", model=servers.model_id)
        yield Route("OpenFGA", servers.gateway, target, examples.json("OpenFGAService", method) if method else b"")


def authzen(servers: Servers) -> Iterator[Route]:
    check = {"subject": {"type": "user", "id": "ann"}, "action": {"name": "view"}, "resource": {"type": "document", "id": "wide"}}
    for path in "evaluation", "evaluations", "search/subject", "search/resource", "search/action":
        batch = {"evaluations": [check] * 20} if path == "evaluations" else {}
        target, body = f"POST /access/v1/{path}", json.dumps(check | batch).encode()
        yield Route("AuthZEN", servers.gateway, target, body)
        yield Route("edge AuthZEN", servers.edge, target, body)
        yield Route("edge AuthZEN, forwarded", servers.edge, target, body, {"quorate-consistency": "full"})


def envoy_check(path: str) -> bytes:
    """`attributes.request.http` has the method, a header, the path and the host."""
    header = short_field(1, b"x-user") + short_field(2, b"ann")
    http = short_field(2, b"GET") + short_field(3, header) + short_field(4, path.encode()) + short_field(5, b"app")
    return short_field(1, short_field(4, short_field(2, http)))


def proxy_checks(servers: Servers) -> Iterator[Route]:
    for rule in "fast", "full":
        path = f"/{rule}/one"
        headers = {"x-forwarded-uri": path, "x-forwarded-method": "GET", "x-forwarded-host": "app", "x-user": "ann"}
        yield Route(f"edge forward-auth, {rule}", servers.edge, "GET /auth", headers=headers)
        yield Route(f"edge Envoy, {rule}", servers.edge, "/envoy.service.auth.v3.Authorization/Check", envoy_check(path))


def pages(servers: Servers) -> Iterator[Route]:
    probes, discovery = ["healthz", "livez", "readyz"], ".well-known/authzen-configuration"
    for label, port, paths in (
        ("gateway", servers.gateway, [*probes, "openapi.json", discovery, "absent"]),
        ("console", servers.console, ["", "assets/app.js", "assets/style.css", "absent"]),
        ("monitoring", servers.metrics[NODE], [*probes, "metrics"]),
        ("edge", servers.edge, [*probes, "metrics", discovery, "absent"]),
    ):
        yield from (Route(label, port, f"GET /{path}") for path in paths)


def all_routes(servers: Servers, examples: Examples) -> Iterator[Route]:
    yield from grpc_methods(servers, examples)
    yield from long_lists(servers, examples)
    yield from json_calls(servers, examples)
    yield from authzen(servers)
    yield from proxy_checks(servers)
    yield from pages(servers)
