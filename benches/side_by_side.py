"""Compares Quorate with SpiceDB and OpenFGA in one run: three nodes of Quorate, one SpiceDB and one OpenFGA with their
caches on and a Postgres each, all on the same disk. The same load generator (`quorate bench`) drives each in turn, one
level of load after the other. A read names no consistency, unless its row says so.
Beside a peer, the time of a row is split into alternating rounds (see rounds.py).

The main figure is the servers' processor time per operation. Throughput says less, because the servers share this
machine with each other and with the generator. The report also has the machine's floors (baselines): an fsync, a round
trip on the loopback interface, and an empty call. Before each level, the program waits until all servers are idle.

Usage: benches/run side_by_side QUORATE [--tuples 100000] [--seconds 5] [--rounds 5] [--minutes MOST]
[--spicedb postgres|memory|none] [--openfga postgres|none] [--only WORD] [--json FILE] [--write FILE.md]. Standard library only.
Wants a Postgres (see spicedb.py). SPICEDB=/path/to/spicedb names a SpiceDB, and OPENFGA an OpenFGA; without, one is built, where
there is a Go toolchain; without that, there is no column for it. Exits with 1 where something could not be measured.

SpiceDB empties its cache every five seconds. Only some rounds include that, which widens the range; `--rounds 1` averages over it.
"""

import argparse
import json
import os
import platform
import subprocess
import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import company
import openfga
import rounds
import spicedb
import tables
import upkeep
from harness import KEY, Cluster, Postgres, calm, end_on_signals, scratch_folder
from peers import election_flags, peer_program
from tables import write_into

MARK = "measured"
# Words that go with no smaller data: see `quorate bench`.
LEAST = {"--shape": 100_000, "--hits 1000 ": 100_000, "--hits 10000 ": 1_000_000}
# Seconds of a round at least, where an operation may take one.
LONG = {"--items 1000 --clients 2": 5, "--hits 10000": 5}
# What is measured besides, after the data is loaded, takes about this long.
REST_S = 20
# Nothing takes so long, loading included.
PATIENCE_S = 900
# How often a row is tried whose processes were not all there to its end.
TIMES = 3
LISTINGS = (10, 1000, 10_000)

# Title, words for `quorate bench`. Where an operation is long, few clients: 64 would not end enough of them.
CHECKS = [
    ("empty call (health)", "--workload empty"),
    ("direct viewer", "--workload flat"),
    ("direct viewer, Zipf", "--workload flat --zipf"),
    ("direct viewer, fully consistent", "--workload flat --consistency full"),
    ("direct viewer, from the replica", "--workload flat --consistency minimize"),
    ("denied, direct or through 4 groups", "--workload negative"),
    ("through 1 group", "--workload nested-groups --depth 1"),
    ("through 3 groups", "--workload nested-groups --depth 3"),
    ("through 16 groups", "--workload nested-groups --depth 16"),
    ("through 24 groups", "--workload nested-groups --depth 24"),
    ("through 3 folders", "--workload arrow-chain --depth 3"),
    ("through 24 folders", "--workload arrow-chain --depth 24"),
    ("one of 9,000 direct viewers", "--workload fan-out --shape direct"),
    ("one of 81 groups in a group", "--workload fan-out --shape subgroups"),
    ("one of 30 groups of 20", "--workload fan-out --shape groups"),
    ("one of 999 parents", "--workload fan-out --shape parents"),
    ("intersection and exclusion", "--workload set-algebra"),
    ("10,000 queries, repeated", "--workload cache-hot"),
    ("no query twice", "--workload cache-cold"),
    ("50 in a bulk check", "--workload bulk-check --items 50 --clients 8"),
    ("1,000 in a bulk check", "--workload bulk-check --items 1000 --clients 2"),
    ("lookup of 10 resources", "--workload lookup-resources --hits 10"),
    ("lookup of 1,000 resources", "--workload lookup-resources --hits 1000 --clients 8"),
    ("lookup of 10,000 resources", "--workload lookup-resources --hits 10000 --clients 2"),
    ("lookup of 10 subjects", "--workload lookup-subjects --hits 10"),
    ("lookup of 1,000 subjects", "--workload lookup-subjects --hits 1000 --clients 8"),
]
# Over openfga.v1, of both.
OPENFGA = [
    ("over openfga.v1: empty call (health)", "--workload empty"),
    ("over openfga.v1: direct viewer", "--workload flat"),
    ("over openfga.v1: direct viewer, fully consistent", "--workload flat --consistency full"),
    ("over openfga.v1: through 3 groups", "--workload nested-groups --depth 3"),
    ("over openfga.v1: through 3 folders", "--workload arrow-chain --depth 3"),
    ("over openfga.v1: one of 30 groups of 20", "--workload fan-out --shape groups"),
    ("over openfga.v1: intersection and exclusion", "--workload set-algebra"),
    ("over openfga.v1: no query twice", "--workload cache-cold"),
]
OWN = [
    ("write of 100 relationships", "--workload write --items 100 --clients 16"),
    ("import, 1,000 in each", "--workload import --clients 8"),
    ("mix with 1 % writes", "--workload mix --consistency default"),
    ("own writes read, 1 %", "--workload read-your-writes --writes 1"),
    ("own writes read, 10 %", "--workload read-your-writes --writes 10"),
]


