"""Rows for long lists, whole and in pages: over gRPC at one and at three nodes, and over HTTP at a node and at an edge."""

import itertools
from contextlib import ExitStack
from functools import partial
from urllib.parse import quote

from datasets import folder_and_group
from grpc_client import Client, check, check_request, expect, write
from http_client import HttpClient
from measurement import CONSTANT
from node import Node
from queries import DELETE, Json, Lookup, answered, authzen_entity, authzen_query, children, resources, subjects, updates
from run import Group, Run


def one_node(run: Run) -> None:
    node, size, serial = Node(run), run.size, itertools.count()
    node.load(folder_and_group(size))
    documents, viewers = resources("ann"), subjects("doc:all")
    node.check_row("folder of n: check", check_request("doc:d1", "ann"))
    node.list_row("folder of n: whole list", documents, size)
    node.first_page_row("folder of n: first 20", documents)
    node.first_page_row("folder of n: first 20 of the permission with the arrow", resources("ann", "read"))
    node.list_row("folder of n: pages of 1,000", documents, size, page=1000)
    node.list_row("folder of n: pages of 100", documents, size, page=100)
    node.list_row("folder of n: ReadRelationships by subject, pages of 1,000", children("top"), size, page=1000)
    node.list_row("group of n: who can view", viewers, size)
    node.first_page_row("group of n: first 20", viewers)
    node.list_row("group of n: pages of 1,000", viewers, size, page=1000)
    with Client(node.port, "WriteRelationships") as writer, Client(node.port, "CheckPermission") as checker:

        def join_and_leave() -> None:
            membership = ("group:all", "member", f"new{next(serial)}")
            answered(writer, updates([membership]))
            check(checker, [check_request("doc:all", membership[2])])
            answered(writer, updates([membership], DELETE))

        def outdate(listed: int) -> None:
            """After the second page, so many writes that the list's state leaves the graph in memory."""
            for _ in range(4 if listed == 2000 else 0):
                answered(writer, updates((f"doc:busy{next(serial)}", "viewer", "bo") for _ in range(700)))

        node.call_row("group of n: join, check, leave", join_and_leave, CONSTANT, calls=20)
        with Client(node.port, documents.method) as lister:
            title = "folder of n: pages of 1,000, after other writes"
            node.call_row(title, lambda: expect(title, documents.count([lister], 1000, outdate), size), times=1)


def three_nodes(run: Run) -> None:
    nodes = Node(run, size=3)
    nodes.load(folder_and_group(run.size))

    def list_all(lookup: Lookup, ports: list[int]) -> None:
        with ExitStack() as stack:
            clients = [stack.enter_context(Client(port, lookup.method)) for port in ports]
            expect(lookup.method, lookup.count(clients, 1000), run.size)

    for lookup in resources("ann"), subjects("doc:all"):
        for where, ports in {"one node": nodes.clients[:1], "three nodes in turn": nodes.clients}.items():
            nodes.call_row(f"{lookup.method}, pages of 1,000 at {where}", partial(list_all, lookup, ports), times=1)


def authzen_search(port: int, kind: str, query: Json, wanted: int) -> None:
    with HttpClient(port, f"/access/v1/search/{kind}") as client:
        answer = client.call(query)
        count = len(answer["results"])
        while token := answer.get("page", {}).get("next_token"):
            answer = client.call(query | {"page": {"token": token}})
            count += len(answer["results"])
    expect(f"results of a search for a {kind}", count, wanted)


def over_http(run: Run) -> None:
    node, size, data = Node(run), run.size, folder_and_group(run.size)
    store, _ = node.openfga_store()
    node.load(data)
    node.load(data, "fga")

    def read() -> None:
        query = {"tuple_key": {"user": "folder:top", "object": "doc:"}, "page_size": 100}
        with HttpClient(node.gateway, f"/stores/{store}/read") as client:
            answer = client.call(query)
            count = len(answer["tuples"])
            while token := answer["continuation_token"]:
                answer = client.call(query | {"continuation_token": token})
                count += len(answer["tuples"])
        expect("tuples", count, size)

    def read_changes() -> None:
        path, count = f"/stores/{store}/changes?page_size=100", 0
        with HttpClient(node.gateway, path, "GET") as client:
            while (answer := client.call())["changes"]:
                count += len(answer["changes"])
                client.path = f"{path}&continuation_token={quote(answer['continuation_token'])}"
        expect("changes", count, len(data))

    def list_users() -> None:
        query = {"object": authzen_entity("doc:all"), "relation": "view", "user_filters": [{"type": "user"}]}
        with HttpClient(node.gateway, f"/stores/{store}/list-users") as client:
            expect("users", len(client.call(query)["users"]), size)

    node.call_row("folder of n: OpenFGA Read by user, all pages", read, times=1)
    node.call_row("OpenFGA ReadChanges, 2 n changes, all pages", read_changes, times=1)
    node.call_row("group of n: OpenFGA ListUsers", list_users, times=1)
    searches = {"resource": authzen_query("doc"), "subject": authzen_query("doc:all", "user")}
    for kind, query in searches.items():
        node.call_row(f"AuthZEN {kind} search, all pages", partial(authzen_search, node.gateway, kind, query, size), times=1)
    edge, port = node.start_edge()
    for kind, query in searches.items():
        node.beside_row(f"AuthZEN {kind} search at an edge, all pages", edge, partial(authzen_search, port, kind, query, size))

    def write_documents() -> None:
        with Client(node.port, "WriteRelationships") as client:
            for number in range(100):
                write(client, f"doc:w{number}", "bo")

    node.beside_row("100 writes, with an edge", edge, write_documents, CONSTANT)


GROUPS = [
    Group("pages-grpc", one_node, 20_000),
    Group("pages-three-nodes", three_nodes, 20_000),
    Group("pages-http", over_http, 5_000),
]
