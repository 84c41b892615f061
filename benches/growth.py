"""Measures how bulk operations scale with the data, and how they affect other requests: three nodes import, export,
back up, restart and delete, once for each size. Meanwhile each node gets fully consistent checks and writes at a steady
pace; latency counts from when a request was due. The program exits with 1 if one of these fails.

Usage: benches/run growth QUORATE [--sizes 1000000 10000000]. Standard library only. Ten million take ten
minutes on two processors, and 6 GB beside the binary.
"""

import argparse
import os
import platform
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import tables
import upkeep
from expiring import Load, a_check, a_write, say
from harness import KEY, Cluster, calm, end_on_signals, scratch_folder
from peers import all_healthy

SCHEMA = """definition user {}
definition record {
    relation reader: user
    permission read = reader
}
definition doc {
    relation viewer: user
    relation editor: user
    relation guest: user
    relation visitor: user
    permission view = viewer + editor + guest + visitor
}"""
# Each node has so many clients that check, and one that writes. Each asks so often in a second.
CHECKERS, RATE = 4, 5
# So many are guests, and as many visitors, whatever the size: the most that one write deletes.
GUESTS = 100_000
USERS = 100_003
# What a node still does after large work, compactions above all, is not a part of the next one.
CALM_S = 120


@dataclass
class Cost:
    """What one piece of work took, and the longest that another client waited meanwhile."""

    seconds: float
    check_ms: float
    write_ms: float
    failed: list[str]


def write_relationships(file: Path, size: int) -> None:
    """Four for each document, and users scattered over them. A fifth of all are editors."""
    with file.open("w") as lines:
        lines.write("doc:first#viewer@user:loader\n")
        for relation in ("guest", "visitor"):
            lines.writelines(f"doc:d{n}#{relation}@user:u{n % USERS}\n" for n in range(GUESTS))
        for n in range(size - 2 * GUESTS - 1):
            relation = "editor" if n % 4 == 0 and n // 4 < size // 5 else "viewer"
            lines.write(f"doc:d{n // 4}#{relation}@user:u{n * 7919 % USERS}\n")


def beside_others(cluster: Cluster, numbers: list[int], work: Callable[[], object]) -> Cost:
    """Does `work` while clients use these nodes."""
    calm([cluster], patience_s=CALM_S)
    checks = [Load(cluster.gateways[number], "/v1/permissions/check", a_check, RATE) for number in numbers * CHECKERS]
    writes = [Load(cluster.gateways[number], "/v1/relationships/write", a_write, RATE) for number in numbers]
    for load in checks + writes:
        load.start()
    began = time.monotonic()
    try:
        work()
        seconds = time.monotonic() - began
        # A follower that was left behind answers only now.
        time.sleep(0.5)
    finally:
        for load in checks + writes:
            load.over.set()
        for load in checks + writes:
            load.join()

    def worst(loads: list[Load]) -> float:
        return max((took for load in loads for _, took in load.taken), default=0.0)
    return Cost(seconds, worst(checks), worst(writes), [why for load in checks + writes for _, why in load.failed])


def measure(cluster: Cluster, size: int) -> dict[str, Cost]:
    cluster.form()
    status, answer = cluster.post(0, "/v1/schema/write", {"schema": SCHEMA}, 10)
    assert status == 200, answer
    file, backup = cluster.folder / "relationships.txt", cluster.folder / "backup"
    write_relationships(file, size)
    everyone = list(cluster.numbers)

    def run(*words: str) -> Callable[[], object]:
        command = [cluster.binary, *words, "--endpoint", f"127.0.0.1:{cluster.clients[0]}", "--key", KEY]

        def work() -> None:
            ran = subprocess.run(command, check=False, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
            if ran.returncode:
                raise SystemExit(f"{' '.join(words)}: {ran.stderr[-1000:]}")
        return work

    def delete(relation: str, *words: str) -> Callable[[], object]:
        return run("relationship", "delete", "--resource-type", "doc", "--relation", relation, "--yes", *words)

    found = {}

    def note(title: str, numbers: list[int], work: Callable[[], object]) -> None:
        found[title] = beside_others(cluster, numbers, work)
        say(f"{size}, {title}: {found[title]}")

    note("import", everyone, run("relationship", "import", str(file)))
    note("export", everyone, run("relationship", "read", "--resource-type", "doc"))
    note("backup", everyone, run("backup", "create", "--to", str(backup)))
    leader = all_healthy(cluster)
    follower, *others = sorted(everyone, key=lambda number: number == leader)
    note("restart of a killed follower", others, lambda: upkeep.restart(cluster, [follower], "first", "fullyConsistent"))
    all_healthy(cluster)
    note("deletion of a fifth", everyone, delete("editor"))
    note(f"deletion of {GUESTS:,}, in one write", everyone, delete("guest"))
    note(f"deletion of {GUESTS:,}, `--in-steps`", everyone, delete("visitor", "--in-steps"))
    return found


def text(sizes: list[int], results: list[dict[str, Cost]]) -> str:
    machine = f"{platform.system()} {platform.machine()}, {os.cpu_count()} CPUs"
    setting = f"Measured on {machine}, with three nodes. A cell has the time, then the worst check and the worst write of others."
    rows = []
    for title in results[0]:
        costs = [found[title] for found in results]
        cells = [f"{cost.seconds:.1f} s; {cost.check_ms:.0f} ms, {cost.write_ms:.0f} ms" for cost in costs]
        rows.append([title, *cells, f"{costs[-1].seconds / costs[0].seconds:.1f}"])
    return f"{setting}\n\n{tables.lines([*(f'{size:,}' for size in sizes), 'growth'], rows)}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--sizes", type=int, nargs="+", default=[1_000_000, 10_000_000])
    arguments = parser.parse_args()
    if min(arguments.sizes) < 10 * GUESTS:
        parser.error(f"a size must be at least {10 * GUESTS}")
    end_on_signals()
    binary, results = os.path.abspath(arguments.quorate), []
    for size in arguments.sizes:
        with scratch_folder(binary) as folder, Cluster(folder, binary) as cluster:
            results.append(measure(cluster, size))
    found = text(arguments.sizes, results)
    print(found)
    failed = [f"{title}: {why}" for costs in results for title, cost in costs.items() for why in cost.failed]
    for line in failed[:10]:
        say(f"a request of another client failed during {line}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