class Pace:
    """How many seconds each level of load gets: as many as are wanted, or fewer, where all would take longer than it may."""

    def __init__(self, wanted, minutes, levels):
        self.wanted, self.levels, self.used = wanted, levels, []
        self.until = time.monotonic() + 60 * minutes - REST_S if minutes else None
        self.began, self.last, self.overhead = None, 0, [2.0]

    def next(self, words, rounds_of_row):
        seconds = max(1, self.wanted // rounds_of_row)
        if self.until is not None:
            share = (self.until - time.monotonic()) / max(self.levels, 1)
            seconds = max(1, min(seconds, int(share - sum(self.overhead) / len(self.overhead))))
        self.levels -= 1
        self.used.append(seconds * rounds_of_row)
        self.began, self.last = time.monotonic(), seconds
        return max([seconds, *(least for word, least in LONG.items() if word in words)])

    def done(self):
        """A level is at its end: what it took besides, the next one will take as well."""
        self.overhead.append(max(0.0, time.monotonic() - self.began - self.last))


class Bench:
    """The load generator."""

    def __init__(self, binary, arguments, systems, pace):
        self.binary, self.arguments, self.systems, self.pace = binary, arguments, systems, pace
        self.failures = []

    def command(self, system):
        command = [self.binary, "bench", "--json", "--tuples", str(self.tuples(system)), "--timeout", "60s"]
        command += ["--endpoint", ",".join(f"127.0.0.1:{port}" for port in system.clients)]
        return [*command, "--key", KEY]

    def tuples(self, system):
        """How many relationships it has."""
        most = system.most() if system.name == "spicedb" else None
        return min(self.arguments.tuples, most or self.arguments.tuples)

    def ask(self, system, command):
        """What the generator says; without it, why it says nothing."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        ran = subprocess.run(command, check=False, capture_output=True, text=True, timeout=PATIENCE_S, env=env)
        words = " ".join(command[command.index("--workload"):])
        sys.stderr.write(f"{system.name}: {words}: {ran.stderr.strip() or 'ok'}\n")
        return json.loads(ran.stdout) if ran.returncode == 0 else {"failed": ran.stderr.strip()}

    def load(self, system):
        """Puts the data in. How long it took, of relationships that went in by imports."""
        # Only these answers must have the data at once.
        words = ["--seconds", "1", "--warm-up", "100ms", "--clients", "1", "--consistency", "full", "--workload", "flat"]
        loaded = self.ask(system, self.command(system) + words)
        if "failed" in loaded:
            raise SystemExit(f"{system.name} could not be loaded: {loaded['failed']}")
        return loaded["loaded"]

    def beside(self, peer, words):
        """The levels of Quorate and of the peer; None where there is no such peer, or it has not enough data."""
        if "--consistency" not in words:
            words += " --consistency default"
        if peer not in self.systems or not fits(words, self.tuples(self.systems[peer])):
            return self.run("quorate", words), None
        count = self.arguments.rounds
        own, other = (partial(self.run, name, words, count, peer == "openfga") for name in ("quorate", peer))
        return rounds.alternate(own, other, count)

    def run(self, name, words, rounds_of_row=1, by_openfga=False):
        """One level of load."""
        calm(self.systems.values())
        system = self.systems[name]
        command = self.command(system) + ["--no-load", "--warm-up", f"{self.arguments.warm_up}ms"]
        command += ["--seconds", str(self.pace.next(words, rounds_of_row))]
        command += ["--openfga-only"] if by_openfga else []
        for _ in range(TIMES):
            pids = [word for pid in system.pids() for word in ("--pid", str(pid))]
            found = self.ask(system, command + pids + words.split())
            # One of a database's processes ended meanwhile, with its connection.
            if "cannot read /proc" not in found.get("failed", ""):
                break
        self.pace.done()
        if "failed" not in found:
            return found["levels"][-1]
        self.failures.append(f"{name}: {words}: {found['failed']}")
        return found


def fits(words, tuples):
    """Whether data of this size has what is asked for."""
    return all(tuples >= least for word, least in LEAST.items() if word in f"{words} ")


def is_wanted(title, arguments):
    return not arguments.only or any(word in title for word in arguments.only)


def wanted(rows, arguments):
    return [(title, words) for title, words in rows if fits(words, arguments.tuples) and is_wanted(title, arguments)]


def first(bench, name, hits):
    """When the first and the last of so many resources come."""
    system = bench.systems.get(name)
    if system is None or not fits(f"--hits {hits}", bench.tuples(system)):
        return None
    return upkeep.lookups(system.clients[0], hits)


def beside_openfga(bench, rows):
    """The levels of Quorate and of OpenFGA, which gets its data here: a copy of the store that the generator makes."""
    if "openfga" not in bench.systems or not rows:
        return []
    cluster, peer = bench.systems["quorate"], bench.systems["openfga"]
    pids = [word for pid in cluster.pids() for word in ("--pid", str(pid))]
    words = ["--openfga", "--seconds", "1", "--clients", "1", "--workload", "flat"]
    made = bench.ask(cluster, bench.command(cluster) + pids + words)
    if "failed" in made:
        raise SystemExit(f"there is no store for OpenFGA's protocol: {made['failed']}")
    peer.copy_from(bench.binary, cluster.clients[0], cluster.folder)
    return [(title, words, *bench.beside("openfga", words)) for title, words in rows]


def company_rows(bench):
    """The row of company.py, if it is wanted. It changes the schema, so it is measured last."""
    arguments = bench.arguments
    people = min(company.PEOPLE, arguments.tuples // 2)
    if not is_wanted(company.title(people), arguments):
        return []
    systems = [system for system in map(bench.systems.get, ("quorate", "spicedb")) if system and bench.tuples(system) >= people]
    for system in systems:
        company.load(bench.binary, system, system.clients[0], people)
    for peer in systems[1:]:
        peer.settle()
    calm(systems, patience_s=60)
    seconds = arguments.seconds / arguments.rounds
    own, *others = (partial(company.measure, system, system.clients[0], people, "view", seconds) for system in systems)
    levels = rounds.alternate(own, *others, arguments.rounds) if others else (own(), None)
    bench.failures += [f"who can view: {level['failed']}" for level in levels if level and "failed" in level]
    return [(company.title(people), "", *levels)]


def load(bench, systems):
    """Puts the data into all systems; what it takes."""
    cluster, found = systems["quorate"], {}
    # The node whose log will be purged; another one than the follower that is killed later.
    folder = cluster.data(cluster.numbers[-1])
    disk = {}
    for name in ("quorate", "spicedb"):
        if name in systems:
            before = upkeep.memory(systems[name])
            loaded = bench.load(systems[name])
            if name == "spicedb":
                systems[name].settle()
            calm(systems.values(), patience_s=20)
            found[name] = {"loaded": loaded, "memory_before": before, "memory": upkeep.memory(systems[name])}
    disk["loaded"] = upkeep.disk(folder)
    if "spicedb" in systems and systems["spicedb"].postgres:
        found["spicedb"]["disk"] = {"loaded": upkeep.disk(systems["spicedb"].postgres.data)}
    cluster.command(cluster.numbers[-1], "cluster", "snapshot")
    calm(systems.values(), patience_s=20)
    disk["after a snapshot, which purges the log"] = upkeep.disk(folder)
    found["quorate"]["disk"] = disk
    return found | {"loaded": found["quorate"]["loaded"]}


def measure(arguments, systems, bench):
    checks, own, other = (wanted(rows, arguments) for rows in (CHECKS, OWN, OPENFGA))
    bench.pace.levels = len(checks) * (2 * arguments.rounds if "spicedb" in systems else 1) + len(own)
    bench.pace.levels += len(other) * 2 * arguments.rounds if "openfga" in systems else 0
    results = {"upkeep": load(bench, systems)}
    results["checks"] = [(title, words, *bench.beside("spicedb", words)) for title, words in checks]
    listings = [hits for hits in LISTINGS if fits(f"--hits {hits}", arguments.tuples) and is_wanted("lookup", arguments)]
    results["lookups"] = [(hits, first(bench, "quorate", hits), first(bench, "spicedb", hits)) for hits in listings]
    for hits, *found in results["lookups"]:
        bench.failures += [f"lookup of {hits}: {one['failed']}" for one in found if one and "failed" in one]
    if is_wanted("restart", arguments):
        # Before there are any relationships but those that were loaded.
        document = f"loaded-{results['upkeep']['loaded']['relationships']}-1"
        try:
            results["upkeep"]["quorate"]["restart"] = upkeep.restarts(systems["quorate"], document)
        except SystemExit as error:
            bench.failures.append(f"restarts: {error}")
    results["own"] = [(title, words, bench.run("quorate", words), None) for title, words in own]
    try:
        results["openfga"] = beside_openfga(bench, other)
    except SystemExit as error:
        # The last rows: everything before them is measured, and stays.
        results["openfga"] = []
        bench.failures.append(f"openfga: {error}")
    try:
        results["checks"] += company_rows(bench)
    except SystemExit as error:
        bench.failures.append(f"who can view: {error}")
    return results


def peers(systems):
    """Beside whom it is measured."""
    return " and ".join(systems[name].describe() for name in ("spicedb", "openfga") if name in systems) or "no peer"


def arguments_of_the_command_line():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--tuples", type=int, default=100_000)
    parser.add_argument("--seconds", type=int, default=5, help="for each row and system")
    parser.add_argument("--rounds", type=int, default=5, help="into which those seconds are split, beside a peer")
    parser.add_argument("--minutes", type=float, help="for all of it: rows get fewer seconds, down to one, where it is short")
    parser.add_argument("--warm-up", type=int, default=1000, help="milliseconds")
    parser.add_argument("--spicedb", choices=("postgres", "memory", "none"), default="postgres", help="where SpiceDB has its data")
    parser.add_argument("--openfga", choices=("postgres", "none"), default="postgres", help="where OpenFGA has its data")
    parser.add_argument("--only", action="append", help="only rows whose title has this word; can be repeated")
    parser.add_argument("--json")
    parser.add_argument("--write")
    return parser.parse_args()


def main():
    arguments = arguments_of_the_command_line()
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    cache = Path(binary).parent / "bench"
    program = arguments.spicedb != "none" and peer_program("spicedb", cache)
    # Not built for nothing: it is asked in rows of its own.
    other = arguments.openfga != "none" and wanted(OPENFGA, arguments) and peer_program("openfga", cache)
    systems, pace = {}, Pace(arguments.seconds, arguments.minutes, 0)
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder(binary))
        systems["quorate"] = Cluster(folder, binary, flags=election_flags())
        if program:
            database = stack.enter_context(Postgres()) if arguments.spicedb == "postgres" else None
            systems["spicedb"] = spicedb.SpiceDB(folder, program, database)
        if other:
            systems["openfga"] = openfga.OpenFGA(folder, other, stack.enter_context(Postgres()))
        for system in systems.values():
            stack.enter_context(system).form()
        floors = {"fsync": upkeep.fsync_floor(folder), "round_trip": upkeep.round_trip_floor()}
        bench = Bench(binary, arguments, systems, pace)
        results = measure(arguments, systems, bench)
    results |= {
        "floors": floors,
        "setting": {
            "machine": f"{platform.system()} {platform.machine()}", "processors": os.cpu_count(), "peers": peers(systems),
            "tuples": arguments.tuples,
            "spicedb_tuples": bench.tuples(systems["spicedb"]) if program else None,
            "seconds": pace.used, "warm_up": arguments.warm_up, "rounds": arguments.rounds if program or other else 1,
        },
    }
    found = tables.text(results)
    print(found)
    if arguments.json:
        Path(arguments.json).write_text(json.dumps(results, indent=1))
    if arguments.write:
        write_into(Path(arguments.write), found, MARK)
    if bench.failures:
        raise SystemExit("not measured:\n" + "\n".join(bench.failures))


if __name__ == "__main__":
    main()
