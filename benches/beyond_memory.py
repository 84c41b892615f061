"""Compares a node that has far more data than memory with a node that holds the same data in memory: checks, lists, a
joining node, backup and restore. Each process of the limited node has its own cgroup.

In the *cold* rows, the node's files are evicted from the page cache ten times a second, so a miss of the block cache reads the
disk. In the *warm* rows, the page cache has as much of the files as the limit allows. Backup, restore and joining begin cold.

The data is loaded once, into a node with that limit, and kept beside the program for later runs. The program exits with 1 if a
process is killed for memory.

Usage, as root: benches/run beyond_memory QUORATE [--size 20000000] [--mib 512] [--seconds 5] [--load-again] [--write FILE.md].
Standard library only. The node without a limit needs 100 bytes of memory for each relationship.
"""

import argparse
import json
import os
import platform
import shutil
import subprocess
import textwrap
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any

import tables
import upkeep
from expiring import say
from harness import KEY, Cluster, calm, end_on_signals, scratch_folder, wait_for
from memory_limit import MemoryLimit, cold_files, uncache
from size import bench
from tables import write_into

# Only these ask about more data than the block cache holds.
SCATTERED = [
    ("direct viewer", "--workload flat"),
    ("direct viewer, Zipf", "--workload flat --zipf"),
    ("denied, direct or through 4 groups", "--workload negative"),
]
COLD, WARM = ([(f"{title}, {kind}", words) for title, words in SCATTERED] for kind in ("cold", "warm"))
ROWS = [
    *COLD,
    *WARM,
    ("through 3 groups", "--workload nested-groups --depth 3"),
    ("intersection and exclusion", "--workload set-algebra"),
    ("lookup of 10 resources", "--workload lookup-resources --hits 10"),
    ("lookup of 1,000 resources", "--workload lookup-resources --hits 1000 --clients 8"),
    ("lookup of 1,000 subjects", "--workload lookup-subjects --hits 1000 --clients 8"),
]
PATIENCE_S = 7200
# The time in which the generator sends each of its checks once, so that the node has read their blocks.
WARM_UP_S = 20
# The numbers of the processes.
FIRST, JOINER, COMMAND = range(3)


