"""Measures how a failing leader and a noisy tenant affect clients, on three nodes with the default settings.

Usage: benches/run availability QUORATE [--write PAGE.md]. With --write, it also draws two charts beside that page.
"""

import argparse
import json
import os
import platform
import signal
import subprocess
import textwrap
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import charts
import tables
from harness import Cluster, end_on_signals, scratch_folder
from peers import all_healthy

MARK = "availability"
BEFORE_S, AFTER_S = 3, 22
# The chart shows the slowest write of each such interval.
INTERVAL_S = 0.5
NOISY_CLIENTS = (0, 8, 48, 300)
QUIET = {"checks": "--workload flat --rate 100", "lists of 10": "--workload lookup-resources --hits 10 --rate 50"}

# A write: when it began, in seconds after the fault; how long it took, in milliseconds; and whether it succeeded.
Write = tuple[float, float, bool]
Fault = Callable[[subprocess.Popen[bytes], float], None]


def kill(leader: subprocess.Popen[bytes], _end: float) -> None:
    leader.kill()


def freeze(leader: subprocess.Popen[bytes], _end: float) -> None:
    leader.send_signal(signal.SIGSTOP)


def stutter(leader: subprocess.Popen[bytes], end: float) -> None:
    while time.monotonic() < end:
        leader.send_signal(signal.SIGSTOP)
        time.sleep(0.4)
        leader.send_signal(signal.SIGCONT)
        time.sleep(0.1)


FAULTS: dict[str, Fault] = {"is killed": kill, "freezes": freeze, "stalls 80% of the time": stutter}


def writes_through(cluster: Cluster, fault: Fault) -> list[Write]:
    """One client writes at a follower, with a pause of 20 ms, while the leader gets a fault that stays."""
    leader = all_healthy(cluster)
    follower = (leader + 1) % len(cluster.numbers)
    cluster.post(follower, "/v1/schema/write", {"schema": "definition user {}\ndefinition doc { relation viewer: user }"}, 10)
    begin = time.monotonic() + BEFORE_S
    faulting = threading.Timer(BEFORE_S, fault, (cluster.processes[leader], begin + AFTER_S))
    faulting.start()
    writes: list[Write] = []
    while (began := time.monotonic()) < begin + AFTER_S:
        subject = {"object": {"objectType": "user", "objectId": f"u{len(writes)}"}}
        grant = {"resource": {"objectType": "doc", "objectId": "a"}, "relation": "viewer", "subject": subject}
        updates = {"updates": [{"operation": "OPERATION_TOUCH", "relationship": grant}]}
        status, _ = cluster.post(follower, "/v1/relationships/write", updates, 10)
        writes.append((began - begin, (time.monotonic() - began) * 1e3, status == 200))
        time.sleep(0.02)
    faulting.join()
    return writes


def bench(cluster: Cluster, store: str, words: str) -> subprocess.Popen[bytes]:
    command = [cluster.binary, "bench", "--json", f"--store={store}", "--tuples=100000", *words.split()]
    return subprocess.Popen([*command, *cluster.connection_flags([0])], stdout=subprocess.PIPE, env=cluster.environment)


def result(running: subprocess.Popen[bytes]) -> Any:
    return json.loads(running.communicate()[0])["levels"][-1]


def beside_noise(cluster: Cluster) -> dict[int, dict[str, Any]]:
    """For each number of noisy clients: the results of the noisy store and of the quiet one, all at one node."""
    for store in "quiet", "noisy":
        cluster.command(0, "store", "create", store)
        result(bench(cluster, store, "--workload flat --clients 1 --seconds 1"))
    found = {}
    for clients in NOISY_CLIENTS:
        running = {name: bench(cluster, "quiet", f"--no-load --warm-up 2s --seconds 8 {words}") for name, words in QUIET.items()}
        if clients:
            words = f"--no-load --workload bulk-check --items 1000 --clients {clients} --warm-up 2s --seconds 9"
            running["noisy"] = bench(cluster, "noisy", words)
        found[clients] = {name: result(each) for name, each in running.items()}
    return found


def text(failures: dict[str, list[Write]], noise: dict[int, dict[str, Any]]) -> str:
    def failure_row(name: str, writes: list[Write]) -> list[str]:
        slow = [began + took / 1e3 for began, took, is_done in writes if took > 100 or not is_done]
        longest, failed = max(took for _, took, _ in writes), sum(not is_done for *_, is_done in writes)
        return [f"the leader {name}", f"{longest:.0f} ms", f"{max(slow, default=0):.1f} s", f"{failed} of {len(writes)}"]

    def noise_row(clients: int, results: dict[str, Any]) -> list[str]:
        p99 = [tables.time_text(results[name]["answer_us"]["p99"]) for name in QUIET]
        refused = sum(sum(results[name]["errors"].values()) for name in QUIET)
        noisy = f"{results['noisy']['items_per_second']:.0f}" if clients else "–"
        return [f"{clients} noisy clients", *p99, str(refused), noisy]

    setting = f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, once for each row."
    leaders = tables.lines(["longest write", "under 100 ms again after", "failed"], [failure_row(*it) for it in failures.items()])
    headings = [*(f"p99 of quiet {name}" for name in QUIET), "quiet calls that failed", "noisy checks a second"]
    return "\n\n".join([textwrap.fill(setting, tables.WIDTH), leaders, tables.lines(headings, [noise_row(*it) for it in noise.items()])])


def draw(page: Path, failures: dict[str, list[Write]], noise: dict[int, dict[str, Any]]) -> None:
    with charts.chart(page, "leader", "Writes at a follower while the leader fails", len(failures)) as panels:
        for axes, (name, writes) in zip(panels, failures.items()):
            slowest: dict[float, float] = {}
            for began, took, _ in writes:
                at = began // INTERVAL_S * INTERVAL_S
                slowest[at] = max(took, slowest.get(at, 0))
            charts.lines(axes, {name: list(slowest.items())}, marker=".")
            charts.milliseconds(axes, "slowest write" if axes is panels[0] else "")
            axes.set(title=f"the leader {name}", xlabel="seconds after the fault", ylim=(1, 5000))
    with charts.chart(page, "tenants", "A quiet store beside a noisy one, on the same node", 2) as (quiet, noisy):
        results = list(enumerate(noise.values()))
        charts.lines(quiet, {name: [(at, it[name]["answer_us"]["p99"] / 1e3) for at, it in results] for name in QUIET})
        quiet.set(ylabel="p99 of the quiet store, ms", ylim=(0, None))
        charts.lines(noisy, {"noisy": [(at, it["noisy"]["items_per_second"] / 1e3 if "noisy" in it else 0) for at, it in results]})
        noisy.set(ylabel="noisy checks a second, thousands", ylim=(0, None))
        for axes in quiet, noisy:
            axes.set_xticks(range(len(noise)), map(str, noise))
            axes.set_xlabel("clients of the noisy store")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--write", metavar="PAGE.md", type=Path)
    arguments = parser.parse_args()
    end_on_signals()
    binary, failures = os.path.abspath(arguments.quorate), {}
    with scratch_folder(binary) as directory:
        for name, fault in FAULTS.items():
            with Cluster(directory / fault.__name__, binary) as cluster:
                cluster.form()
                failures[name] = writes_through(cluster, fault)
        with Cluster(directory / "tenants", binary) as cluster:
            cluster.form()
            noise = beside_noise(cluster)
    print(found := text(failures, noise))
    if arguments.write:
        tables.write_into(arguments.write, found, MARK)
        draw(arguments.write, failures, noise)


if __name__ == "__main__":
    main()
