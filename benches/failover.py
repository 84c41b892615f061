"""Measures how long writes stop when the leader is killed or transfers leadership, for Quorate and etcd in turn.

Three nodes each on the loopback interface, data on the same disk, fsync on, pre-votes on, heartbeats of 100 ms, elections after
a silence of the leader of 500 to 1,000 ms on both (etcd is told the lower end, and twice that is the upper one). Four writers
for each node write one key after the other through the node's HTTP gateway; one that gets no answer within 200 ms, or a
refusal, tries again. The time is from the kill to the first answer that acknowledges a write which began after it, at whichever
node. Another leader in a later term must be there then, or the run ends with an error. Then the node comes back, and all three
must be healthy before the next time. The cluster whose turn it is not is idle.

A planned transfer has no moment at which it begins to hurt: what counts is the longest time without an acknowledgement around
it, and how many writes failed.

Usage: benches/run failover QUORATE [--times 50] [--election-ms 500] [--only quorate|etcd] [--before QUORATE] [--json FILE]
[--write FILE.md] [--keep FOLDER]. Standard library only. Fifty times take about six minutes. ETCD=/path/to/etcd names an etcd;
without, one is built with Go.

With --before, another build of Quorate takes the place of etcd. With --election-ms 0 each has its own defaults.
"""

import argparse
import base64
import contextlib
import itertools
import json
import os
import platform
import random
import subprocess
import sys
import textwrap
import threading
import time
from pathlib import Path

from harness import Cluster, call, end_on_signals, scratch_folder, wait_for
from peers import ELECTION_MS, HEARTBEAT_MS, Etcd, all_healthy, election_flags, etcd_program, etcd_version
from tables import WIDTH, keep_logs, quantile, write_into

NODES = range(3)
# A request that was sent to a node without a leader may wait for one: others are asked meanwhile, and it is given up.
PATIENCE_S = 0.2
# Several for each node, so that one of them asks soon after there is a leader, whatever became of what the others asked before.
WRITERS = 4
# Between two writes of one writer: the processors are for the servers.
PAUSE_S = 0.02
# What a new cluster still has to do by itself.
SETTLE_S = 10
MARK = "failover"


class Quorate(Cluster):
    def form(self):
        super().form()
        schema = "definition user {}\ndefinition document { relation viewer: user }"
        status, answer = self.post(0, "/v1/schema/write", {"schema": schema}, 10)
        assert status == 200, answer

    def write(self, number, count):
        relationship = {
            "resource": {"objectType": "document", "objectId": f"d{count}"},
            "relation": "viewer",
            "subject": {"object": {"objectType": "user", "objectId": "u"}},
        }
        updates = {"updates": [{"operation": "OPERATION_TOUCH", "relationship": relationship}]}
        return self.post(number, "/v1/relationships/write", updates, PATIENCE_S)[0] == 200

    def ask_to_transfer(self, leader):
        try:
            self.command(leader, "cluster", "transfer-leader")
        except subprocess.CalledProcessError as error:
            raise Refused(error.stderr.strip()) from error


class EtcdUnderTest(Etcd):
    def write(self, number, count):
        body = {"key": base64.b64encode(f"document:d{count}".encode()).decode(), "value": base64.b64encode(b"u").decode()}
        return call(self.clients[number], "POST", "/v3/kv/put", body, PATIENCE_S)[0] == 200

    def ask_to_transfer(self, leader):
        other = random.choice([number for number in NODES if number != leader])
        target = self.status(other)["header"]["member_id"]
        status, answer = call(self.clients[leader], "POST", "/v3/maintenance/transfer-leadership", {"targetID": target}, 10)
        if status != 200:
            raise Refused(answer)


class Refused(Exception):
    """A transfer that was not made."""


