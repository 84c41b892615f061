"""Measures what a client gets that overloads a node, beside an earlier build: the share of its calls that are answered in time,
their median latency, and the time to recover.

Checks arrive at 1.3 times the capacity, or in one burst that takes 2 s to answer. Their node has 15% of a CPU, so that this
program can really send the load. Lists of 5,000 arrive at twice the capacity of a whole CPU. The capacity is that of the earlier
build, so both builds get the same load. It is measured before each row, and the median of the last three measurements counts.
If the column "of capacity" is well above 1, the machine has become faster since: repeat that row.

After the overload, calls arrive at half the capacity. The node has recovered once 95% of a second's calls are answered promptly.

Usage: benches/run goodput QUORATE EARLIER-QUORATE [--only REGEX] [--seconds 14] [--cpus 0.15]; as root, with two idle CPUs.
"""

import argparse
import gc
import math
import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass

import messages
import tables
from authzed.api import v1
from cgroups import LimitedCluster
from expiring import say
from harness import calm, end_on_signals, scratch_folder
from open_loop import Client, Request
from overload import cpu_of_its_own

GROUPS, REPORTS = 30, 5_000
SCHEMA = f"""{messages.SCHEMA}
definition report {{
    relation viewer: user
    relation banned: user
    permission view = viewer - banned
}}"""
RELATIONSHIPS = [
    "doc:plan#viewer@group:0#member",
    *(f"group:{number}#member@group:{number + 1}#member" for number in range(GROUPS)),
    f"group:{GROUPS}#member@user:ann",
    *(f"report:{number}#viewer@user:ann" for number in range(REPORTS)),
]
CAPACITY_S, BURST_S, RECOVERY_STEP_S, MAX_RECOVERY_S = 3, 2, 0.2, 10
# A row gets a warning if this program takes up a hundredth of the calls later than this.
MAX_LAG_S = 0.025


@dataclass(frozen=True)
class Workload:
    request: Request
    # The multiple of the capacity that is sent.
    factor: float
    # So many open calls keep the node busy, without overloading it.
    concurrency: int
    prompt_s: float
    is_slowed: bool
    # For so long, the overload builds up before its calls count.
    lead_in_s: float = 0


LIST = v1.LookupResourcesRequest(
    consistency=messages.FAST, resource_object_type="report", permission="view", subject=messages.subject("ann")
)
CHECKS = Workload(
    Request(messages.CHECK, messages.check("doc:plan", "ann").SerializeToString()),
    factor=1.3,
    concurrency=64,
    prompt_s=0.1,
    is_slowed=True,
)
# Compressing the results would take longer than finding them.
UNCOMPRESSED = (("grpc-accept-encoding", "identity"),)
LISTS = Workload(
    Request(f"{messages.PERMISSIONS}LookupResources", LIST.SerializeToString(), is_stream=True, metadata=UNCOMPRESSED),
    factor=2,
    concurrency=4,
    prompt_s=0.5,
    is_slowed=False,
    lead_in_s=6,
)


@dataclass(frozen=True)
class Row:
    workload: Workload
    connections: int
    timeout: float
    is_burst: bool = False


TIMEOUTS = {"100 ms": 0.1, "1 s": 1, "none": math.inf}
ROWS = {
    **{f"{count} connections, {name}": Row(CHECKS, count, timeout) for count in (4, 200) for name, timeout in TIMEOUTS.items()},
    **{f"burst, {name}": Row(CHECKS, 4, TIMEOUTS[name], is_burst=True) for name in ("1 s", "none")},
    "lists, 3 s": Row(LISTS, 4, 3),
}
COLUMNS = ("in time", "of capacity", "median", "recovery")


class Node(LimitedCluster):
    def set_up(self) -> None:
        self.form()
        for command, text in ("schema write", SCHEMA), ("relationship import", "\n".join(RELATIONSHIPS)):
            (file := self.folder / "input").write_text(text)
            self.command(0, *command.split(), str(file))

    @contextmanager
    def client(self, row: Row, cpus: float) -> Iterator[Client]:
        with cpu_of_its_own(self, 0), closing(Client(self.clients[0], row.workload.request, row.connections)) as client:
            client.warm_up()
            client.timeout = row.timeout
            self.limit.allow(cpus if row.workload.is_slowed else 1)
            yield client
        self.limit.allow(1)
        calm([self])


