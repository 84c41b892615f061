"""The bystanders: the ordinary calls of an application, each with a check of its answer."""

import itertools
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import grpc
import json_gateway
import messages
from authzed.api import v1
from deployment import Client, Deployment
from google.protobuf.json_format import MessageToJson
from tally import Violation, describe

# Over 16 KiB, from where on a request waits for memory.
BULK_CHECKS = 300
PAGE = 50


@dataclass(frozen=True)
class Bystander:
    store: str
    name: str
    call: Callable[[], None]
    is_change: bool = False
    is_at_edge: bool = False
    needs_quorum: bool = False


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Violation(f"{what}: {found} instead of {expected}")


class Calls:
    """The calls of one application, which share a connection."""

    def __init__(self, client: Client, patience: float) -> None:
        self.client, self.permissions, self.serials = client, client.permissions, itertools.count()
        self.patience, self.options = patience, {"metadata": client.metadata, "timeout": patience}
        item = partial(v1.CheckBulkPermissionsRequestItem, permission="view", subject=messages.subject("bob"))
        items = [item(resource=messages.reference(messages.document(number))) for number in range(BULK_CHECKS)]
        self.bulk_request = v1.CheckBulkPermissionsRequest(consistency=messages.FAST, items=items)

    def check(self, consistency: v1.Consistency = messages.FAST) -> None:
        response = self.permissions.CheckPermission(messages.check("doc:deep", "deep", consistency), **self.options)
        expect("the permissionship", response.permissionship, messages.ALLOWED)

    def bulk_check(self) -> None:
        pairs = self.permissions.CheckBulkPermissions(self.bulk_request, **self.options).pairs
        expect("the errors of items", {pair.error.message for pair in pairs if pair.HasField("error")}, set())
        expect("allowed items", sum(pair.item.permissionship == messages.ALLOWED for pair in pairs), messages.SHORT_LIST)

    def short_list(self) -> None:
        found = list(self.permissions.LookupResources(messages.documents_of("bob"), **self.options))
        expect("results", len(found), messages.SHORT_LIST)

    def short_list_over_http(self, port: int) -> None:
        request = MessageToJson(messages.documents_of("bob"))
        found = json_gateway.stream(port, "/v1/permissions/resources", request, self.client.metadata, self.patience)
        expect("results", len(found), messages.SHORT_LIST)

    def page(self) -> None:
        """The first two pages of a user's documents, and the first page of a document's viewers."""
        request = partial(messages.documents_of, "u0", optional_limit=PAGE)
        found = list(self.permissions.LookupResources(request(), **self.options))
        expect("results on a page", len(found), PAGE)
        found += self.permissions.LookupResources(request(optional_cursor=found[-1].after_result_cursor), **self.options)
        expect("results on two pages", len({result.resource_object_id for result in found}), 2 * PAGE)
        viewers = v1.LookupSubjectsRequest(
            consistency=messages.FAST,
            resource=messages.reference(messages.document(0)),
            permission="view",
            subject_object_type="user",
            optional_concrete_limit=PAGE,
        )
        expect("subjects on a page", len(list(self.permissions.LookupSubjects(viewers, **self.options))), PAGE)

    def write(self, user: str = "writer") -> None:
        self.permissions.WriteRelationships(messages.write(messages.viewer(f"log:w{next(self.serials)}", user)), **self.options)

    def awaited_revocation(self) -> None:
        grant = messages.viewer("doc:payroll", "mallory")
        self.permissions.WriteRelationships(messages.write(grant), **self.options)
        awaited = self.options | {"metadata": [*self.client.metadata, ("quorate-await", "required")]}
        _, call = self.permissions.WriteRelationships.with_call(messages.write(grant, operation=messages.DELETE), **awaited)
        expect("quorate-enforced", dict([*call.initial_metadata(), *call.trailing_metadata()]).get("quorate-enforced"), "true")

    def suspension(self) -> None:
        self.client.channel.unary_unary(messages.SUSPEND)(messages.suspension(f"leaver{next(self.serials)}"), **self.options)


class Watcher:
    """A watch of the whole store, which reads at once. It also keeps the application's connection busy."""

    def __init__(self, calls: Calls, patience: float) -> None:
        self.calls, self.patience = calls, patience
        self.reader: threading.Thread | None = None
        self.marker, self.has_arrived = "no marker yet", threading.Event()
        self.last_read, self.end = 0.0, ""

    def read(self, stream: grpc.Call) -> None:
        try:
            for message in stream:
                self.last_read = time.monotonic()
                if self.marker.encode() in message:
                    self.has_arrived.set()
            self.end = "the watch ended"
        except grpc.RpcError as error:
            self.end = f"the watch ended with {describe(error)}"

    def sees_a_write(self) -> None:
        """Waits for as long as the watch keeps getting earlier changes."""
        if self.reader is None:
            stream = self.calls.client.watch(self.calls.client.zookie())
            self.reader = threading.Thread(target=self.read, args=(stream,), daemon=True)
            self.reader.start()
        self.marker = f"marker{next(self.calls.serials):08}"
        self.has_arrived.clear()
        self.calls.write(self.marker)
        written = time.monotonic()
        while not self.has_arrived.wait(0.1):
            if not self.reader.is_alive():
                self.reader = None
                raise Violation(self.end)
            if time.monotonic() - max(written, self.last_read) > self.patience:
                raise Violation(f"the watch got nothing for {self.patience:.0f} s after a write")


def connect(deployment: Deployment, store: str, patience: float) -> list[Bystander]:
    """All bystanders of one store."""
    node, edge = Calls(deployment.at_node(store), patience), Calls(deployment.at_edge(store), patience)

    def reads(calls: Calls) -> dict[str, Callable[[], None]]:
        return {"check": calls.check, "bulk check": calls.bulk_check, "short list": calls.short_list, "page": calls.page}

    changes: dict[str, Callable[[], None]] = {
        "write": node.write,
        "awaited revocation": node.awaited_revocation,
        "suspension": node.suspension,
        "watch": Watcher(node, patience).sees_a_write,
    }
    at_edge = reads(edge) | {"forwarded check": partial(edge.check, messages.CONSISTENT)}
    over_http = {} if deployment.tls_files else {"short list over HTTP": partial(node.short_list_over_http, deployment.gateways[0])}
    return [
        *(Bystander(store, name, call) for name, call in (reads(node) | over_http).items()),
        Bystander(store, "consistent check", partial(node.check, messages.CONSISTENT), needs_quorum=True),
        *(Bystander(store, name, call, is_change=True) for name, call in changes.items()),
        *(Bystander(store, f"edge: {name}", call, is_at_edge=True) for name, call in at_edge.items()),
    ]
