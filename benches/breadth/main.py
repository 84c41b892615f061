"""Times each feature through each interface, to find what the other benchmarks leave out. All figures are CPU times.

The groups `front-…` send the same calls through each interface, and compare their cost with gRPC's. Every other group runs
twice, the second time with ten times the data, and compares how a row's cost grows with how its job grows. The report ends with
the ten worst rows. The program exits with 1 if a group fails, as after a wrong answer, and never because of a time.

Usage: benches/run breadth QUORATE [--only REGEX] [--rows REGEX] [--scale 1] [--seed N] [--list]. Needs openssl; PostgreSQL for
the groups `postgres-…`; pip and npm for `packages`.
"""

import argparse
import os
import random
import re
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack

import data_commands
import databases
import fronts
import history_commands
import packages
import paging
import report
import schema_commands
import shapes
import tenancy
from harness import end_on_signals, scratch_folder
from measurement import Finding
from run import Group, Run

GROUPS: list[Group] = [
    group
    for module in (fronts, packages, data_commands, schema_commands, history_commands, tenancy, databases, shapes, paging)
    for group in module.GROUPS
]
# Below this size, some groups would have no data.
SMALLEST = 40


def run_once(arguments: argparse.Namespace, measure: Callable[[Run], None], size: int) -> Run:
    with scratch_folder(arguments.quorate) as folder, ExitStack() as stack:
        run = Run(arguments.quorate, folder, size, random.Random(arguments.seed), re.compile(arguments.rows), stack)
        measure(run)
    return run


def run_group(arguments: argparse.Namespace, group: Group) -> list[Finding]:
    """Prints the table of a group."""
    size = max(int(group.size * arguments.scale), SMALLEST)
    small = run_once(arguments, group.measure, size)
    if group.compares_fronts:
        print(f"\n### {group.name}\n\n{report.front_table(small.front_costs)}")
        return [cost.finding() for cost in small.front_costs]
    large = run_once(arguments, group.measure, size * 10)
    growths = list(map(report.Growth, small.costs, large.costs, strict=True))
    print(f"\n### {group.name}, n = {size:,} and {size * 10:,}\n\n{report.growth_table(growths)}")
    return [growth.finding(group.name) for growth in growths]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate", type=os.path.abspath)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the groups with such a name")
    parser.add_argument("--rows", default="", metavar="REGEX", help="only such rows; commands still run, as later rows need them")
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="of the data; by default a new one")
    parser.add_argument("--list", action="store_true", help="names the groups")
    arguments = parser.parse_args()
    groups = [group for group in GROUPS if re.search(arguments.only, group.name)]
    if not groups:
        parser.error(f"no group matches {arguments.only!r}; --list names them")
    if arguments.list:
        print("\n".join(group.name for group in groups))
        return 0
    end_on_signals()
    version = subprocess.run([arguments.quorate, "--version"], check=True, capture_output=True, text=True).stdout.strip()
    print(f"{version}, on {os.cpu_count()} CPUs, with --seed {arguments.seed} --scale {arguments.scale:g}.", flush=True)
    began, findings, failed = time.monotonic(), [], []
    for group in groups:
        try:
            findings += run_group(arguments, group)
        except (Exception, SystemExit) as error:
            if isinstance(error, SystemExit) and not isinstance(error.code, str):  # a signal
                raise
            traceback.print_exc()
            failed.append(group.name)
        sys.stdout.flush()
    print(f"\n{report.summary(findings, time.monotonic() - began)}")
    if failed:
        print(f"these groups failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
