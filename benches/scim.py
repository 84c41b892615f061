"""Benchmarks SCIM provisioning: an identity provider's first load, the same load again, and how soon a leaver (a
deactivated user) is denied by an edge (a sidecar that answers checks).

Starts three nodes, an edge and a SCIM connector. On each connection, one request follows the other: each user is looked for
and then created, or replaced; each group gets its members in one request; one more group has as many as a request can bring.
Then users are deactivated, and the edge must deny each right after the answer. Exits with 1 if the second load changes a
relationship, if the large group is not stored at one index, or if the edge lets a leaver in.

Usage: benches/run scim QUORATE [--users 50000] [--groups 2000] [--connections 16] [--leavers 500]. Standard library only.
"""

import argparse
import json
import os
import secrets
import socket
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

from harness import KEY, Cluster, Processes, call, end_on_signals, fetch, free_ports, scratch_folder, wait_for
from tables import quantile

SCHEMA = "definition user {}\ndefinition team {\n relation member: user\n}\n"
MAPPING = """source = "idp"
[scim]
listen = "127.0.0.1:{port}"
token_file = "token"
suspend = "user:{{externalId}}"
[tables.members]
relationships = ["team:{{id}}#member@user:{{externalId}}"]
"""
GROUPS_OF_A_USER = 3
LARGEST_GROUP = 20_000


class Provider(threading.local):
    """Sends requests, on one connection for each thread. It shares the processor with what is measured, so it speaks HTTP
    itself: `http.client` takes longer to make a request and to parse its answer than the connector takes to serve it."""

    def __init__(self, port: int, token: str) -> None:
        self.connection = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.answers = self.connection.makefile("rb")
        self.headers = f"host: 127.0.0.1:{port}\r\nauthorization: Bearer {token}\r\n"

    def send(self, method: str, path: str, body: object = None) -> Any:
        content = b"" if body is None else json.dumps(body).encode()
        head = f"{method} /scim/v2{path} HTTP/1.1\r\n{self.headers}content-length: {len(content)}\r\n\r\n"
        self.connection.sendall(head.encode() + content)
        status = self.answers.readline()
        length = 0
        while line := self.answers.readline().strip():
            if line.startswith(b"content-length:"):
                length = int(line.partition(b":")[2])
        text = self.answers.read(length)
        if not status.startswith(b"HTTP/1.1 2"):
            raise SystemExit(f"{method} {path}: {status!r} {text!r}")
        return json.loads(text or "{}")

    def provision(self, endpoint: str, name: str, document: dict[str, Any]) -> str:
        """Creates or replaces what has the attribute `name` of `document`, and returns its id."""
        wanted = quote(f'{name} eq "{document[name]}"')
        found = self.send("GET", f"/{endpoint}?excludedAttributes=members&filter={wanted}")["Resources"]
        method, path = ("PUT", f"/{endpoint}/{found[0]['id']}") if found else ("POST", f"/{endpoint}")
        return str(self.send(method, f"{path}?excludedAttributes=members", document)["id"])

    def group(self, name: str, members: list[str]) -> str:
        return self.provision("Groups", "displayName", {"displayName": name, "members": [{"value": id} for id in members]})

    def load(self, users: int, groups: int, connections: int) -> list[str]:
        """Sends everybody; returns the ids of the users."""

        def team(number: int) -> str:
            members = [id for shift in range(GROUPS_OF_A_USER) for id in ids[(number + shift) % groups::groups]]
            return self.group(f"team {number}", members)

        began, busy_before = time.monotonic(), time.process_time()
        with ThreadPoolExecutor(connections) as pool:
            ids = list(pool.map(lambda number: self.provision("Users", "userName", user(number)), range(users)))
            list(pool.map(team, range(groups)))
        times = f"{time.monotonic() - began:.1f} s; this script's own processor time: {time.process_time() - busy_before:.1f} s"
        print(f"{users} users and {groups} groups on {connections} connections: {times}", flush=True)
        return ids


def user(number: int) -> dict[str, Any]:
    login = f"user{number}@example.com"
    emails = [{"value": login, "type": "work", "primary": True}]
    return {"userName": login, "externalId": str(uuid.UUID(int=number)), "active": True, "emails": emails}


