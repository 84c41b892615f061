"""Runs the processes of the model-based test, all on loopback: PostgreSQL, nodes, an edge (a sidecar), two connectors
(which import external data) and two outputs (which export permissions).
"""

import copy
import http.client
import json
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import harness
from harness import KEY, free_ports, wait_for

SCIM_TOKEN = "0123456789abcdef0123456789abcdef"
TIMEOUT_SECONDS = 90

Json = Any


class Violation(Exception):
    """The product contradicts the model. `kind` stays the same while a sequence shrinks."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind


def eventually(what: str, holds: Callable[[], object]) -> None:
    try:
        wait_for(what, holds, TIMEOUT_SECONDS, pause=0.05)
    except TimeoutError as error:
        raise Violation("timeout", str(error)) from error


def request(port: int, method: str, path: str, body: Json, headers: dict[str, str]) -> tuple[int, list[Json]]:
    """The status, and the documents of the answer: a stream has one on each line."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
    try:
        connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json", **headers})
        response = connection.getresponse()
        lines = response.read().decode().splitlines()
        return response.status, [json.loads(line) if line.startswith("{") else line for line in lines]
    except ConnectionRefusedError:
        return 503, ["nobody listens"]
    finally:
        connection.close()


class Postgres(harness.Postgres):
    def __init__(self) -> None:
        super().__init__("wal_level=logical", "fsync=off", "shared_buffers=128MB")

    def reset(self, tables: str) -> None:
        drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
        eventually("the last connector has left its slot", lambda: self.try_sql(drop).returncode == 0)
        self.sql("DROP SCHEMA IF EXISTS quorate_default, quorate_mirror CASCADE")
        self.sql(f"DROP PUBLICATION IF EXISTS quorate_hr; DROP SCHEMA public CASCADE; CREATE SCHEMA public; {tables}")


class Cluster(harness.Cluster):
    """One node, and whatever is started beside it."""

    def __init__(self, program: str, folder: Path, environment: dict[str, str], name: str = "quorate") -> None:
        super().__init__(folder, program, 1, name=name)
        [self.port], [self.gateway_port] = self.clients, self.gateways
        self.edge_port, self.scim_port = free_ports(2)
        self.environment |= {"QUORATE_KEY": KEY, "QUORATE_ENDPOINT": f"127.0.0.1:{self.port}", **environment}
        self.headers = {"Authorization": f"Bearer {KEY}"}

    def mutant(self) -> dict[str, str]:
        """The part of the environment that another cluster inherits."""
        return {name: value for name, value in self.environment.items() if name == "QUORATE_MUTANT"}

    def in_store(self, name: str) -> Cluster:
        """The same, with calls that go to that store."""
        other = copy.copy(self)
        other.headers = self.headers | {"quorate-store": name}
        return other

    def write(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return str(self.folder / name)

    def run_beside(self, name: str, *arguments: str) -> None:
        self.spawn(name, [self.binary, *arguments], cwd=self.folder)

    def reload_node(self) -> None:
        self.processes[0].send_signal(signal.SIGHUP)

    def wait_for_node(self) -> None:
        eventually("the node is ready", lambda: self.try_run("health").returncode == 0)

    def try_run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.binary, *arguments]
        return subprocess.run(
            command, env=self.environment, cwd=self.folder, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )

    def run(self, *arguments: str) -> list[Json]:
        """Runs a command that must succeed, and returns the documents that it prints."""
        result = self.try_run(*arguments, "--json")
        if result.returncode:
            raise Violation(f"`{' '.join(arguments[:2])}` failed", f"{arguments}: {result.stdout}{result.stderr}")
        return [json.loads(line) for line in result.stdout.splitlines()]

    def try_call(self, path: str, body: Json, headers: dict[str, str] | None = None) -> tuple[int, list[Json]]:
        return request(self.gateway_port, "POST", path, body, self.headers | (headers or {}))

    def call(self, path: str, body: Json, headers: dict[str, str] | None = None) -> list[Json]:
        """Makes a call that must succeed, and returns its messages."""
        status, documents = self.try_call(path, body, headers)
        if status != 200 or any("error" in document for document in documents):
            raise Violation(f"{path} failed", f"{body}: {status} {documents}")
        return [document.get("result", document) for document in documents]

    def scim(self, method: str, path: str, body: Json = None) -> tuple[int, Json]:
        status, documents = request(self.scim_port, method, f"/scim/v2{path}", body, {"Authorization": f"Bearer {SCIM_TOKEN}"})
        return status, documents[0] if documents else None
