"""One node and one edge with the deepest schema and its relationships, and the calls to them."""

import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import KEY, Cluster, call, fetch, free_ports
from inputs import ALTERNATING, CHAINS, CONTEXT, RELATIONSHIPS, SCHEMA, SUBTRACTING, UNIONS
from stacks import Stacks

NODE, EDGE = "node", "edge"
TIMEOUT_SECONDS = 60
WITH_CONTEXT = f"--context={json.dumps(CONTEXT)}"


@dataclass
class Answer:
    """The exit code and the output of a command, or the status and the body of an HTTP call."""

    status: int | None
    text: str
    errors: str = ""

    def expect(self, status: int, *parts: str) -> Answer:
        whole = self.errors + self.text
        shown = whole if len(whole) < 800 else f"{whole[:400]} … {whole[-400:]}"
        assert self.status == status and all(part in whole for part in parts), f"not {status} {parts}, but {self.status} {shown}"
        return self

    def json(self) -> Any:
        return json.loads(self.text)


class Servers(Cluster):
    def __init__(self, folder: Path, binary: str) -> None:
        super().__init__(folder, binary, size=1)
        (self.edge_port,) = free_ports(1)
        self.stacks, self.case = Stacks(), "the start"

    def start_all(self) -> None:
        self.form()
        self.http("/v1/schema/write", {"schema": SCHEMA}).expect(200)
        self.ask(NODE, "relationship", "import", self.file("relationships.txt", "\n".join(RELATIONSHIPS))).expect(0)
        types = ["document", "detour", "summit", "ladder", *(each.name for each in [*CHAINS, UNIONS])]
        flags = [f"--permission={name}#view" for name in types]
        # With rules, an edge serves AuthZEN. For its audit log, it explains the checks of these types.
        flags += [f"--rules={self.file('rules.toml', '')}", f"--audit-file={self.folder / 'audit.log'}"]
        flags += [f"--audit-types={name}" for name in ("detour", "summit", "ladder", ALTERNATING.name, SUBTRACTING.name)]
        self.spawn(EDGE, [self.binary, "edge", "run", f"--listen=127.0.0.1:{self.edge_port}", *flags, *self.connection_flags()])
        self.await_output(EDGE, "ready ")
        self.sample_stacks()

    def file(self, name: str, text: str) -> str:
        (path := self.folder / name).write_text(text)
        return str(path)

    def run(self, *words: str) -> Answer:
        """A command that needs no server."""
        command = [self.binary, *words]
        ended = subprocess.run(command, env=self.environment, check=False, capture_output=True, timeout=TIMEOUT_SECONDS)
        return Answer(ended.returncode, ended.stdout.decode(), ended.stderr.decode())

    def ask(self, server: str, *words: str) -> Answer:
        """A command that calls the node or the edge, by gRPC."""
        port = self.edge_port if server == EDGE else self.clients[0]
        return self.run(*words, f"--endpoint=127.0.0.1:{port}", f"--key={KEY}", f"--timeout={TIMEOUT_SECONDS // 2}s")

    def check(self, server: str, resource: str, user: str, *flags: str) -> Answer:
        return self.ask(server, "permission", "check", resource, "view", f"user:{user}", WITH_CONTEXT, *flags)

    def http(self, path: str, body: object, server: str = NODE, method: str = "POST") -> Answer:
        port = self.edge_port if server == EDGE else self.gateways[0]
        status, answer = call(port, method, path, body, TIMEOUT_SECONDS, KEY)
        return Answer(status, json.dumps(answer))

    def forwarded(self) -> int:
        """How many queries the edge has left to the node."""
        metrics = fetch(self.edge_port, "/metrics", TIMEOUT_SECONDS)
        found = re.search(r"^quorate_edge_forwarded_total (\d+)", metrics, re.MULTILINE)
        assert found, "the edge shows no metrics"
        return int(found[1])

    def ended(self) -> list[str]:
        statuses = {NODE: self.processes[0].poll(), EDGE: self.processes[EDGE].poll()}
        return [f"the {name} has ended with status {status}" for name, status in statuses.items() if status is not None]

    def sample_stacks(self, *servers: str) -> None:
        for server in servers or (NODE, EDGE):
            self.stacks.sample(server, self.processes[EDGE if server == EDGE else 0].pid, self.case)