def is_member(edge: int, team: str, number: int) -> bool:
    check = {
        "subject": {"type": "user", "id": user(number)["externalId"]},
        "action": {"name": "member"},
        "resource": {"type": "team", "id": team},
    }
    status, answer = call(edge, "POST", "/access/v1/evaluation", check, key=KEY)
    if status != 200:
        sys.exit(f"the edge answered a check with {status}: {answer}")
    return bool(answer["decision"])


def measure(cluster: Cluster, provider: Provider, edge: int, arguments: argparse.Namespace) -> list[str]:
    """Prints the figures, and returns what does not hold."""

    def source() -> dict[str, Any]:
        return dict(json.loads(cluster.command(0, "connect", "sources", "list", "--json")))

    def relationships() -> str:
        return str(cluster.command(0, "relationship", "read", "--resource-type", "team", "--consistency", "full"))

    ids = provider.load(arguments.users, arguments.groups, arguments.connections)
    before = source()["position"], relationships()
    provider.load(arguments.users, arguments.groups, arguments.connections)
    faults = [] if before == (source()["position"], relationships()) else ["the second load changed something"]

    team = provider.group("everybody", [])
    members = [{"value": id} for id in ids[:LARGEST_GROUP]]
    began = time.monotonic()
    provider.send("PATCH", f"/Groups/{team}", {"Operations": [{"op": "add", "path": "members", "value": members}]})
    print(f"{len(members)} members in one request: {time.monotonic() - began:.2f} s")
    ends = [f"team:{team} member user:{user(number)['externalId']}".split() for number in (0, len(members) - 1)]
    explained = [cluster.command(0, "permission", "check", *end, "--explain", "--consistency", "full") for end in ends]
    if len({text.rsplit(" at ", 1)[1].strip() for text in explained}) != 1:
        faults.append("the members of the large group came at different indexes")

    taken = []
    for number in range(arguments.leavers):
        was_in = is_member(edge, team, number)
        began = time.monotonic()
        provider.send("PATCH", f"/Users/{ids[number]}", {"Operations": [{"op": "replace", "value": {"active": False}}]})
        taken.append(1000 * (time.monotonic() - began))
        if not was_in or is_member(edge, team, number):
            faults.append(f"the edge was wrong about user {number}")
    print(f"a leaver, suspended and enforced: p50 {quantile(taken, 0.5):.1f} ms, p99 {quantile(taken, 0.99):.1f} ms")
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--users", type=int, default=50_000)
    parser.add_argument("--groups", type=int, default=2_000)
    parser.add_argument("--connections", type=int, default=16)
    parser.add_argument("--leavers", type=int, default=500)
    arguments = parser.parse_args()
    end_on_signals()
    binary, token, (scim, edge) = os.path.abspath(arguments.quorate), secrets.token_hex(32), free_ports(2)
    with scratch_folder(binary) as folder:
        for file, text in [("schema.zed", SCHEMA), ("idp.toml", MAPPING.format(port=scim)), ("token", token)]:
            (folder / file).write_text(text)
        with Cluster(folder, binary) as cluster, Processes(folder, "beside") as beside:
            cluster.form()
            cluster.command(0, "schema", "write", str(folder / "schema.zed"))
            # An edge speaks AuthZEN only if it has rules.
            (folder / "rules.toml").write_text('trusted_headers = []\n[[rule]]\npath = "/health"\nopen = true\n')
            served = ["--rules", str(folder / "rules.toml"), "--listen", f"127.0.0.1:{edge}", "--client-key", KEY]
            for words in [
                ["connect", "run", str(folder / "idp.toml")],
                ["edge", "run", "--permission", "team#member", *served],
            ]:
                beside.spawn(words[0], [binary, *words, *cluster.connection_flags()])
            wait_for("a connector and an edge", lambda: fetch(scim, "/healthz") and fetch(edge, "/healthz"))
            faults = measure(cluster, Provider(scim, token), edge, arguments)
    sys.exit("\n".join(faults) or 0)


if __name__ == "__main__":
    main()
