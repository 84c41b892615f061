"""Rows for a cluster with many stores, many keys, or many models in one store."""

import itertools

from grpc_client import Client, check, check_request
from http_client import HttpClient
from measurement import CONSTANT
from node import Node
from queries import tuple_key
from run import Group, Run


def stores(run: Run) -> None:
    node, names = Node(run), (f"tenant-{number}" for number in itertools.count())
    with HttpClient(node.gateway, "/stores") as client:
        for _ in range(run.size):
            client.call({"name": next(names)})
    node.settle()
    with HttpClient(node.gateway, "/stores") as client:
        node.call_row("CreateStore", lambda: client.call({"name": next(names)}), CONSTANT, calls=10)
    for title, path in {"ListStores, first page": "/stores", "ListStores by name": "/stores?name=tenant-7"}.items():
        with HttpClient(node.gateway, path, "GET") as client:
            node.call_row(title, client.call, CONSTANT, calls=5)
    node.call_row("scrape of /metrics", lambda: node.figures(0)["quorate_ready"], CONSTANT, calls=3)
    node.command_row("store create", "store create one-more", CONSTANT)
    node.command_row("store list", "store list", times=3)
    node.command_row("store show", "store show --store tenant-7", CONSTANT, times=3)
    node.command_row("cluster status", "cluster status", CONSTANT, times=3)
    node.command_row("store delete", "store delete one-more --yes", CONSTANT)


def keys(run: Run) -> None:
    node = Node(run)
    node.cli("relationship touch doc:a#viewer@user:ann")
    secrets = [node.cli(f"key create app-{number} --cluster --scope read").strip() for number in range(run.size)]
    with Client(node.port, "CheckPermission", {"authorization": f"Bearer {secrets[0]}"}) as client:
        node.call_row("check with one of n keys", lambda: check(client, [check_request("doc:a", "ann")]), CONSTANT, calls=50)
    node.command_row("key create", "key create one-more --cluster --scope write --only-relation doc#viewer", CONSTANT)
    node.command_row("key list", "key list --cluster", times=3)
    node.command_row("key remove", "key remove one-more --cluster", CONSTANT)


def models(run: Run) -> None:
    node = Node(run)
    store, first = node.openfga_store()
    node.load(["doc:a#viewer@user:ann"], "fga")
    path, written = f"/stores/{store}/authorization-models", [first]
    with HttpClient(node.gateway, f"{path}/{first}", "GET") as client:
        model = client.call()["authorization_model"]
    del model["id"]
    with HttpClient(node.gateway, path) as client:

        def write_model() -> None:
            types = [*model["type_definitions"], {"type": f"extra{len(written)}"}]
            written.append(client.call(model | {"type_definitions": types})["authorization_model_id"])

        for _ in range(run.size):
            write_model()
        node.call_row("WriteAuthorizationModel", write_model, CONSTANT, calls=3)
    with HttpClient(node.gateway, f"/stores/{store}/check") as client:

        def ask(model_id: str) -> None:
            if not client.call({"authorization_model_id": model_id, "tuple_key": tuple_key("doc:a")})["allowed"]:
                raise RuntimeError(f"the model {model_id} denies a viewer")

        node.call_row("check, latest model", lambda: ask(written[-1]), CONSTANT, calls=100)
        node.call_row("check, first model", lambda: ask(first), CONSTANT, calls=100)
        node.call_row("check, any model", lambda: ask(run.random.choice(written)), CONSTANT, calls=100)
    with HttpClient(node.gateway, f"{path}?page_size=1", "GET") as client:
        node.call_row("ReadAuthorizationModels, the latest", client.call, CONSTANT, calls=10)


GROUPS = [Group("many-stores", stores, 200), Group("many-keys", keys, 40), Group("many-models", models, 40)]
