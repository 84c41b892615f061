"""Measures the cost of enforcement points ("points": processes such as the edge sidecar, which answer checks and which
a write can wait for): how much longer a write takes when it waits for 1, 100 and 1,000 points; how long a paused or
killed point delays a write; and the CPU time of a check at an edge, compared with an empty call.

One client writes sequentially to three nodes. The load generator simulates the points, one connection each, spread over
the nodes; everything shares this machine and one disk. The extra latency with one point is the round trip to that
point; any further latency is the cost of having more points.

If a figure misses its goal, the program says so and exits with 1.

Usage: benches/run edges QUORATE [--points 1 100 1000] [--seconds 5] [--times 5] [--only writes|dead|checks] [--generator
QUORATE] [--json FILE]. Standard library only. `--generator` takes another build to generate the load.
"""

import argparse
import contextlib
import http.client
import json
import os
import platform
import resource
import signal
import subprocess
import sys
import time

from harness import KEY, end_on_signals, scratch_folder, wait_for
from overload import TUPLES, Nodes, conclude
from tables import quantile

# What so many points may add to a write, in milliseconds; what one that has gone may; and a check, compared with an empty call.
LIMITS_MS = {100: 10, 1000: 100}
DEAD_MS = 3100
RATIO = 1.3
# A write takes its time beside the wait.
WRITE_MS = 50
# Calls at the same time, for what a check costs.
CLIENTS = 16


class Edges(Nodes):
    """A cluster, and edges beside it."""

    def __init__(self, folder, binary, generator):
        super().__init__(folder, binary)
        self.generator = generator

    def measure(self, words, endpoint=None, pids=()):
        """What the load generator says of the only level."""
        asked = ["--endpoint", endpoint, "--key", KEY] if endpoint else self.connection_flags()
        watched = [word for pid in pids or self.pids() for word in ("--pid", str(pid))]
        command = [self.generator, "bench", "--json", "--tuples", str(TUPLES), *asked, *watched, *words.split()]
        ran = subprocess.run(command, capture_output=True, text=True)
        if ran.returncode:
            raise SystemExit(f"quorate bench {words}: {ran.stderr.strip()}")
        return json.loads(ran.stdout)["levels"][0]

    @contextlib.contextmanager
    def edge(self, question):
        """An edge as a process of its own, once it can answer; and where."""
        command = [self.binary, "edge", "run", "--permission", question, "--listen", "127.0.0.1:0", "--log", "error"]
        command += self.connection_flags()
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        try:
            address = process.stdout.readline().split()[-1]
            if not process.stdout.readline().startswith("ready"):
                raise SystemExit("the edge did not get ready")
            yield process, address
        finally:
            process.kill()
            process.wait()

    def await_write(self, count):
        """Milliseconds that a write takes which waits for all points, and whether all decide by it."""
        relationship = {
            "resource": {"objectType": "doc", "objectId": f"dead-{count}"}, "relation": "viewer",
            "subject": {"object": {"objectType": "user", "objectId": "probe"}},
        }
        body = json.dumps({"updates": [{"operation": "OPERATION_TOUCH", "relationship": relationship}]})
        headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}", "quorate-await": "required"}
        connection = http.client.HTTPConnection("127.0.0.1", self.gateways[0], timeout=30)
        connection.connect()
        begun = time.monotonic()
        connection.request("POST", "/v1/relationships/write", body, headers)
        answer = connection.getresponse()
        said = answer.read()
        taken = (time.monotonic() - begun) * 1e3
        connection.close()
        if answer.status != 200 or answer.getheader("quorate-enforced") != "true":
            raise SystemExit(f"a write was not enforced: {answer.status} {dict(answer.getheaders())} {said!r}")
        return taken


def writes(cluster, counts, seconds):
    """What a write takes without points, and with so many."""
    rows = []
    for count in [0, *counts]:
        points = f" --points {count}" if count else ""
        level = cluster.measure(f"--no-load --workload write --clients 1 --seconds {seconds}{points}")
        rows.append({"points": count, **level})
        say(f"{count} points", f"p50 {level['latency_us']['p50'] / 1e3:.1f} ms, p99 {level['latency_us']['p99'] / 1e3:.1f} ms")
    return rows


def dead(cluster, times):
    """What a write takes when a point has just been paused, and when one was killed."""
    found = {"paused": [], "killed": []}
    for turn in range(times):
        for how, stop in (("paused", signal.SIGSTOP), ("killed", signal.SIGKILL)):
            with cluster.edge("doc#viewer") as (process, _):
                before = cluster.await_write(f"{turn}-{how}-before")
                process.send_signal(stop)
                found[how].append(cluster.await_write(f"{turn}-{how}"))
            say(how, f"{found[how][-1]:.0f} ms, and {before:.1f} ms before")
    return found


