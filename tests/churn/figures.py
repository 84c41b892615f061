"""Measures what each process uses during one collection cycle, and compares late cycles with earlier ones.

As in `make soak`, the last quarter of the run may exceed the second quarter by 25%, plus a fixed amount. The first
quarter fills caches and buffers.
"""

import os
import re
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from harness.processes import Key
from servers import EDGE, GRAPH_MIB, Servers

GROWTH = 1.25
MIB = 1 << 20


@dataclass(frozen=True)
class Figure:
    name: str
    # The fixed amount that it may grow by.
    slack: float
    # Whether the load of the machine leaves it alone. CI judges only such figures.
    is_exact: bool = True
    # Work is judged by its cheapest cycle, since other programs and retries only add to it. All else is judged by its peak.
    is_work: bool = False


STATE_FILES = 'quorate_store_bytes{part="files"}'
GAUGES = {
    # A graph grows between two rebuilds, and a sample may miss its peak.
    "quorate_edge_memory_bytes": Figure("graph, MiB", 2),
    'quorate_store_bytes{part="graph"}': Figure("graphs, MiB", GRAPH_MIB),
    'quorate_store_bytes{part="memtables"}': Figure("memtables, MiB", 32),
    'quorate_store_bytes{part="block_cache"}': Figure("block cache, MiB", 32),
    'quorate_store_bytes{part="log"}': Figure("Raft log, MiB", 32),
    'quorate_memory_held_bytes{budget="lookups"}': Figure("lookups, MiB", 32),
    STATE_FILES: Figure("state, MiB", 32),
}
RESIDENT = Figure("resident, MiB", 32, is_exact=False)
# Connectors and the edge below are so small that a node's slack would hide their growth.
RESIDENT_OF_SMALL = Figure("resident, MiB", 16, is_exact=False)
# The edge also keeps its last 100,000 updates for the edge below. That buffer is only two thirds full in the middle of the run.
RESIDENT_WITH_BACKLOG = Figure("resident, MiB", 32 + 48, is_exact=False)
OPEN_FILES = Figure("open files", 32)
THREADS = Figure("threads", 32, is_exact=False)
FILES = Figure("files on disk", 32)
DISK = Figure("disk, MiB", 32)
# The slack is for idempotency keys, which stay for an hour and 100,000 log entries.
COMPACTED_STATE = Figure("compacted state, MiB", 0.5)
CYCLE_ENTRIES = Figure("log entries of a cycle", 32, is_exact=False, is_work=True)
CYCLE_IO = Figure("reads and writes of a cycle, MiB", 32, is_exact=False, is_work=True)
CYCLE_CPU = Figure("CPU of a cycle, s", 1, is_exact=False, is_work=True)
CALL_SLACK_MS = 1


def cpu_seconds(pid: int) -> float:
    """By the clock of clock_getcpuclockid(3), which includes threads that have ended."""
    return time.clock_gettime((~pid << 3) | 2)


def file_sizes(directory: Path) -> list[int]:
    """Hard links count once. The ballast is left out: it only reserves space."""
    sizes = {}
    for parent, _, names in os.walk(directory):
        for name in set(names) - {"ballast"}:
            with suppress(FileNotFoundError):
                status = os.stat(Path(parent, name))
                sizes[status.st_ino] = status.st_size
    return list(sizes.values())


class Figures:
    """The figures of one cycle."""

    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.samples: dict[tuple[Key, Figure], list[float]] = defaultdict(list)
        self.first_work = {process.pid: self.work(key) for key, process in servers.processes.items()}

    def work(self, key: Key) -> dict[Figure, float]:
        """What the process has done since its start."""
        pid = self.servers.processes[key].pid
        counts = dict(re.findall(r"(\w+): (\d+)", Path(f"/proc/{pid}/io").read_text()))
        work = {CYCLE_CPU: cpu_seconds(pid), CYCLE_IO: (int(counts["rchar"]) + int(counts["wchar"])) / MIB}
        if isinstance(key, int):
            work[CYCLE_ENTRIES] = self.servers.metrics_of(key)["quorate_entries_applied_total"]
        return work

    @contextmanager
    def cpu_time(self, key: Key, call: str) -> Iterator[None]:
        """Measures a call. No metric counts its work."""
        pid = self.servers.processes[key].pid
        before = cpu_seconds(pid)
        yield
        figure = Figure(f"CPU of {call}, ms", CALL_SLACK_MS, is_exact=False, is_work=True)
        self.samples[key, figure].append((cpu_seconds(pid) - before) * 1000)

    def sample(self) -> None:
        for key, process in self.servers.processes.items():
            metrics = self.servers.metrics_of(key)
            if metrics.get("quorate_edge_differences_total"):
                raise AssertionError(f"the {key} has differed from the cluster")
            status = dict(re.findall(r"(\w+):\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text()))
            values = {figure: metrics[name] / MIB for name, figure in GAUGES.items() if name in metrics}
            resident = RESIDENT if isinstance(key, int) else RESIDENT_WITH_BACKLOG if key == EDGE else RESIDENT_OF_SMALL
            values[resident] = int(status["RssAnon"]) / 1024
            values[THREADS] = int(status["Threads"])
            values[OPEN_FILES] = len(os.listdir(f"/proc/{process.pid}/fd"))
            if sizes := file_sizes(self.servers.directory(key)):
                values |= {FILES: len(sizes), DISK: sum(sizes) / MIB}
            for figure, value in values.items():
                self.samples[key, figure].append(value)

    def end(self) -> None:
        """Takes the last samples, after the compaction."""
        for number in self.servers.numbers:
            self.samples[number, COMPACTED_STATE].append(self.servers.metrics_of(number)[STATE_FILES] / MIB)
        for key, process in self.servers.processes.items():
            # Not for a node that has restarted in this cycle.
            if first := self.first_work.get(process.pid):
                for figure, value in self.work(key).items():
                    self.samples[key, figure].append(value - first[figure])


@dataclass
class Comparison:
    process: str
    figure: Figure
    early: float
    late: float

    def has_grown(self) -> bool:
        return self.late > self.early * GROWTH + self.figure.slack

    def __str__(self) -> str:
        verdict = "  GROWS" if self.has_grown() else ""
        return f"{self.process:<12}{self.figure.name:<36}{self.early:>10.2f}{self.late:>10.2f}{verdict}"


def lower_quartile(samples: list[float]) -> float:
    """A process also works in the background while it answers a call."""
    return sorted(samples)[len(samples) // 4]


def compare(cycles: list[Figures]) -> list[Comparison]:
    """Compares the last quarter of the cycles with the second one."""
    quarter = len(cycles) // 4

    def value(some: list[Figures], key: Key, figure: Figure) -> float:
        samples = [cycle.samples[key, figure] for cycle in some if (key, figure) in cycle.samples]
        return min(map(lower_quartile, samples)) if figure.is_work else max(map(max, samples))

    early, late = cycles[quarter : 2 * quarter], cycles[-quarter:]
    measured = {pair for cycle in early for pair in cycle.samples} & {pair for cycle in late for pair in cycle.samples}
    if missing := [name for name, gauge in GAUGES.items() if all(figure != gauge for _, figure in measured)]:
        raise AssertionError(f"no process reports {missing}")
    comparisons = [
        Comparison(f"node {key}" if isinstance(key, int) else key, figure, value(early, key, figure), value(late, key, figure))
        for key, figure in measured
    ]
    return sorted(comparisons, key=lambda it: (it.process, it.figure.name))
