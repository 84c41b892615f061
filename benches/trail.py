"""Measures what the trail (the change log files that `audit.changes` turns on) adds to the cost of a write. Two
clusters of three voters, one with the trail on every node, get the same load. The cost is the processor time of all
three nodes per write, including the copying of changes to the trail.

The program exits with 1 if a write with the trail costs over 1.1 times as much, or if a trail has fallen behind. It takes about five
minutes: single rounds differ by more than the trail costs, so a verdict needs many.

Both get their load at the same time. The machine's noise then hits both alike, but so does what the copying takes from the
processors' caches. With `--no-together` they take turns, which is too noisy for a verdict.

Usage: benches/run trail QUORATE [--rounds 45] [--clients 32] [--items 1] [--no-together]. Standard library only.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from harness import KEY, Cluster, end_on_signals, scratch_folder

MAX_RATIO = 1.1
COST, RATE = "server_cpu_us_per_operation", "operations_per_second"


class VotersWithTrails(Cluster):
    """Each has a folder for its trail."""

    def start(self, number: int, *flags: str) -> None:
        super().start(number, f"--audit-changes={self.folder}/trail-{number}", *flags)


def run(cluster: Cluster, *words: str) -> dict:
    command = [cluster.binary, *words, "--json", "--endpoint", f"127.0.0.1:{cluster.clients[0]}", "--key", KEY]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)


def measure(cluster: Cluster, arguments: argparse.Namespace, is_first: bool = False) -> dict:
    """One level of `quorate bench`. The warm-up gives the trail as much to copy at the beginning as is left at the end."""
    words = ["bench", "--workload", "write", "--tuples", "1000", "--seconds", "2", "--warm-up", "500ms"]
    words += ["--clients", str(arguments.clients), "--items", str(arguments.items), *([] if is_first else ["--no-load"])]
    level = run(cluster, *words, *(word for pid in cluster.pids() for word in ("--pid", str(pid))))["levels"][-1]
    # The last lines are not copied in the other cluster's time.
    time.sleep(0.3)
    return level


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--rounds", type=int, default=45)
    parser.add_argument("--clients", type=int, default=32)
    parser.add_argument("--items", type=int, default=1, help="relationships in a write")
    parser.add_argument("--together", action=argparse.BooleanOptionalAction, default=True, help="load both clusters at once")
    arguments = parser.parse_args()
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    with scratch_folder(binary) as folder:
        clusters = [Cluster(folder / "without", binary), VotersWithTrails(folder / "with", binary)]
        with clusters[0], clusters[1]:
            for cluster in clusters:
                cluster.form()
                measure(cluster, arguments, is_first=True)
            rounds = []
            for number in range(arguments.rounds):
                # Each goes first in every other round.
                with ThreadPoolExecutor(2 if arguments.together else 1) as pool:
                    levels = {at: pool.submit(measure, clusters[at], arguments) for at in (number % 2, 1 - number % 2)}
                rounds.append((levels[0].result(), levels[1].result()))
            figures = [clusters[1].figures(number) for number in clusters[1].numbers]
    for at, title in enumerate(("without the trail", "with the trail")):
        cost, rate = (statistics.median(levels[at][field] for levels in rounds) for field in (COST, RATE))
        print(f"{title}: {cost:.1f} µs a write, {rate:,.0f} writes a second")
    low, ratio, high = statistics.quantiles([with_trail[COST] / without[COST] for without, with_trail in rounds])
    print(f"{ratio:.3f} times the cost; half of the rounds between {low:.3f} and {high:.3f}")
    lines, lags = ([int(one[f"quorate_audit_trail_{name}"]) for one in figures] for name in ("lines_total", "lag_entries"))
    print(f"lines in the trails: {lines}; entries behind: {lags}")
    return 0 if ratio <= MAX_RATIO and len(set(lines)) == 1 and lines[0] > 0 and not any(lags) else 1


if __name__ == "__main__":
    sys.exit(main())
