"""Starts Quorate nodes on the loopback interface and forms a cluster of them, for tests and benchmarks."""

import ssl
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from .network import call, fetch, free_ports
from .processes import Processes, wait_for

KEY = "harness"


class Cluster(Processes):
    """`size` nodes, numbered from 0, each with `flags`. With a certificate, whose key is in FILE.key, clients use TLS."""

    def __init__(
        self,
        folder: Path,
        binary: str,
        size: int = 3,
        flags: Iterable[str] = (),
        name: str = "quorate",
        certificate: Path | None = None,
    ) -> None:
        super().__init__(folder, name)
        self.binary, self.numbers, self.flags, self.certificate = binary, range(size), list(flags), certificate
        self.clients, self.peers, self.gateways, self.metrics = (free_ports(size) for _ in range(4))
        if certificate:
            self.flags += ["--client-tls-certificate", str(certificate), "--client-tls-key", f"{certificate}.key"]

    def data(self, number: int) -> Path:
        return self.folder / f"{self.name}-{number}"

    def listeners(self, number: int) -> list[str]:
        ports = {"client": self.clients, "peer": self.peers, "gateway": self.gateways, "metrics": self.metrics}
        return [f"--{kind}-listen=127.0.0.1:{each[number]}" for kind, each in ports.items()]

    def binary_of(self, number: int) -> str:
        """The binary that a node runs."""
        return self.binary

    def start(self, number: int, *flags: str) -> None:
        """Starts a node, and does not wait for it."""
        serve = [self.binary_of(number), "serve", f"--data-dir={self.data(number)}", f"--key={KEY}"]
        self.spawn(number, [*serve, *self.listeners(number), *self.flags, *flags])

    def await_listening(self, number: int) -> None:
        self.await_output(number, "ready client=")

    def await_ready(self, number: int) -> None:
        wait_for(f"node {number} is ready", lambda: self.figures(number).get("quorate_ready") == 1)

    def form(self, numbers: Sequence[int] = ()) -> None:
        """Starts these nodes, or all, and makes them the voters of a new cluster."""
        first, *others = numbers = numbers or self.numbers
        for number in numbers:
            self.start(number)
        for number in numbers:
            self.await_listening(number)
        self.command(first, "cluster", "init")
        for number in others:
            self.command(number, "cluster", "join", f"--peer=127.0.0.1:{self.peers[first]}")
        for number in numbers:
            self.await_ready(number)

    def connection_flags(self, numbers: Sequence[int] = ()) -> list[str]:
        """The flags with which the command line reaches these nodes, or all."""
        scheme, trust = ("https://", ["--ca", str(self.certificate)]) if self.certificate else ("", [])
        endpoints = ",".join(f"{scheme}127.0.0.1:{self.clients[number]}" for number in numbers or self.numbers)
        return ["--endpoint", endpoints, "--key", KEY, *trust]

    def command(self, number: int, *words: str) -> str:
        """The output of a command that asks this node. Raises CalledProcessError if the command fails."""
        command = [self.binary, *words, *self.connection_flags([number])]
        try:
            return subprocess.run(command, env=self.environment, check=True, capture_output=True, text=True).stdout
        except subprocess.CalledProcessError as error:
            error.add_note(error.stderr)
            raise

    def post(self, number: int, path: str, body: object, timeout: float) -> tuple[int | None, Any]:
        """A call through the node's JSON gateway."""
        tls = ssl.create_default_context(cafile=self.certificate) if self.certificate else None
        return call(self.gateways[number], "POST", path, body, timeout, KEY, tls)

    def figures(self, number: int) -> dict[str, float]:
        """The node's metrics, by name and labels; empty if it does not answer."""
        lines = fetch(self.metrics[number], "/metrics").splitlines()
        return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines if line and line[0] != "#")}

    def healthy(self, number: int) -> bool:
        return call(self.metrics[number], "GET", "/healthz", timeout=1)[0] == 200

    def leader(self) -> tuple[int, int] | None:
        """The leader's number, and its term."""
        for number in self.numbers:
            figures = self.figures(number)
            if figures.get('quorate_role{role="leader"}') == 1:
                return number, int(figures["quorate_term"])
        return None