class Writers:
    """Threads for each node that write without an end, and what became of it."""

    def __init__(self, system):
        self.system, self.acknowledged, self.failed = system, [], []
        self.lock, self.over = threading.Lock(), threading.Event()
        each = [(number, writer) for number in NODES for writer in range(WRITERS)]
        self.threads = [threading.Thread(target=self.work, args=one, daemon=True) for one in each]
        for thread in self.threads:
            thread.start()

    def work(self, number, writer):
        # Not all in step.
        self.over.wait(PAUSE_S * (number * WRITERS + writer) / len(NODES) / WRITERS)
        count = writer
        while not self.over.is_set():
            began = time.monotonic()
            done = self.system.write(number, count % 1000)
            with self.lock:
                (self.acknowledged if done else self.failed).append((began, time.monotonic()))
            self.over.wait(PAUSE_S)
            count += WRITERS

    def first_after(self, at):
        """When the first write that began after `at` was acknowledged."""
        found = []

        def seen():
            with self.lock:
                found[:] = [ended for began, ended in self.acknowledged if began >= at]
            return found
        wait_for(f"a write on {self.system.name}", seen)
        return min(found)

    def end(self):
        self.over.set()
        for thread in self.threads:
            thread.join()


def another_leads(system, leader, term):
    """That somebody leads in a later term: what was measured was a change of the leader, and nothing less."""
    def changed():
        found = system.leader()
        return found is not None and found[0] != leader and found[1] > term
    wait_for(f"another leader of {system.name}", changed)


def after_a_kill(system):
    """Milliseconds from the end of the leader to the next write."""
    with writing(system) as writers:
        leader, term = system.leader()
        # Not at any particular time after a heartbeat.
        time.sleep(random.uniform(0, 2 * HEARTBEAT_MS) / 1e3)
        system.processes[leader].kill()
        at = time.monotonic()
        system.kill(leader)
        taken = writers.first_after(at) - at
        another_leads(system, leader, term)
    system.start(leader)
    return taken * 1e3


def around_a_transfer(system):
    """Milliseconds of the longest time without a write around a transfer, and how many writes failed."""
    with writing(system) as writers:
        leader, term = system.leader()
        at = time.monotonic()
        system.ask_to_transfer(leader)
        writers.first_after(time.monotonic())
        another_leads(system, leader, term)
    answered = sorted(end for _, end in writers.acknowledged)
    points = [end for end in answered if end <= at][-1:] + [end for end in answered if end > at]
    failed = sum(ended > at for _, ended in writers.failed)
    return max(later - earlier for earlier, later in itertools.pairwise(points)) * 1e3, failed


@contextlib.contextmanager
def writing(system):
    """A healthy cluster that is written to."""
    all_healthy(system)
    writers = Writers(system)
    try:
        for _ in range(5):
            writers.first_after(time.monotonic())
        yield writers
    finally:
        writers.end()


def idle(systems, seconds):
    """Milliseconds of processor time that the three nodes of each system use in a second without any request."""
    time.sleep(SETTLE_S)
    before, begun = [system.cpu_seconds() for system in systems], time.monotonic()
    time.sleep(seconds)
    took = time.monotonic() - begun
    return {system.name: (system.cpu_seconds() - used) / took * 1e3 for system, used in zip(systems, before)}


def measure(systems, times, idle_s):
    """Milliseconds without a write, of each system: after each kill, and around each transfer, with what failed then. And what
    it costs while it is idle."""
    for system in systems:
        system.form()
        all_healthy(system)
    results = {system.name: {"kill": [], "transfer": [], "failed": [], "refused": 0} for system in systems}
    for name, used in idle(systems, idle_s).items() if idle_s else ():
        results[name]["idle"] = used
    for turn in range(times):
        for system in systems:
            found = results[system.name]
            found["kill"].append(after_a_kill(system))
            while True:
                try:
                    taken, failed = around_a_transfer(system)
                    break
                except Refused as refused:
                    found["refused"] += 1
                    print(f"{system.name}: not transferred: {refused}", file=sys.stderr)
                    if found["refused"] > times:
                        raise
            found["transfer"].append(taken)
            found["failed"].append(failed)
            told = f"{found['kill'][-1]:.0f} ms, {taken:.0f} ms, {failed} failed"
            print(f"{system.name} {turn + 1}/{times}: {told}", file=sys.stderr)
    return results


