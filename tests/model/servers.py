"""The processes of the model test, all on loopback: PostgreSQL, nodes, an edge, two connectors and two outputs."""

import copy
import glob
import http.client
import json
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

KEY = "model"
SCIM_TOKEN = "0123456789abcdef0123456789abcdef"
TIMEOUT_SECONDS = 90

Json = Any


class Violation(Exception):
    """The product contradicts the model. `kind` stays the same while a sequence shrinks."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind


def eventually(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise Violation("timeout", f"waited {TIMEOUT_SECONDS} s until {what}")
        time.sleep(0.05)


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


class Postgres:
    """A server from Debian's package, which refuses to run as root."""

    def __init__(self, port: int) -> None:
        self.programs = max(glob.glob("/usr/lib/postgresql/*/bin/"), default="")
        self.home = tempfile.mkdtemp(prefix="postgres-")
        self.url = f"postgresql://postgres@127.0.0.1:{port}/postgres"
        user = pwd.getpwnam("nobody").pw_uid if os.geteuid() == 0 else None
        os.chown(self.home, user or -1, -1)
        initdb = [self.programs + "initdb", "-D", self.home, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "-N"]
        subprocess.run(initdb, user=user, cwd=self.home, check=True, stdout=subprocess.DEVNULL)
        settings = ["listen_addresses=127.0.0.1", f"port={port}", "unix_socket_directories=", "wal_level=logical", "fsync=off"]
        server = [self.programs + "postgres", "-D", self.home, *(f"--{setting}" for setting in settings)]
        self.process = subprocess.Popen(server, user=user, cwd=self.home, stderr=subprocess.DEVNULL)
        eventually("PostgreSQL answers", lambda: self.try_sql("SELECT").returncode == 0)

    def try_sql(self, statement: str) -> subprocess.CompletedProcess[str]:
        command = [self.programs + "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-c", statement, self.url]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def sql(self, statement: str) -> str:
        result = self.try_sql(statement)
        if result.returncode:
            raise RuntimeError(result.stderr)
        return result.stdout.strip()

    def reset(self, tables: str) -> None:
        drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
        eventually("the last connector has left its slot", lambda: self.try_sql(drop).returncode == 0)
        self.sql("DROP SCHEMA IF EXISTS quorate_default, quorate_mirror CASCADE")
        self.sql(f"DROP PUBLICATION IF EXISTS quorate_hr; DROP SCHEMA public CASCADE; CREATE SCHEMA public; {tables}")

    def stop(self) -> None:
        self.process.send_signal(signal.SIGQUIT)  # ends it at once, with its children
        self.process.wait()
        shutil.rmtree(self.home)


class Cluster:
    """One node, and whatever is started beside it. Its ports are the six from `port` on."""

    def __init__(self, program: str, folder: Path, port: int, environment: dict[str, str]) -> None:
        folder.mkdir()
        self.program = program
        self.folder = folder
        self.port = port
        self.gateway_port = port + 2
        self.edge_port = port + 3
        self.scim_port = port + 4
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "PG"))}
        self.environment = {**inherited, "QUORATE_KEY": KEY, "QUORATE_ENDPOINT": f"127.0.0.1:{port}", **environment}
        self.processes: list[subprocess.Popen[bytes]] = []
        self.headers = {"Authorization": f"Bearer {KEY}"}

    def in_store(self, name: str) -> "Cluster":
        """The same, with calls that go to that store."""
        other = copy.copy(self)
        other.headers = self.headers | {"quorate-store": name}
        return other

    def write(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return str(self.folder / name)

    def spawn(self, name: str, *arguments: str) -> None:
        with open(self.folder / f"{name}.log", "w") as log:
            command = [self.program, *arguments]
            process = subprocess.Popen(command, env=self.environment, cwd=self.folder, stdout=log, stderr=log)
            self.processes.append(process)

    def start_node(self, *arguments: str) -> None:
        listeners = [f"--{name}-listen=127.0.0.1:{self.port + at}" for at, name in enumerate(["client", "peer", "gateway"])]
        self.spawn("node", "serve", "--data-dir=data", f"--key={KEY}", *listeners, *arguments)

    def reload_node(self) -> None:
        self.processes[0].send_signal(signal.SIGHUP)

    def form(self) -> None:
        eventually("the node forms a cluster", lambda: self.try_run("cluster", "init").returncode == 0)
        self.wait_for_node()

    def wait_for_node(self) -> None:
        eventually("the node is ready", lambda: self.try_run("health").returncode == 0)

    def stop(self) -> None:
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def try_run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.program, *arguments]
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

    def logs(self) -> str:
        tails = (f"--- {log.name}\n" + "\n".join(log.read_text().splitlines()[-8:]) for log in sorted(self.folder.glob("*.log")))
        return "\n".join(tails)
