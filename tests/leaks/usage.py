"""Measures what idle servers use, and how much the node's limits still admit."""

import os
import re
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from examples import Examples
from grpc_client import PERMISSIONS, GrpcClient
from harness import wait_for
from servers import EDGE, LIMIT, NODE, Servers

SERVERS: dict[str, int | str] = {"node": NODE, "edge": EDGE}
IDLE_SECONDS = 3
# When its memory is full, a node evicts the answers that were not read for 10 s. It looks for them once a second.
EVICTION_SECONDS = 13
# An edge opens connections when it first needs them: one for forwarded checks, and two for relayed lists.
EDGE_CONNECTIONS = 3
ALLOWED_GROWTH = {"CPU ms/s": 15, "wakes/s": 150, "threads": 6, "sockets": EDGE_CONNECTIONS, "files": 15}
GAUGES = r"quorate_(evaluations|calls_waiting|memory_waiters|memory_held_bytes|watches|points|connections)(\{.*\})?"
# The connection that reads the gauges, and the memory that a lookup keeps for its next page.
IGNORED_GAUGES = ('quorate_connections{listener="metrics"}', 'quorate_memory_held_bytes{budget="lookups"}')


@dataclass
class Usage:
    processes: dict[str, dict[str, int]]
    gauges: dict[str, float]

    def growth_since(self, first: Usage) -> Iterator[str]:
        for server, figures in self.processes.items():
            for name, allowed in ALLOWED_GROWTH.items():
                # The work is negative if a thread has ended meanwhile.
                if not 0 <= figures[name] <= first.processes[server][name] + allowed:
                    yield f"{server}, {name}: {first.processes[server][name]}, then {figures[name]}"
        for name, value in self.gauges.items():
            if value > first.gauges.get(name, 0) + (EDGE_CONNECTIONS if '"client"' in name else 0):
                yield f"{name}: {first.gauges.get(name, 0)}, then {value}"


def work(process: Path) -> tuple[int, int]:
    """The nanoseconds for which the threads have run, and how often they were woken."""
    threads = []
    for thread in (process / "task").iterdir():
        with suppress(OSError):
            threads.append((thread / "schedstat").read_text().split())
    return sum(int(fields[0]) for fields in threads), sum(int(fields[2]) for fields in threads)


def idle_usage(servers: Servers) -> Usage:
    processes = {name: Path(f"/proc/{servers.processes[key].pid}") for name, key in SERVERS.items()}
    earlier_work = {name: work(process) for name, process in processes.items()}
    time.sleep(IDLE_SECONDS)
    figures = {}
    for name, process in processes.items():
        nanoseconds, wakes = (now - then for now, then in zip(work(process), earlier_work[name], strict=True))
        status = dict(re.findall(r"(\w+):\s+(\d+)", (process / "status").read_text()))
        is_socket = ["socket:" in os.path.realpath(file) for file in (process / "fd").iterdir()]
        figures[name] = {
            "CPU ms/s": nanoseconds // 1_000_000 // IDLE_SECONDS,
            "wakes/s": wakes // IDLE_SECONDS,
            "threads": int(status["Threads"]),
            "sockets": is_socket.count(True),
            "files": is_socket.count(False),
            "MiB": int(status["RssAnon"]) >> 10,
        }
    metrics = wait_for("the node's metrics", lambda: servers.figures(NODE)).items()
    gauges = {name: value for name, value in metrics if value and re.fullmatch(GAUGES, name) and name not in IGNORED_GAUGES}
    return Usage(figures, gauges)


def admitted_calls(servers: Servers, path: str, is_whole: bool) -> int:
    with closing(GrpcClient(servers.node)) as client:
        client.call(path, b"", LIMIT + 20, is_whole=is_whole)
        client.wait_for("the calls over the limit are refused", lambda: len(client.open) <= LIMIT)
        client.read_until(lambda: False, 2)
        admitted = len(client.open)
        client.cancel_all()
        return admitted


def kept_unread_answers(servers: Servers, examples: Examples) -> int:
    path, rounds, calls = f"{PERMISSIONS}ExpandPermissionTree", 28, 10
    with closing(GrpcClient(servers.node, stalls=True)) as client:
        for _ in range(rounds):
            client.call(path, examples.encoded(path), calls)
            client.await_responses()
        client.read_until(lambda: False, EVICTION_SECONDS)
        if not 0 < len(client.open) < rounds * calls:
            raise RuntimeError(
                f"{len(client.open)} of {rounds * calls} unread answers were kept, which does not show their limit"
            )
        return len(client.open)


@dataclass
class Room:
    requests: int
    watches: int
    unread_answers: int

    def has_shrunk_since(self, first: Room) -> bool:
        return self.requests < first.requests or self.watches < first.watches or self.unread_answers < 0.98 * first.unread_answers


def room(servers: Servers, examples: Examples) -> Room:
    return Room(
        admitted_calls(servers, f"{PERMISSIONS}ReadRelationships", is_whole=False),
        admitted_calls(servers, "/authzed.api.v1.WatchService/Watch", is_whole=True),
        kept_unread_answers(servers, examples),
    )