class Nodes(Cluster):
    """One voter, a node that joins it, and commands; each within `mib`, or else with memory for all relationships."""

    def __init__(self, folder: Path, binary: str, mib: int | None) -> None:
        super().__init__(folder, binary, 2)
        self.limits = [MemoryLimit(name, mib) for name in ("first", "joiner", "command")] if mib else []
        self.flags += [] if mib else ["--cache-graph", "50%"]

    def limited(self, number: int, command: Sequence[str]) -> Sequence[str]:
        return self.limits[number].around(list(command)) if self.limits else command

    def spawn(self, key: int | str, command: Sequence[str], **options: Any) -> None:
        super().spawn(key, self.limited(int(key), command), **options)

    def cool(self) -> None:
        calm([self], patience_s=PATIENCE_S, pause_s=1)
        if self.limits:
            uncache(self.folder)

    def timed(self, number: int, *words: str) -> float:
        """The seconds of a command that asks this node."""
        self.cool()
        env = {"QUORATE_ENDPOINT": f"127.0.0.1:{self.clients[number]}", "QUORATE_KEY": KEY}
        began = time.monotonic()
        ran = subprocess.run(self.limited(COMMAND, [self.binary, *words]), env=env, capture_output=True, text=True, check=False)
        if ran.returncode:
            raise SystemExit(f"{' '.join(words)}: {ran.stderr[-1000:]}")
        return time.monotonic() - began

    def peak_bytes(self) -> int:
        lines = [line for pid in self.pids() for line in Path(f"/proc/{pid}/status").read_text().splitlines()]
        return max(int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM:"))

    def relationships(self, number: int) -> float:
        return float(sum(count for name, count in self.figures(number).items() if name.startswith("quorate_store_relationships")))


@contextmanager
def running(binary: str, mib: int | None) -> Iterator[Nodes]:
    with scratch_folder(binary) as folder:
        nodes = Nodes(folder, binary, mib)
        try:
            yield nodes
        finally:
            nodes.end()
            if killed := [limit.folder.name for limit in nodes.limits if limit.remove()]:
                raise SystemExit(f"killed for memory: {', '.join(killed)}")


def load(nodes: Nodes, size: int) -> str:
    """Fills the first node, and says how that went."""
    nodes.form([FIRST])
    marks = [(time.monotonic(), 0.0)]
    with ThreadPoolExecutor(1) as pool:
        loading = pool.submit(bench, nodes, size, "--seconds 1 --clients 1 --workload flat", PATIENCE_S)
        while wait([loading], timeout=0.1).not_done:
            # The dataset has up to ten relationships less than its size.
            if (count := nodes.relationships(FIRST)) + 10 >= size * len(marks) / 10:
                marks.append((time.monotonic(), count))
        loaded = loading.result()["loaded"]
    rates = [(count - before) / (at - began) for (began, before), (at, count) in pairwise(marks)]
    say(f"each tenth, a second: {[round(rate) for rate in rates]}")
    nodes.timed(FIRST, "cluster", "snapshot", f"--timeout={PATIENCE_S}s")
    nodes.cool()
    return (
        f"The node with the limit loaded {loaded['relationships'] / loaded['seconds']:,.0f} relationships a second, the last tenth "
        f"at {rates[-1] / rates[0]:.2f} of the first tenth's rate, in at most {tables.size_text(nodes.peak_bytes())}. Its state "
        f"has {tables.size_text(upkeep.disk(nodes.data(FIRST))['state'])} on disk."
    )


@dataclass
class Costs:
    levels: list[dict[str, Any]] = field(default_factory=list)  # for each of `ROWS`
    seconds: dict[str, float] = field(default_factory=dict)
    share_in_memory: float = 0
    peak_bytes: int = 0


def measure(nodes: Nodes, kept: Path, size: int, seconds: int) -> Costs:
    subprocess.run(["cp", "--archive", kept, nodes.data(FIRST)], check=True)
    nodes.cool()
    costs, began = Costs(), time.monotonic()
    nodes.start(FIRST)
    wait_for("a node that is ready", lambda: nodes.figures(FIRST).get("quorate_ready") == 1)
    costs.seconds["from the start until it is ready"] = time.monotonic() - began
    calm([nodes], patience_s=PATIENCE_S, pause_s=1)
    costs.seconds["until it has filled its memory"] = time.monotonic() - began
    costs.share_in_memory = nodes.figures(FIRST)["quorate_graph_relationships"] / size
    for title, words in ROWS:
        calm([nodes], patience_s=PATIENCE_S, pause_s=1)
        warm_up_s = WARM_UP_S if nodes.limits and (title, words) in WARM else 1
        with cold_files(nodes.folder) if nodes.limits and (title, words) in COLD else nullcontext():
            report = bench(nodes, size, f"--no-load --warm-up {warm_up_s}s --seconds {seconds} {words}", PATIENCE_S)
        costs.levels.append(report["levels"][-1])
        say(f"{title}: {tables.cells(costs.levels[-1])}")
    backup, restored = str(nodes.folder / "backup"), str(nodes.folder / "restored")
    costs.seconds["backup"] = nodes.timed(FIRST, "backup", "create", "--to", backup)
    costs.seconds["restore"] = nodes.timed(FIRST, "restore", "--from", backup, "--data-dir", restored)
    nodes.start(JOINER)
    nodes.await_listening(JOINER)
    costs.seconds["a node joins"] = nodes.timed(JOINER, "cluster", "join", "--peer", f"127.0.0.1:{nodes.peers[FIRST]}")
    wait_for("all relationships on the new node", lambda: nodes.relationships(JOINER) == nodes.relationships(FIRST))
    nodes.cool()
    costs.peak_bytes = nodes.peak_bytes()
    return costs


def text(size: int, mib: int, loading: str, small: Costs, large: Costs) -> str:
    machine = f"{platform.system()} {platform.machine()}, {os.cpu_count()} CPUs"
    setting = f"Measured on {machine}, with {size:,} relationships, and 64 clients unless a row says otherwise. {loading}"
    names = (f"{mib} MiB", "in memory")
    levels = [(*row, own, other) for row, own, other in zip(ROWS, small.levels, large.levels, strict=True)]
    rows = [
        [title, f"{own:.1f} s", f"{large.seconds[title]:.1f} s", f"{own / large.seconds[title]:.2f}"]
        for title, own in small.seconds.items()
    ]
    rows.append(["relationships in memory", *(f"{costs.share_in_memory:.0%}" for costs in (small, large)), ""])
    rows.append(["most memory of a node", *(tables.size_text(costs.peak_bytes) for costs in (small, large)), ""])
    return "\n\n".join([textwrap.fill(setting, tables.WIDTH), tables.levels(*names, levels), tables.lines([*names, "ratio"], rows)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--size", type=int, default=20_000_000, help="relationships")
    parser.add_argument("--mib", type=int, default=512, help="the limit of memory")
    parser.add_argument("--seconds", type=int, default=5, help="for each row")
    parser.add_argument("--load-again", action="store_true", help="replace the data of an earlier run")
    parser.add_argument("--write", type=Path, metavar="FILE.md")
    arguments = parser.parse_args()
    end_on_signals()
    binary, size, mib = os.path.abspath(arguments.quorate), arguments.size, arguments.mib
    kept = Path(binary).parent / "bench" / f"{size}-in-{mib}"
    report = kept / "load.json"
    if arguments.load_again or not report.exists():
        shutil.rmtree(kept, ignore_errors=True)
        kept.mkdir(parents=True)
        with running(binary, mib) as nodes:
            loading = load(nodes, size)
            nodes.end()
            nodes.data(FIRST).rename(kept / "data")
        report.write_text(json.dumps(loading))
    costs = []
    for limit in (mib, None):
        with running(binary, limit) as nodes:
            costs.append(measure(nodes, kept / "data", size, arguments.seconds))
    found = text(size, mib, json.loads(report.read_text()), *costs)
    print(found)
    if arguments.write:
        write_into(arguments.write, found, "beyond-memory")


if __name__ == "__main__":
    main()
