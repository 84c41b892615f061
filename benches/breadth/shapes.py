"""Rows for unusual shapes of data: long ids, many groups, deep chains, caveats, expirations and wildcards."""

import hashlib
import uuid
from collections.abc import Callable
from functools import partial

from datasets import company, short_id
from grpc_client import DENIED, Client, check_request
from measurement import CONSTANT, LINEAR
from node import Node
from queries import amount, answered, bulk_check, resources, subjects
from run import Group, Run

IDENTIFIERS: dict[str, Callable[[str, int], str]] = {
    "short": short_id,
    "uuid": lambda kind, number: str(uuid.UUID(bytes=hashlib.sha256(f"{kind}{number}".encode()).digest()[:16])),
    "email": lambda kind, number: f"first=2Elast{number}=40example=2Ecom" if kind == "user" else short_id(kind, number),
}


def ids(identifier: Callable[[str, int], str], run: Run) -> None:
    node, data = Node(run), company(run.size, run.random, identifier)
    node.command_row("import", f"relationship import {run.save('data.txt', data)}", with_background=True)
    documents = sum(each.startswith("doc:") and "#parent" in each for each in data)

    def pair() -> tuple[str, str]:
        document, user = run.random.randrange(documents), run.random.randrange(run.size // 20)
        return f"doc:{identifier('doc', document)}", identifier("user", user)

    request = bulk_check(pair() for _ in range(500))
    with Client(node.port, "CheckBulkPermissions") as client:
        node.call_row("bulk of 500", lambda: answered(client, request), CONSTANT, calls=5)
    node.list_row("list of all documents", resources("boss"), documents)


def groups(run: Run) -> None:
    node, size = Node(run), run.size
    each = [
        "group:g{0}#member@user:ann",
        "doc:d{0}#viewer@group:g{0}#member",
        "doc:wide#viewer@group:h{0}#member",
        "group:h{0}#member@user:u{0}",
        "doc:deep#viewer@group:p{0}#member",
        "group:p{0}#member@group:h{0}#member",
    ]
    few = ["doc:other#viewer@group:h0#member", *(f"group:g{number}#member@user:bo" for number in range(3))]
    node.load(few + [template.format(number) for template in each for number in range(size)])
    node.check_row("user in n groups: check, allowed", check_request("doc:d1", "ann"))
    node.check_row("user in n groups: check, denied", check_request("doc:other", "ann"), DENIED)
    node.check_row("document with n groups: check, allowed", check_request("doc:wide", f"u{size // 2}"))
    node.check_row("document with n groups: check, denied", check_request("doc:wide", "bo"), DENIED)
    node.check_row("document with n nested groups: check, denied", check_request("doc:deep", "bo"), DENIED)
    node.check_row("both in n groups: check, denied", check_request("doc:wide", "ann"), DENIED, LINEAR)
    node.list_row("user in n groups: list", resources("ann"), size)
    node.first_page_row("user in n groups: first 20", resources("ann"))
    node.list_row("document with n groups: who can view", subjects("doc:wide"), size)


def chain(run: Run) -> None:
    node, size = Node(run), run.size
    data = ["folder:f0#viewer@user:ann"]
    for link in range(size):
        folder = f"folder:f{link + 1}"
        data += [f"{folder}#parent@folder:f{link}", f"{folder}#viewer@user:u{link}", f"doc:d{link}x0#banned@user:ann"]
        data += [f"doc:d{link}x{number}#parent@{folder}" for number in range(25)]
    node.load(data)
    deepest = f"doc:d{size - 1}x1"
    node.check_row("check", check_request(deepest, "ann"), growth=LINEAR)
    node.list_row("list of 24 n, with bans", resources("ann"), 24 * size)
    node.list_row("who can view", subjects(deepest), size + 1)
    node.command_row("check --explain", f"permission check {deepest} view user:ann --explain", times=3)
    node.command_row("expand", f"permission expand {deepest} view", statuses=[0, 1], times=3)


def qualifiers(run: Run) -> None:
    node, size = Node(run), run.size
    suffixes = {"plain": "", "caveated": '[below:{{"most":{most}}}]', "expiring": "[expiration:2099-01-01T00:00:00Z]"}
    for kind, suffix in suffixes.items():
        templates = [f"doc:{kind}{{0}}#viewer@user:{kind}{suffix}", f"doc:{kind}#viewer@user:u{{0}}{suffix}"]
        file = run.save("data.txt", (each.format(number, most=number + 9) for each in templates for number in range(size)))
        node.command_row(f"{kind}: import of 2 n", f"relationship import {file}", with_background=True)
        node.check_row(f"{kind}: check, one of n viewers", check_request(f"doc:{kind}", "u7") + amount(5))
        node.list_row(f"{kind}: list", resources(kind, context=amount(5)), size)
        node.list_row(f"{kind}: who can view", subjects(f"doc:{kind}", amount(6)), size)
    node.list_row("caveated: list, context missing", resources("caveated"), size)
    node.list_row("caveated: who can view, context missing", subjects("doc:caveated"), size)
    expired = (f"doc:gone{number}#viewer@user:gone[expiration:2020-01-01T00:00:00Z]" for number in range(size))
    node.load(["doc:left#viewer@user:gone", *expired])
    node.list_row("list of 1 beside n expired", resources("gone"), 1)


def wildcards(run: Run) -> None:
    node, size = Node(run), run.size
    each = ["doc:d{0}#viewer@user:*", "doc:d{0}#banned@group:bad#member", "group:bad#member@user:b{0}"]
    half = [f"doc:d{number}#banned@user:ann" for number in range(0, size, 2)]
    node.load(half + [template.format(number) for template in each for number in range(size)])
    node.check_row("public but for n banned: check", check_request("doc:d1", "ann"))
    node.list_row("public but for n banned: who can view", subjects("doc:d1"), 1)
    node.list_row("n public documents, half banned: list", resources("ann"), size // 2)
    node.list_row("n public documents, half banned: pages of 1,000", resources("ann"), size // 2, page=1000)
    node.first_page_row("n public documents, half banned: first 20", resources("ann"))
    node.list_row("n public documents, all banned: list", resources("b1"), 0)


GROUPS = [
    *(Group(f"shape-ids-{name}", partial(ids, identifier), 10_000) for name, identifier in IDENTIFIERS.items()),
    Group("shape-groups", groups, 500),
    Group("shape-chain", chain, 40),
    Group("shape-qualifiers", qualifiers, 5_000),
    Group("shape-wildcards", wildcards, 4_000),
]