def checks(cluster, times, seconds):
    """Processor time of an edge for an empty call and for a check, in turns."""
    found = {"empty": [], "check": []}
    with cluster.edge("doc#view") as (process, address):
        for _ in range(times):
            for name, words in (("empty", "--workload empty"), ("check", "--no-load --workload flat")):
                level = cluster.measure(f"{words} --clients {CLIENTS} --seconds {seconds}", address, [process.pid])
                found[name].append(level["server_cpu_us_per_operation"])
            say("an edge", f"{found['empty'][-1]:.1f} us for an empty call, {found['check'][-1]:.1f} us for a check")
    return found


def say(what, found):
    print(f"{what}: {found}", file=sys.stderr)


def added(rows, row):
    """What the points of a row add to a write with a single one, in milliseconds at the median."""
    single = next((one for one in rows if one["points"] == 1), rows[0])
    return (row["latency_us"]["p50"] - single["latency_us"]["p50"]) / 1e3


def ratio(found):
    return quantile(found["check"], 0.5) / quantile(found["empty"], 0.5)


def text(results):
    """What stands in the documentation."""
    setting = results["setting"]
    parts = [
        (f"Measured on {setting['machine']}, {setting['processors']} CPUs, which three nodes, the enforcement points and the "
        f"client share; {setting['seconds']} s for each row.")
    ]
    if rows := results.get("writes"):
        lines = ["| enforcement points | p50 of a write | p99 | more than with one point, p50 |", "|---|---|---|---|"]
        for row in rows:
            times = [f"{row['latency_us'][part] / 1e3:.1f} ms" for part in ("p50", "p99")]
            more = f"{added(rows, row):.1f} ms" if row["points"] > 1 else "–"
            lines.append(f"| {row['points'] or 'none, a plain write'} | {times[0]} | {times[1]} | {more} |")
        parts.append("\n".join(lines))
    if found := results.get("dead"):
        longest = {how: max(taken) / 1e3 for how, taken in found.items()}
        parts.append(
            f"The first write after a point was paused took at most {longest['paused']:.2f} s, after one was killed "
            f"{longest['killed']:.2f} s ({len(found['paused'])} times each)."
        )
    if found := results.get("checks"):
        each = [quantile(found[name], 0.5) for name in ("check", "empty")]
        parts.append(f"A check over gRPC took {each[0]:.1f} µs of an edge's CPU time, an empty call {each[1]:.1f} µs: {ratio(found):.2f} times as much.")
    return "\n\n".join(parts)


def complaints(results):
    """What is not as it should be."""
    rows = results.get("writes", [])
    for row in rows:
        most = LIMITS_MS.get(row["points"])
        if most and added(rows, row) > most:
            yield f"{row['points']} points add {added(rows, row):.1f} ms to a write, and may add {most} ms"
    for how, taken in results.get("dead", {}).items():
        if max(taken) > DEAD_MS + WRITE_MS:
            yield f"a point that was {how} held a write up for {max(taken):.0f} ms, and may for {DEAD_MS} ms"
    if (found := results.get("checks")) and ratio(found) > RATIO:
        yield f"a check costs {ratio(found):.2f} times an empty call, and may cost {RATIO}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--points", type=int, nargs="+", default=[1, 100, 1000])
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--times", type=int, default=5)
    parser.add_argument("--only", choices=["writes", "dead", "checks"])
    parser.add_argument("--generator", metavar="QUORATE")
    parser.add_argument("--json")
    arguments = parser.parse_args()
    end_on_signals()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    binary = os.path.abspath(arguments.quorate)
    generator = os.path.abspath(arguments.generator or binary)
    results = {
        "setting": {
            "machine": f"{platform.system()} {platform.machine()}", "processors": os.cpu_count(), "seconds": arguments.seconds,
        }
    }
    wanted = lambda kind: arguments.only in (None, kind)
    with scratch_folder(binary) as folder, Edges(folder, binary, generator) as cluster:
        cluster.form()
        cluster.measure("--workload flat --seconds 1")
        wait_for("a leader", lambda: cluster.leader() is not None)
        if wanted("writes"):
            results["writes"] = writes(cluster, arguments.points, arguments.seconds)
        if wanted("dead"):
            results["dead"] = dead(cluster, arguments.times)
        if wanted("checks"):
            results["checks"] = checks(cluster, arguments.times, arguments.seconds)
    conclude(arguments, results, text(results), list(complaints(results)))


if __name__ == "__main__":
    main()
