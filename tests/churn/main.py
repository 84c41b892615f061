"""The churn test: with constant live data, the memory, disk and CPU time of every process must level off.

A *cycle* stands for a week: rounds of churn (workload.py), the release of their history, and a full compaction. Cycles are
counted in rounds, not in seconds, so a slow machine does the same work. figures.py compares late cycles with earlier ones.
"""

import argparse
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass

from figures import Figures, compare
from harness import Postgres, end_on_signals, scratch_folder
from servers import Servers
from workload import Workload


@dataclass
class Size:
    cycles: int
    rounds: int
    rounds_per_sample: int
    # A round lasts at least this long, so that what grows with time shows too.
    round_seconds: float


# An output has no gauge of its graph. With fewer rounds, ids that it never frees would stay within the slack of its memory.
FULL = Size(cycles=12, rounds=21, rounds_per_sample=3, round_seconds=1)
SHORT = Size(cycles=8, rounds=5, rounds_per_sample=1, round_seconds=0)
POSTGRES_SETTINGS = ("wal_level=logical", "fsync=off", "shared_buffers=64MB")


def run_cycle(servers: Servers, workload: Workload, size: Size, restarting: int | None) -> Figures:
    """The first round begins while the node `restarting` starts again."""
    figures = Figures(servers)
    if restarting is not None:
        servers.stop(restarting)
        servers.start(restarting)
    for number in range(size.rounds):
        began = time.monotonic()
        workload.run_round(figures)
        if (size.rounds - 1 - number) % size.rounds_per_sample == 0:
            figures.sample()
        time.sleep(max(0, began + size.round_seconds - time.monotonic()))
    workload.await_all_in_memory()
    servers.collect()
    figures.end()
    return figures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--short", action="store_true", help="one node and one edge; judges only counts and gauges")
    options = parser.parse_args()
    size = SHORT if options.short else FULL
    end_on_signals()
    began = time.monotonic()
    cycles = []
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder(options.binary))
        postgres = None if options.short else stack.enter_context(Postgres(*POSTGRES_SETTINGS))
        servers = stack.enter_context(Servers(folder, options.binary, postgres))
        servers.start_all()
        workload = Workload(servers)
        for number in range(size.cycles):
            cycles.append(run_cycle(servers, workload, size, restarting=None if options.short else 1 + number % 2))
            print(f"cycle {number + 1} of {size.cycles} has ended after {time.monotonic() - began:.0f} s")
    comparisons = [it for it in compare(cycles) if it.figure.is_exact or not options.short]
    print(f"{'':<48}{'early':>10}{'late':>10}", *comparisons, sep="\n")
    grown = sum(it.has_grown() for it in comparisons)
    print(f"{len(comparisons) - grown} passed, {grown} failed")
    return 1 if grown else 0


if __name__ == "__main__":
    sys.exit(main())