def measure_capacity(client: Client, workload: Workload) -> float:
    begun = time.monotonic()
    client.keep_open(workload.concurrency, CAPACITY_S)
    client.drain()
    if any(latency == math.inf for _, latency in client.ended):
        raise SystemExit("calls failed without overload, so the capacity is unknown")
    return len(client.ended) / (time.monotonic() - begun)


def recover(client: Client, rate: float, prompt_s: float) -> str:
    begun, first = time.monotonic(), len(client.ended)
    for step in range(round(MAX_RECOVERY_S / RECOVERY_STEP_S)):
        start = begun + step * RECOVERY_STEP_S
        client.send_at(rate, start + 1 + prompt_s - time.monotonic())
        prompt = sum(start <= due < start + 1 and latency <= prompt_s for due, latency in client.ended[first:])
        if prompt >= math.floor(0.95 * rate):
            return f"{start - begun:.1f} s"
    return f"over {MAX_RECOVERY_S} s"


def measure(client: Client, row: Row, capacity: float, seconds: float) -> list[str]:
    """The cells of one build."""
    workload = row.workload
    client.send_at(capacity / 2, 1)
    client.send_at(capacity * workload.factor, workload.lead_in_s)
    begun = time.monotonic()
    if row.is_burst:
        for _ in range(round(capacity * BURST_S)):
            client.add(begun)
        client.drain()
    else:
        client.send_at(capacity * workload.factor, seconds)
    ended = time.monotonic()
    recovery = recover(client, capacity / 2, workload.prompt_s)
    client.drain()
    latencies = [latency for due, latency in client.ended if begun <= due < ended]
    in_time = [latency for latency in latencies if latency < math.inf]
    goodput = sum(begun <= due + latency < ended for due, latency in client.ended) / (ended - begun)
    median = f"{1000 * tables.quantile(in_time, 0.5):.0f} ms" if in_time else "–"
    return [f"{len(in_time) / len(latencies):.0%}", f"{goodput / capacity:.2f}", median, recovery]


def warnings(client: Client) -> Iterator[str]:
    if (lag := tables.quantile(client.lags, 0.99)) > MAX_LAG_S:
        yield f"the load was sent {1000 * lag:.0f} ms late (p99); repeat the row on an idle machine"
    if client.lost_connections:
        yield f"the node ended {client.lost_connections} connections"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("earlier")
    parser.add_argument("--only", default="", metavar="REGEX", help=f"only rows with such a title: {'; '.join(ROWS)}")
    parser.add_argument("--seconds", type=float, default=14, help="of overload, for each row and build")
    parser.add_argument("--cpus", type=float, default=0.15, help="for a node that answers checks; at least 0.1")
    arguments = parser.parse_args()
    if not (rows := {title: row for title, row in ROWS.items() if re.search(arguments.only, title)}):
        parser.error(f"no row has such a title; the rows are: {'; '.join(ROWS)}")
    end_on_signals()
    gc.disable()  # Its pauses would count as latency.
    lines, notes = [], []
    capacities: dict[Workload, list[float]] = {}
    with (
        scratch_folder(arguments.quorate) as folder,
        Node(folder, arguments.quorate, 1, "this") as this,
        Node(folder, arguments.earlier, 1, "earlier") as earlier,
    ):
        this.set_up()
        earlier.set_up()
        for number, (title, row) in enumerate(rows.items()):
            measured = capacities.setdefault(row.workload, [])
            for _ in range(1 if measured else 3):
                with earlier.client(Row(row.workload, 4, math.inf), arguments.cpus) as client:
                    measured.append(measure_capacity(client, row.workload))
            capacity = tables.quantile(measured[-3:], 0.5)
            cells = {}
            for node in (this, earlier) if number % 2 == 0 else (earlier, this):
                with node.client(row, arguments.cpus) as client:
                    cells[node] = measure(client, row, capacity, arguments.seconds)
                    notes += [f"{title}, {node.name}: {warning}" for warning in warnings(client)]
            lines.append([title, f"{capacity:.0f}", *map(" / ".join, zip(cells[this], cells[earlier], strict=True))])
            say(" | ".join(lines[-1]))
    print("This build / the earlier build, by load and deadline.\n")
    print(tables.lines(["capacity per second", *COLUMNS], lines), *notes, sep="\n\n")


if __name__ == "__main__":
    main()
