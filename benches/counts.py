"""Counts the instructions, system calls and allocations of one operation, beside those of an earlier build. Times vary by a
quarter on a shared machine, but the counts of a read repeat within about 1%.

The nodes run under Valgrind's callgrind. A row warms up, and then counts several windows of a fixed number of operations. What
idle nodes execute in the same time is subtracted. The row shows the median window, and how far the windows are apart. Every
answer is verified. Compare only counts from one machine, since its CPUs decide the number of threads.

Use an idle machine. On a busy one, a node finds its timers late, and queues calls as under overload, which adds instructions.
Such windows are repeated. If that does not help, the row is marked with ≈. The rows of three nodes also grow on a busy
machine without that mark, by up to half.

To see where the instructions go:

    benches/run counts QUORATE --only '^direct viewer$' --keep dumps
    callgrind_annotate --inclusive=yes dumps/this-direct-viewer.0

Usage: benches/run counts QUORATE [EARLIER-QUORATE] [--only REGEX] [--windows 3] [--keep FOLDER] [--write FILE.md].
Standard library only. Needs Linux, Valgrind, and binaries with their symbols.
"""

import argparse
import itertools
import os
import platform
import re
import shutil
import statistics
import subprocess
import textwrap
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import company
import grpc_client
import tables
from callgrind import CountedCluster, Counts, Window, missing_symbols
from expiring import say
from grpc_client import FULLY_CONSISTENT, MINIMIZE_LATENCY, NO_CONSISTENCY, Client, check, check_request, expect
from harness import end_on_signals, scratch_folder, wait_for

PEOPLE, DOCUMENTS, CHAINS = 5000, 1000, 100
FEW_VIEWERS = (10, 30)
# A row that has grown by more needs a reason before a release.
MOST = 1.03
MOST_DISTURBANCE = 0.01
# Followers finish an operation in this pause. Otherwise chance would decide which of their messages are merged.
FOLLOWERS_S = 0.015
# A multiple of the periods of a node's timers.
IDLE_S = 2


@dataclass(frozen=True)
class Row:
    title: str
    method: str
    # Sends `together` operations at once. Its second argument differs in each step.
    step: Callable[[Client, int], None]
    # Of one window.
    steps: int
    together: int = 1
    nodes: int = 1


@dataclass(frozen=True)
class Result:
    counts: Counts
    # The difference between the windows with the most and the fewest instructions, as a part of the median.
    spread: float
    is_disturbed: bool


# --- Data and operations.


