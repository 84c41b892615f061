"""Measures how much the continuous backup slows a cluster, and how long a restore takes. The backup is encrypted, and
goes to a directory.

First, three voters take writes as fast as they can, in turns with and without `backup run`. Then one node gets many
relationships, a base (a full backup), and an hour's worth of log after the base, and all that is restored. The program
exits with 1 if a goal is missed.

Usage: benches/run backup QUORATE [--size 10000000] [--entries 360000] [--rounds 9]. Standard library only;
needs `age-keygen`.
"""

import argparse
import json
import os
import platform
import statistics
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import tables
from expiring import say
from harness import Cluster, end_on_signals, scratch_folder, wait_for
from size import bench

MIN_RATE_RATIO = 0.95
MAX_RESTORE_S = 300
# Twice the interval at which the log is shipped.
ROUND_S = 6
PATIENCE_S = 1200
COST, RATE = "server_cpu_us_per_operation", "operations_per_second"


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


@contextmanager
def formed(binary: str, voters: int, size: int) -> Iterator[Cluster]:
    with scratch_folder(binary) as folder, Cluster(folder, binary, voters) as cluster:
        output("age-keygen", "-o", cluster.folder / "key")
        cluster.form()
        bench(cluster, size, "--seconds 1 --clients 1 --workload flat", PATIENCE_S)
        yield cluster


def applied(cluster: Cluster) -> int:
    return int(cluster.figures(0)['quorate_log_position{position="applied"}'])


@contextmanager
def backed_up(cluster: Cluster) -> Iterator[None]:
    """Begins when the backup has caught up, and ends when it has everything."""
    place, key = cluster.folder / "backup", output("age-keygen", "-y", cluster.folder / "key")
    command = [cluster.binary, "backup", "run", "--to", str(place), "--encrypt-to", key, *cluster.connection_flags([0])]
    wanted = applied(cluster)

    def has_caught_up() -> bool:
        listed = subprocess.run([cluster.binary, "backup", "list", place, "--json"], check=False, capture_output=True).stdout
        return any(json.loads(line)["log"]["index"] >= wanted for line in listed.splitlines())

    with subprocess.Popen(command) as process:
        try:
            wait_for("a backup that has caught up", has_caught_up)
            yield
        finally:
            process.terminate()


def writes(cluster: Cluster, size: int) -> dict[str, Any]:
    return dict(bench(cluster, size, f"--no-load --workload write --warm-up 500ms --seconds {ROUND_S}", PATIENCE_S)["levels"][-1])


def cost_ratios(binary: str, rounds: int) -> list[list[float]]:
    """The quartiles of the rate of writes and of their cost, with the backup beside without."""
    size, pairs = 1000, []
    with formed(binary, 3, size) as cluster:
        for number in range(rounds):
            # Each goes first in every other round.
            before = writes(cluster, size) if number % 2 else None
            with backed_up(cluster):
                with_backup = writes(cluster, size)
            pairs.append((with_backup, before or writes(cluster, size)))
            say(f"writes a second, with and without: {[round(level[RATE]) for level in pairs[-1]]}")
    return [statistics.quantiles([own[name] / other[name] for own, other in pairs]) for name in (RATE, COST)]


def restore_time(binary: str, size: int, entries: int) -> tuple[int, float]:
    """The entries behind the base, and the seconds of the restore."""
    with formed(binary, 1, size) as node:
        with backed_up(node):
            first = applied(node)
            while (last := applied(node)) < first + entries:
                writes(node, size)
        node.end()
        [base] = map(json.loads, output(binary, "backup", "list", node.folder / "backup", "--json").splitlines())
        began = time.monotonic()
        places = [f"--from={node.folder}/backup", f"--decrypt-with={node.folder}/key", f"--data-dir={node.folder}/restored"]
        restored = json.loads(output(binary, "restore", "--json", *places))
        if restored["index"] < last:
            raise SystemExit(f"the restore ends at entry {restored['index']}, and the cluster had {last}")
        return restored["index"] - base["index"], time.monotonic() - began


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--size", type=int, default=10_000_000, help="relationships in the base")
    parser.add_argument("--entries", type=int, default=360_000, help="at least so many behind it")
    parser.add_argument("--rounds", type=int, default=9)
    arguments = parser.parse_args()
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    rate, cost = cost_ratios(binary, arguments.rounds)
    entries, seconds = restore_time(binary, arguments.size, arguments.entries)
    spread = "{1:.2f} ({0:.2f} to {2:.2f})".format
    rows = [
        ["writes a second, with the backup beside without", spread(*rate)],
        ["the nodes' CPU/op, likewise", spread(*cost)],
        [f"restore of {arguments.size:,} relationships and {entries:,} entries", f"{seconds:.0f} s"],
    ]
    setting = (
        f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, which the nodes, 64 writers and the "
        f"backup share. A ratio is the median of {arguments.rounds} rounds of {ROUND_S} s, with the range of their middle half."
    )
    found = f"{textwrap.fill(setting, tables.WIDTH)}\n\n{tables.lines(['measured'], rows)}"
    print(found)
    return 0 if rate[1] >= MIN_RATE_RATIO and seconds <= MAX_RESTORE_S else 1


if __name__ == "__main__":
    sys.exit(main())