def table(results):
    lines = ["| | | p50 | p90 | p99 | longest | writes that failed |", "|---|---|---|---|---|---|---|"]
    for how, words in (("kill", "leader killed (kill -9)"), ("transfer", "planned transfer")):
        for name, found in results.items():
            cells = [f"{quantile(found[how], part):.0f} ms" for part in (0.5, 0.9, 0.99)] + [f"{max(found[how]):.0f} ms"]
            failed = "–"
            if how == "transfer":
                failed = f"{sum(found['failed']) / len(found['failed']):.1f} each time"
                failed += f"; {found['refused']} times it was refused" if found["refused"] else ""
            lines.append(f"| {words} | {name} | {' | '.join(cells)} | {failed} |")
    return "\n".join(lines)


def text(results, arguments, etcd):
    """What stands in the documentation."""
    timing = "each with its own defaults"
    if arguments.election_ms:
        silence = f"{arguments.election_ms} to {2 * arguments.election_ms} ms"
        timing = f"heartbeats of {HEARTBEAT_MS} ms, elections after a silence of {silence}"
    setting = (
        f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, three nodes each, "
        f"{f'beside etcd {etcd_version(etcd)}, ' if etcd else ''}{arguments.times} times each, {timing}."
    )
    found = f"{textwrap.fill(setting, WIDTH)}\n\n{table(results)}"
    if arguments.idle:
        used = ", ".join(f"{each['idle']:.0f} ms ({name})" for name, each in results.items())
        found += f"\n\nThree idle nodes use this much CPU time a second: {used}."
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--times", type=int, default=50)
    parser.add_argument("--election-ms", type=int, default=ELECTION_MS, help="shortest election timeout; the longest is twice that")
    parser.add_argument("--idle", type=float, default=30, metavar="SECONDS", help="how long all are left alone first")
    parser.add_argument("--before", metavar="QUORATE", help="another build, in place of etcd")
    parser.add_argument("--only", choices=["quorate", "etcd"])
    parser.add_argument("--json")
    parser.add_argument("--write")
    parser.add_argument("--keep", metavar="FOLDER", help="where the logs of the nodes are to stay")
    arguments = parser.parse_args()
    has_etcd = arguments.only != "quorate" and not arguments.before
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    etcd = etcd_program(binary) if has_etcd else None
    with contextlib.ExitStack() as stack:
        folder, systems = stack.enter_context(scratch_folder(binary)), []
        stack.callback(keep_logs, folder, arguments.keep)
        flags = election_flags(arguments.election_ms) if arguments.election_ms else []
        if arguments.only != "etcd":
            systems.append(Quorate(folder, binary, flags=flags))
        if arguments.before:
            systems.append(Quorate(folder, os.path.abspath(arguments.before), flags=flags, name="before"))
        if etcd:
            systems.append(EtcdUnderTest(folder, etcd, arguments.election_ms or ELECTION_MS))
        results = measure([stack.enter_context(system) for system in systems], arguments.times, arguments.idle)
    found = text(results, arguments, etcd)
    print(found)
    if arguments.json:
        setting = {"times": arguments.times, "heartbeat_ms": HEARTBEAT_MS, "election_ms": arguments.election_ms}
        parts = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1}
        quantiles = {
            name: {how: {part: quantile(found[how], at) for part, at in parts.items()} for how in ("kill", "transfer")}
            for name, found in results.items()
        }
        Path(arguments.json).write_text(json.dumps({"setting": setting, "quantiles": quantiles, "all": results}, indent=1))
    if arguments.write:
        write_into(Path(arguments.write), found, MARK)


if __name__ == "__main__":
    main()
