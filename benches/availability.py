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
NOISY_CLIENTS = (0, 8, 48, 300)
QUIET = {"checks": "--workload flat --rate 100", "lists of 10": "--workload lookup-resources --hits 10 --rate 50"}

# How the chart draws a write. As vectors, thousands of dots would take 300 KB.
DONE = {"s": 4, "color": charts.BLUE, "rasterized": True}
FAILED = {"marker": "x", "color": charts.ORANGE}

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


def quiet_failures(results: dict[str, Any]) -> int:
    return sum(sum(results[name]["errors"].values()) for name in QUIET)


def text(failures: dict[str, list[Write]], noise: dict[int, dict[str, Any]]) -> str:
    def failure_row(name: str, writes: list[Write]) -> list[str]:
        slow = [began + took / 1e3 for began, took, is_done in writes if took > 100 or not is_done]
        longest, failed = max(took for _, took, _ in writes), sum(not is_done for *_, is_done in writes)
        return [f"the leader {name}", f"{longest:.0f} ms", f"{max(slow, default=0):.1f} s", f"{failed} of {len(writes)}"]

    def noise_row(clients: int, results: dict[str, Any]) -> list[str]:
        p99 = [tables.time_text(results[name]["answer_us"]["p99"]) for name in QUIET]
        noisy = f"{results['noisy']['items_per_second']:.0f}" if clients else "–"
        return [f"{clients} noisy clients", *p99, str(quiet_failures(results)), noisy]

    setting = f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, once for each row."
    leaders = tables.lines(["longest write", "under 100 ms again after", "failed"], [failure_row(*it) for it in failures.items()])
    headings = [*(f"p99 of quiet {name}" for name in QUIET), "quiet calls that failed", "noisy checks a second"]
    return "\n\n".join([textwrap.fill(setting, tables.WIDTH), leaders, tables.lines(headings, [noise_row(*it) for it in noise.items()])])


def draw_failures(page: Path, failures: dict[str, list[Write]]) -> None:
    """A dot for each write, at the time of its answer: so no write that the fault has delayed lies before the fault."""
    with charts.chart(page, "leader", "Writes at a follower while the leader fails: a dot for each write", len(failures)) as panels:
        for axes, (name, writes) in zip(panels, failures.items()):
            for is_done, style in ((True, DONE), (False, FAILED)):
                dots = [(round(began + took / 1e3, 2), round(took, 1)) for began, took, outcome in writes if outcome == is_done]
                if dots:
                    axes.scatter(*zip(*dots), label=None if is_done else "failed", **style)
            axes.axvline(0, color=charts.GREY, linestyle="--", linewidth=1, label="the fault")
            charts.milliseconds(axes, "latency" if axes is panels[0] else "")
            axes.set(title=f"the leader {name}", xlabel="answered, seconds after the fault", ylim=(0.5, 10_000))
            axes.legend(loc="upper right", facecolor="0.93")


def draw_noise(page: Path, noise: dict[int, dict[str, Any]]) -> None:
    failed = sum(map(quiet_failures, noise.values()))
    title = f"A quiet store beside a noisy one, on the same node: {failed or 'none'} of the quiet store's calls failed"
    series = [(name, f"quiet {name}", colour) for name, colour in zip(QUIET, (charts.BLUE, charts.GREEN))]
    with charts.chart(page, "tenants", title, 1, 3.0) as (axes,):
        for place, (name, label, colour) in enumerate([*series, ("noisy", "the noisy store's own bulk checks", charts.GREY)]):
            p99 = {at: results[name]["answer_us"]["p99"] for at, results in enumerate(noise.values()) if name in results}
            bars = axes.bar([at + 0.27 * (place - 1) for at in p99], [us / 1e3 for us in p99.values()], 0.25, color=colour, label=label)
            axes.bar_label(bars, list(map(tables.time_text, p99.values())), padding=2, fontsize=8)
        axes.set(ylabel="p99, ms", ylim=(0, 1.15 * axes.dataLim.y1))
        axes.set_xticks(range(len(noise)), [f"{clients} noisy clients" if clients else "alone (baseline)" for clients in noise])
        axes.legend(frameon=False, loc="upper left")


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
        draw_failures(arguments.write, failures)
        draw_noise(arguments.write, noise)


if __name__ == "__main__":
    main()
