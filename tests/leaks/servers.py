"""A node with all its listeners, an edge, and their data.

Ann and the document `wide` have answers of 200 kB. Bob has a list that needs memory for its walk.
"""

import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from harness import KEY, Cluster, free_ports

NODE, EDGE = 0, "edge"
# The limit on open requests, and that on watches.
LIMIT = 900
SCHEMA = """definition user {}
definition document {
    relation viewer: user
    relation banned: user
    permission view = viewer - banned
}
"""
OPENFGA_MODEL = {
    "schema_version": "1.1",
    "type_definitions": [
        {"type": "user"},
        {
            "type": "document",
            "relations": {"viewer": {"this": {}}},
            "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}},
        },
    ],
}
EDGE_RULES = """subject = "user:{header:x-user}"
trusted_headers = ["x-user"]
rule = [
    { path = "/full/{id}", resource = "document:{id}", permission = "view", consistency = "full" },
    { path = "/fast/{id}", resource = "document:{id}", permission = "view" },
]
"""


def reference(kind: str, name: str) -> dict[str, str]:
    return {"object_type": kind, "object_id": name}


ANN, BOB = ({"object": reference("user", name)} for name in ("ann", "bob"))
GRANT = {"resource": reference("document", "one"), "relation": "viewer", "subject": ANN}
UPDATES = [{"operation": "OPERATION_TOUCH", "relationship": GRANT}]


def large_answers(count: int, id_length: int) -> Iterable[str]:
    for number in range(count):
        yield f"document:{number:0{id_length}}#viewer@user:ann"
        yield f"document:wide#viewer@user:{number:0{id_length}}"


class Servers(Cluster):
    def __init__(self, folder: Path, binary: str) -> None:
        self.console, self.edge = free_ports(2)
        limits = ["--memory-mib=256", f"--concurrent-requests={LIMIT}", f"--watches={LIMIT}"]
        super().__init__(folder, binary, 1, [*limits, f"--console-listen=127.0.0.1:{self.console}"])
        self.node, self.gateway = self.clients[NODE], self.gateways[NODE]
        self.first_zookie = self.store_id = self.model_id = self.follower_key = ""

    def set_up(self) -> None:
        self.form()
        self.command(NODE, "schema", "write", self.file("schema.zed", SCHEMA))
        self.first_zookie = self.ask("/v1/relationships/write", {"updates": UPDATES})["writtenAt"]["token"]
        self.load([*large_answers(220, 900), *(f"document:{number}#viewer@user:bob" for number in range(1500))])
        self.store_id = self.ask("/stores", {"name": "fga"})["id"]
        self.model_id = self.ask(f"/stores/{self.store_id}/authorization-models", OPENFGA_MODEL)["authorization_model_id"]
        self.load(large_answers(700, 240), "--store=fga")
        self.start_edge()

    def start_edge(self) -> None:
        keys = self.folder / "keys.toml"
        create = [self.binary, "key", "create", "follower", "--scope=edge,read", f"--append-to={keys}", "--json"]
        self.follower_key = json.loads(subprocess.run(create, env=self.environment, check=True, capture_output=True).stdout)[
            "key"
        ]
        flags = [f"--listen=127.0.0.1:{self.edge}", f"--key-file={keys}", f"--client-key={KEY}", *self.connection_flags()]
        flags += [f"--rules={self.file('rules.toml', EDGE_RULES)}", "--origin=x-forwarded-uri"]
        self.spawn(EDGE, [self.binary, "edge", "run", "--permission=document", *flags])
        self.await_output(EDGE, "ready ")

    def file(self, name: str, text: str) -> str:
        (path := self.folder / name).write_text(text)
        return str(path)

    def load(self, relationships: Iterable[str], *flags: str) -> None:
        self.command(NODE, "relationship", "import", self.file("relationships.txt", "\n".join(relationships)), *flags)

    def ask(self, path: str, body: object) -> Any:
        status, answer = self.post(NODE, path, body, 60)
        if status not in (200, 201):
            raise RuntimeError(f"{path}: {status} {answer}")
        return answer
