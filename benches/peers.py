"""Finds or builds the binaries of the systems that the benchmarks compare Quorate with ("peers"), and runs an etcd
cluster.
"""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

from harness import Cluster, Processes, call, free_ports, wait_for

HEARTBEAT_MS, ELECTION_MS = 100, 500
# Knows the versions of the peers, and how they are built.
PREPARE = str(Path(__file__).resolve().parent.parent / "tests/harness/prepare")


def peer_program(name: str, cache: Path) -> str | None:
    """The program that the environment names, or the peer's release that Quorate is held against, which is built once in
    `cache`; nothing without a Go toolchain."""
    named = os.environ.get(name.upper())
    if named:
        return named
    if shutil.which("go") is None and not list(cache.glob(f"{name}-v*")):
        return None
    build = f'cache=$1 && . "$2" && prepare_{name} >&2 && echo "${name.upper()}"'
    built = subprocess.run(["bash", "-euc", build, "-", str(cache), PREPARE], check=True, stdout=subprocess.PIPE, text=True)
    return built.stdout.strip()


def etcd_program(quorate: str) -> str:
    """The etcd to measure beside the program `quorate`."""
    program = peer_program("etcd", Path(quorate).parent / "bench")
    if program is None:
        raise SystemExit("etcd is built with Go, which is not on the PATH: install it, or set ETCD=/path/to/etcd")
    return program


def etcd_version(program: str) -> str:
    return subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout.split()[2]


def election_flags(shortest_ms: int = ELECTION_MS) -> list[str]:
    """Gives a node of Quorate the timing that etcd has here."""
    timeouts = [f"--election-timeout-min-ms={shortest_ms}", f"--election-timeout-max-ms={2 * shortest_ms}"]
    return [f"--heartbeat-ms={HEARTBEAT_MS}", *timeouts]


class Etcd(Processes):
    """Three nodes."""

    def __init__(self, folder: Path, program: str, election_ms: int = ELECTION_MS) -> None:
        super().__init__(folder, "etcd")
        self.program, self.election_ms, self.numbers = program, election_ms, range(3)
        self.clients, self.peers = free_ports(3), free_ports(3)

    def start(self, number: int) -> None:
        members = ",".join(f"n{each}=http://127.0.0.1:{self.peers[each]}" for each in self.numbers)
        client, peer = f"http://127.0.0.1:{self.clients[number]}", f"http://127.0.0.1:{self.peers[number]}"
        self.spawn(number, [
            self.program, "--name", f"n{number}", "--data-dir", str(self.folder / f"etcd-{number}"),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", members,
            "--heartbeat-interval", str(HEARTBEAT_MS), "--election-timeout", str(self.election_ms), "--pre-vote",
            "--log-level", "error",
        ])

    def form(self) -> None:
        for number in self.numbers:
            self.start(number)
        all_healthy(self)

    def healthy(self, number: int) -> bool:
        status, answer = call(self.clients[number], "GET", "/health", timeout=1)
        return status == 200 and answer.get("health") == "true"

    def status(self, number: int) -> Any:
        return call(self.clients[number], "POST", "/v3/maintenance/status", {}, timeout=2)[1]

    def leader(self) -> tuple[int, int] | None:
        for number in self.numbers:
            status = self.status(number)
            if status.get("leader", "0") != "0" and status["leader"] == status["header"]["member_id"]:
                return number, int(status["raftTerm"])
        return None


def all_healthy(system: Cluster | Etcd) -> int:
    """Waits until all nodes are healthy, and returns the leader."""
    wait_for(f"healthy nodes of {system.name}", lambda: all(map(system.healthy, system.numbers)))
    return wait_for(f"a leader of {system.name}", system.leader)[0]
