"""The nodes of a run, and the rows that measure what a command, a call or a long-running client costs."""

import json
import re
import shlex
from collections.abc import Callable, Collection, Iterable
from functools import partial
from pathlib import Path

from datasets import MODEL, SCHEMA
from grpc_client import ALLOWED, Client, expect, fields
from harness import Cluster, Processes, calm, free_ports, wait_for
from http_client import HttpClient
from measurement import CONSTANT, LINEAR, Cost, Usage, meter, peak_mib
from queries import Lookup
from run import Run

PATIENCE_S = 300
# The work of a busy node is measured, and not refused.
NO_SHEDDING = {"QUORATE_EVALUATION_WAIT_MS": "60000", "QUORATE_REQUEST_TIMEOUT_MS": "60000"}


class Node(Cluster):
    """A cluster with a schema, by default of one node. Calls and commands go to its first node; costs are those of all."""

    def __init__(
        self, run: Run, flags: str = "", schema: str = SCHEMA, name: str = "node", size: int = 1, certificate: Path | None = None
    ) -> None:
        super().__init__(run.folder, run.binary, size, shlex.split(flags), name, certificate)
        self.run, self.port, self.gateway = run, self.clients[0], self.gateways[0]
        self.environment |= NO_SHEDDING
        run.stack.enter_context(self).form()
        if schema:
            self.cli(f"schema write {run.save('schema.zed', schema)}")

    def command_line(self, words: str) -> list[str]:
        return [self.binary, *shlex.split(words), *self.connection_flags([0]), f"--timeout={PATIENCE_S}s"]

    def cli(self, words: str) -> str:
        """The output of a command that is not measured."""
        self.run.execute(self.command_line(words))
        return self.run.printed()

    def settle(self, *others: Processes) -> None:
        """Waits for the end of background work, such as compactions."""
        calm([self, *others], patience_s=40, most=0.025 * len(self.numbers))

    def load(self, relationships: Iterable[str], store: str = "default") -> None:
        self.cli(f"relationship import {self.run.save('load.txt', relationships)} --store {store}")
        self.settle()

    def zookie(self) -> str:
        return str(json.loads(self.cli("schema read --json"))["zookie"])

    def undo_command(self) -> str:
        """The words that the last command has printed for its undo."""
        [words] = re.findall(r"quorate (relationship undo [\w\- ]+)", self.run.printed() + self.run.printed("err"))
        return str(words)

    def openfga_store(self) -> tuple[str, str]:
        """Creates the store `fga`, and returns its id and that of its model."""
        self.cli("store create fga --language openfga")
        self.cli(f"schema write {self.run.save('model.fga', MODEL)} --store fga")
        with HttpClient(self.gateway, "/stores?name=fga", "GET") as client:
            store = client.call()["stores"][0]["id"]
        with HttpClient(self.gateway, f"/stores/{store}/authorization-models", "GET") as client:
            return store, client.call()["authorization_models"][0]["id"]

    def start_client(self, name: str, words: str) -> Processes:
        """Starts a command that does not end by itself. Its key is 0."""
        client = self.run.stack.enter_context(Processes(self.folder, name))
        client.spawn(0, self.command_line(words), cwd=self.folder)
        return client

    def start_edge(self, rules: str = "") -> tuple[Processes, int]:
        """An edge for `doc#view` that has loaded the data, and its port."""
        [port] = free_ports(1)
        flags = f"--permission doc#view --listen 127.0.0.1:{port} --rules {self.run.save('rules.toml', rules)}"
        edge = self.start_client("edge", f"edge run {flags}")
        edge.await_output(0, "ready", PATIENCE_S)
        return edge, port

    # --- Rows

    def command_row(
        self,
        title: str,
        words: str,
        growth: int = LINEAR,
        statuses: Collection[int] = (0,),
        times: int = 1,
        with_background: bool = False,
        lines: int | None = None,
    ) -> None:
        """A command. `with_background` also counts the work that the nodes do afterwards."""

        def attempt() -> Cost:
            used = meter(self)
            client = self.run.execute(self.command_line(words), statuses)
            if with_background:
                self.settle()
            return Cost(title, growth, used(), client)

        self.run.record(*(attempt() for _ in range(times)))
        if lines is not None:
            expect(f"{title}: lines", self.run.printed().count("\n"), lines)

    def call_row(
        self,
        title: str,
        action: Callable[[], object],
        growth: int = LINEAR,
        times: int = 3,
        calls: int = 1,
        server: Processes | None = None,
    ) -> None:
        """What one call of `action` costs the nodes, or `server`."""

        def attempt() -> Cost:
            used = meter(server or self)
            for _ in range(calls):
                action()
            usage = used()
            return Cost(title, growth, Usage(usage.seconds / calls, usage.mib))

        if self.run.wants(title):
            self.run.record(*(attempt() for _ in range(times)))

    def check_row(self, title: str, request: bytes, answer: bytes = ALLOWED, growth: int = CONSTANT) -> None:
        with Client(self.port, "CheckPermission") as client:
            self.call_row(title, lambda: expect(title, fields(client.call(request)[0])[2], answer), growth, calls=50)

    def list_row(self, title: str, lookup: Lookup, count: int, page: int = 0, growth: int = LINEAR) -> None:
        """All results, in one stream or in pages of this size."""
        with Client(self.port, lookup.method) as client:
            results = partial(lookup.count, [client], page)
            self.call_row(title, lambda: expect(title, results(), count), growth, times=1 if page else 3)

    def first_page_row(self, title: str, lookup: Lookup) -> None:
        with Client(self.port, lookup.method) as client:
            self.call_row(title, lambda: expect(title, len(client.call(lookup.page(20))), 20), CONSTANT, calls=5)

    def stream_row(self, title: str, words: str, lines: int) -> None:
        """A command that does not end by itself, until it has printed so many lines."""
        used = meter(self)
        client = self.start_client(f"stream-{len(self.run.costs)}", words)

        def is_done() -> bool:
            if client.processes[0].poll() is not None:
                raise RuntimeError(f"{title}: the command has ended")
            return client.log(0).read_bytes()[client.log_starts[0] :].count(b"\n") >= lines

        wait_for(title, is_done, PATIENCE_S, pause=0.25)
        self.run.record(Cost(title, LINEAR, used(), Usage(client.cpu_seconds(), peak_mib(client))))
        client.end()

    def beside_row(
        self, title: str, client: Processes, action: Callable[[], object], growth: int = LINEAR, settles: bool = True
    ) -> None:
        """What `action` costs the nodes, and a running client. Unless it `settles`, earlier background work counts too."""
        if settles:
            self.settle(client)
        by_nodes, by_client = meter(self), meter(client)
        action()
        self.run.record(Cost(title, growth, by_nodes(), by_client()))
