"""Measures how the number of relationships affects a node: a small and a large node answer the same kinds of queries in
turn.

Processor time for each operation is that of the node; the load generator (`quorate bench`) shares the machine with both. Then each
node takes a snapshot, is killed, and starts again.

Usage: benches/run size QUORATE [--sizes 1000000 100000000] [--seconds 5] [--cache-graph 50%] [--json FILE]. Standard library
only. A hundred million take half an hour on two processors, 12 GB of memory and 10 GB beside the binary.
"""

import argparse
import json
import os
import platform
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import tables
import upkeep
from expiring import say
from harness import KEY, Cluster, calm, end_on_signals, scratch_folder

# Title, words for `quorate bench`.
ROWS = [
    ("empty call (health)", "--workload empty"),
    ("direct viewer", "--workload flat"),
    ("denied, direct or through 4 groups", "--workload negative"),
    ("through 3 groups", "--workload nested-groups --depth 3"),
    ("through 3 folders", "--workload arrow-chain --depth 3"),
    ("intersection and exclusion", "--workload set-algebra"),
    ("lookup of 10 resources", "--workload lookup-resources --hits 10"),
    ("lookup of 1,000 resources, 8 clients", "--workload lookup-resources --hits 1000 --clients 8"),
    ("lookup of 10 subjects", "--workload lookup-subjects --hits 10"),
    ("lookup of 1,000 subjects, 8 clients", "--workload lookup-subjects --hits 1000 --clients 8"),
]
# Loading may take so long for each million.
PATIENCE_S = 120
# The last compaction of a hundred million goes on for minutes.
COMPACTION_S = 900


def bench(node: Cluster, size: int, words: str, patience_s: float, generator: str = "") -> dict[str, Any]:
    """What the load generator reports: that of the binary `generator`, or of the node's."""
    pids = [word for pid in node.pids() for word in ("--pid", str(pid))]
    command = [generator or node.binary, "bench", "--json", "--tuples", str(size), "--timeout", "60s", "--key", KEY, *pids]
    command += ["--endpoint", f"127.0.0.1:{node.clients[0]}", *words.split()]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=patience_s)
    if ran.returncode:
        raise SystemExit(f"{words}: {ran.stderr[-1000:]}")
    found: dict[str, Any] = json.loads(ran.stdout)
    return found


def load(node: Cluster, size: int) -> dict[str, Any]:
    """Starts the node and fills it."""
    node.form()
    patience_s = PATIENCE_S * max(1, size // 1_000_000)
    loaded = bench(node, size, "--seconds 1 --clients 1 --workload flat", patience_s)["loaded"]
    calm([node], patience_s=COMPACTION_S)
    graph = node.figures(0)["quorate_graph_relationships"]
    found = {"loaded": loaded, "memory": upkeep.memory(node)[0], "disk": disk(node), "graph": graph, "rows": {}}
    say(f"{found}")
    return found


def disk(node: Cluster) -> int:
    return sum(upkeep.disk(node.data(0)).values())


def end(node: Cluster, found: dict[str, Any]) -> None:
    """What the data takes without a log, and how long a node needs that was killed."""
    node.command(0, "cluster", "snapshot")
    calm([node], patience_s=60)
    found["disk_after"] = disk(node)
    document = f"loaded-{found['loaded']['relationships']}-1"
    found["restart_s"] = upkeep.restart(node, [0], document, "fullyConsistent")


def measure(nodes: list[Cluster], sizes: list[int], seconds: int) -> list[dict[str, Any]]:
    """One kind of query after the other, to all nodes in turn: the machine may become slower meanwhile."""
    results = [load(node, size) for node, size in zip(nodes, sizes)]
    for title, words in ROWS:
        for node, size, found in zip(nodes, sizes, results):
            calm(nodes)
            level = bench(node, size, f"--no-load --warm-up 1s --seconds {seconds} {words}", 300)["levels"][-1]
            found["rows"][title] = level["server_cpu_us_per_operation"]
            say(f"{title}, {size}: {found['rows'][title]:.0f} µs")
    for node, found in zip(nodes, results):
        end(node, found)
    return results


def text(sizes: list[int], results: list[dict[str, Any]], setting: str) -> str:
    """The table: a column for each size, and the largest beside the smallest."""
    rows = []
    for title, _ in ROWS:
        costs = [found["rows"][title] for found in results]
        rows.append([title, *map(tables.time_text, costs), f"{costs[-1] / costs[0]:.2f}"])
    counts = [found["loaded"]["relationships"] for found in results]
    rows.append(["relationships in memory", *(f"{found['graph'] / count:.0%}" for found, count in zip(results, counts)), ""])
    for title, name in (("memory", "memory"), ("disk, loaded", "disk"), ("disk, after a snapshot", "disk_after")):
        each = [f"{tables.size_text(found[name])}, {found[name] / count:.0f} B for each" for found, count in zip(results, counts)]
        rows.append([title, *each, ""])
    restarts = [f"{found['restart_s']:.1f} s" for found in results]
    rows.append(["restart after a kill, to a fully consistent answer", *restarts, ""])
    return f"{setting}\n\n{tables.lines([*(f'{size:,}' for size in sizes), 'ratio'], rows)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--sizes", type=int, nargs="+", default=[1_000_000, 100_000_000])
    parser.add_argument("--seconds", type=int, default=5, help="for each row")
    parser.add_argument("--cache-graph", default="50%", help="memory for relationships")
    parser.add_argument("--json", metavar="FILE")
    arguments = parser.parse_args()
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    machine = f"{platform.system()} {platform.machine()}, {os.cpu_count()} CPUs"
    setting = f"Measured on {machine}, with one node and 64 clients unless it says otherwise."
    with scratch_folder(binary) as folder, ExitStack() as stack:
        flags = [f"--cache-graph={arguments.cache_graph}"]
        nodes = [stack.enter_context(Cluster(folder / str(size), binary, 1, flags)) for size in arguments.sizes]
        results = measure(nodes, arguments.sizes, arguments.seconds)
    if arguments.json:
        Path(arguments.json).write_text(json.dumps(results, indent=1))
    print(text(arguments.sizes, results, setting))


if __name__ == "__main__":
    sys.exit(main())