def viewers(count: int) -> list[str]:
    """So many people, from all over the company."""
    return [company.person(number * PEOPLE // count) for number in range(count)]


def relationships() -> Iterator[str]:
    """Beside those of the company."""
    for n in range(DOCUMENTS):
        yield from (f"doc:d{n}#viewer@user:u{n}", f"doc:l{n}#viewer@user:reader")
    for n in range(CHAINS):
        yield from (f"doc:g{n}#viewer@group:a{n}#member", f"group:a{n}#member@group:b{n}#member")
        yield from (f"group:b{n}#member@group:c{n}#member", f"group:c{n}#member@user:v{n}")
    for count in FEW_VIEWERS:
        yield from (f"handbook:for{count}#org@company:a", f"handbook:for{count}#viewer@team:of{count}#member")
        yield from (f"team:of{count}#member@user:{person}" for person in viewers(count))


def check_direct(client: Client, step: int, together: int = 1, consistency: bytes = MINIMIZE_LATENCY) -> None:
    numbers = [(step * together + at) % DOCUMENTS for at in range(together)]
    check(client, [check_request(f"doc:d{n}", f"u{n}", consistency) for n in numbers])


def check_groups(client: Client, step: int) -> None:
    numbers = [(step * 8 + at) % CHAINS for at in range(8)]
    check(client, [check_request(f"doc:g{n}", f"v{n}") for n in numbers])


def list_documents(client: Client, _step: int, in_pages: bool = False) -> None:
    found = grpc_client.lookup_resources(client, "doc", "reader", in_pages)
    expect("documents", found, sorted(f"l{n}" for n in range(DOCUMENTS)))


def list_viewers(client: Client, _step: int, count: int = PEOPLE, in_pages: bool = False) -> None:
    handbook = "handbook:a" if count == PEOPLE else f"handbook:for{count}"
    expect("viewers", grpc_client.lookup_subjects(client, handbook, in_pages), viewers(count))


def write(client: Client, step: int) -> None:
    # The ids are scattered, as real ones are.
    grpc_client.write(client, f"doc:w{step * 7919 % 1_000_003}", f"u{step % DOCUMENTS}")


check_fully = partial(check_direct, consistency=FULLY_CONSISTENT)
check_by_default = partial(check_direct, consistency=NO_CONSISTENCY)
ROWS = [
    Row("direct viewer", "CheckPermission", partial(check_direct, together=8), steps=80, together=8),
    Row("through 3 groups", "CheckPermission", check_groups, steps=80, together=8),
    Row("fully consistent, one node", "CheckPermission", check_fully, steps=320),
    Row("no consistency named, one node", "CheckPermission", check_by_default, steps=320),
    Row("lookup of 1,000 resources", "LookupResources", list_documents, steps=8),
    Row("lookup of 1,000 resources, in pages", "LookupResources", partial(list_documents, in_pages=True), steps=8),
    Row("who can view: all 5,000 people", "LookupSubjects", list_viewers, steps=1),
    Row("who can view: all 5,000 people, in pages", "LookupSubjects", partial(list_viewers, in_pages=True), steps=1),
    *(Row(f"who can view: {n} of 5,000 people", "LookupSubjects", partial(list_viewers, count=n), steps=8) for n in FEW_VIEWERS),
    Row("fully consistent, three nodes", "CheckPermission", check_fully, steps=96, nodes=3),
    Row("no consistency named, three nodes", "CheckPermission", check_by_default, steps=96, nodes=3),
    Row("write, three nodes", "WriteRelationships", write, steps=64, nodes=3),
]


# --- Counting.


def load(cluster: CountedCluster) -> None:
    cluster.form()
    company.load(cluster.binary, cluster, cluster.clients[0], PEOPLE)
    file = cluster.folder / "relationships.txt"
    file.write_text("\n".join(relationships()))
    cluster.command(0, "relationship", "import", str(file))
    count = len({*relationships(), *company.relationships(PEOPLE)})

    def is_in_memory() -> bool:
        return all(cluster.figures(number).get("quorate_graph_relationships") == count for number in cluster.numbers)

    wait_for("all relationships are in memory", is_in_memory, pause=0.2)


def idle_rates(cluster: CountedCluster, windows: int) -> Counts:
    """What the nodes execute in a second without calls."""
    idle = [cluster.count(partial(time.sleep, IDLE_S)) for _ in range(windows)]
    return Counts(*map(statistics.median, zip(*([count / seconds for count in counts] for seconds, counts, _ in idle))))


def measure(cluster: CountedCluster, row: Row, idle: Counts, windows: int, keep_as: Path | None) -> Result:
    numbers = itertools.count()
    with Client(cluster.clients[0], row.method) as client:

        def work(steps: int = row.steps) -> None:
            for _ in range(steps):
                row.step(client, next(numbers))
                if row.nodes > 1:
                    time.sleep(FOLLOWERS_S)

        work(max(2, row.steps // 2))
        busy = [cluster.count(work, keep_as) for _ in range(windows)]
        for _ in range(windows):
            if (worst := max(busy, key=Window.disturbance)).disturbance() > MOST_DISTURBANCE:
                busy.remove(worst)
                busy.append(min(worst, cluster.count(work, keep_as), key=Window.disturbance))
    columns = []
    for at, idle_rate in enumerate(idle):
        columns.append([(counts[at] - idle_rate * seconds) / (row.steps * row.together) for seconds, counts, _ in busy])
    median = Counts(*map(statistics.median, columns))
    is_disturbed = statistics.median(map(Window.disturbance, busy)) > MOST_DISTURBANCE
    return Result(median, (max(columns[0]) - min(columns[0])) / median.instructions, is_disturbed)


def measure_rows(name: str, cluster: CountedCluster, rows: list[Row], windows: int, keep: Path | None) -> list[Result]:
    leader = cluster.leader()
    cluster.instrument()
    idle, results = idle_rates(cluster, windows), []
    for row in rows:
        file = re.sub(r"\W+", "-", f"{name} {row.title.replace(',', '')}")
        results.append(measure(cluster, row, idle, windows, keep / file if keep else None))
        say(f"{name}: {row.title}: {figures(results[-1])[0]}")
    if cluster.leader() != leader:
        raise SystemExit(f"{name}: there was an election, so the counts are void. Repeat the run on a quieter machine")
    return results


def measure_builds(builds: dict[str, str], rows: list[Row], windows: int, keep: Path | None) -> list[tuple[Result, ...]]:
    """For each row, the result of each build. The builds run at the same time. All rows need the same number of nodes."""
    # After a failure, the nodes end first, and the threads with them.
    with scratch_folder(builds["this"]) as folder, ThreadPoolExecutor() as threads, ExitStack() as stack:
        clusters = {name: CountedCluster(folder / name, path, rows[0].nodes) for name, path in builds.items()}
        for cluster in clusters.values():
            load(stack.enter_context(cluster))
        runs = [threads.submit(measure_rows, name, cluster, rows, windows, keep) for name, cluster in clusters.items()]
        return list(zip(*(run.result() for run in runs)))


# --- The report.


def rounded(count: float) -> str:
    """With at most four significant digits, and a decimal only below 10."""
    return f"{float(f'{count:.4g}'):,.0f}" if count >= 10 else f"{count:.1f}"


def figures(result: Result) -> list[str]:
    return [f"{'≈ ' if result.is_disturbed else ''}{rounded(count)}" for count in result.counts]


def growth(this: Result, earlier: Result) -> float:
    return this.counts.instructions / earlier.counts.instructions


def cells(this: Result, earlier: Result | None = None) -> list[str]:
    if not earlier:
        return [*figures(this), f"{this.spread:.1%}"]
    pairs = [f"{now} ({before})" for now, before in zip(figures(this), figures(earlier))]
    return [*pairs, f"{max(this.spread, earlier.spread):.1%}", f"{growth(this, earlier):.3f}"]


def report(builds: dict[str, str], results: dict[str, tuple[Result, ...]], windows: int) -> str:
    this, *earlier = (subprocess.check_output([path, "--version"], text=True).strip() for path in builds.values())
    text = f"Counted on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, for `{this}`. "
    text += f"A row is the median of {windows} windows; *spread* is the range of their instructions."
    heads = ["instructions", "system calls", "allocations", "spread"]
    if earlier:
        text += f" The counts of `{earlier[0]}` are in parentheses, and *ratio* compares the instructions."
        heads.append("ratio")
    if any(result.is_disturbed for of_builds in results.values() for result in of_builds):
        text += " Counts with ≈ are too high, because the machine was busy."
    table = tables.lines(heads, [[title, *cells(*of_builds)] for title, of_builds in results.items()])
    return f"{textwrap.fill(text, tables.WIDTH)}\n\n{table}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("earlier", nargs="?")
    parser.add_argument("--only", default="", metavar="REGEX", help="only rows with such a title")
    parser.add_argument("--windows", type=int, default=3)
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep callgrind's dumps of each row's last window")
    parser.add_argument("--write", type=Path, metavar="FILE.md", help="update this page, given all rows and only one build")
    arguments = parser.parse_intermixed_args()
    end_on_signals()
    builds = {name: os.path.abspath(path) for name, path in [("this", arguments.quorate), ("earlier", arguments.earlier)] if path}
    rows = [row for row in ROWS if re.search(arguments.only, row.title)]
    if not rows:
        parser.error("no row has such a title: " + "; ".join(row.title for row in ROWS))
    if not shutil.which("valgrind"):
        parser.error("Valgrind is not installed")
    for path in builds.values():
        if b" mi_malloc_aligned\n" not in subprocess.run(["nm", path], capture_output=True, check=False).stdout:
            parser.error(f"{path} is not a binary with symbols. Those in the packages are stripped; use one of `make build`")
        for name in missing_symbols(path):
            say(f"warning: {path} has no function {name}, so its counts may be too high; correct the name in benches/callgrind.py")
    if arguments.keep:
        arguments.keep.mkdir(parents=True, exist_ok=True)
    results: dict[str, tuple[Result, ...]] = {}
    for _, group in itertools.groupby(rows, lambda row: row.nodes):
        alike = list(group)
        results |= zip((row.title for row in alike), measure_builds(builds, alike, arguments.windows, arguments.keep))
    print(text := report(builds, results, arguments.windows))
    if arguments.earlier and (grown := [title for title, pair in results.items() if growth(*pair) > MOST]):
        print(f"\nGrown by over {MOST - 1:.0%}: {'; '.join(grown)}.")
    if arguments.write and rows == ROWS and not arguments.earlier:
        tables.write_into(arguments.write, text, "counts")


if __name__ == "__main__":
    main()
