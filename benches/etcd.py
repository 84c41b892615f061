"""Compares Quorate's writes and linearizable reads with etcd's: three nodes of each on the same disk, and the same load
generator (`quorate bench`). Each workload is measured several times, for both in turn, and the round with the median
ratio counts, because a machine's speed changes from one second to the next. Before that, a new cluster loads a million
relationships.

Usage: benches/run etcd QUORATE [--rounds 5] [--seconds 2] [--only WORD] [--write FILE.md]. Standard library only.
ETCD=/path/to/etcd names an etcd; without, one is built with Go.
"""

import argparse
import json
import os
import platform
import subprocess
import textwrap
from functools import partial
from pathlib import Path
from typing import Any

import rounds
import tables
import upkeep
from harness import KEY, Cluster, calm, end_on_signals, scratch_folder
from peers import Etcd, all_healthy, election_flags, etcd_program, etcd_version
from tables import write_into

MARK = "etcd"
TUPLES, ETCD_KEYS, LOADED = 100_000, 20_000, 1_000_000
# Title, and words for `quorate bench`. Reads come first: after many writes, those of etcd cost twice as much.
ROWS = [
    ("a linearizable read, 1 client", "--workload flat --consistency full --clients 1"),
    ("a linearizable read, 64 clients", "--workload flat --consistency full"),
    ("a linearizable read at a follower, 64 clients", "--workload flat --consistency full"),
    ("a read of what the node has", "--workload flat"),
    ("95% default reads and 5% writes, 64 clients", "--workload mix --writes 5 --consistency default"),
    ("a write, 1 client", "--workload write --clients 1"),
    ("a write, 64 clients", "--workload write --clients 64"),
    ("a write, 1,000 clients", "--workload write --clients 1000"),
]
FILL = "--workload flat --clients 1 --seconds 1"
PATIENCE_S = 600

Report = dict[str, Any]


def bench(binary: str, system: Cluster | Etcd, words: str, at_follower: bool = False) -> Report:
    """What the load generator reports. In both systems the leader comes first, so it gets a single client, and as many of the
    connections."""
    leader = all_healthy(system)
    followers = [number for number in system.numbers if number != leader]
    numbers = followers[:1] if at_follower else [leader, *followers]
    command = [binary, "bench", "--json", "--timeout", "60s", "--warm-up", "500ms", *words.split()]
    command += ["--endpoint", ",".join(f"127.0.0.1:{system.clients[number]}" for number in numbers)]
    command += [word for pid in system.pids() for word in ("--pid", str(pid))]
    command += ["--etcd"] if isinstance(system, Etcd) else ["--key", KEY]
    env = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
    ran = subprocess.run(command, check=False, capture_output=True, text=True, timeout=PATIENCE_S, env=env)
    if ran.returncode:
        raise SystemExit(f"{system.name}: {words}: {ran.stderr[-1000:]}")
    found: Report = json.loads(ran.stdout)
    return found


def loading_rate(binary: str, folder: Path) -> float:
    """Relationships a second, into a new cluster."""
    with Cluster(folder, binary, flags=election_flags()) as cluster:
        cluster.form()
        loaded = bench(binary, cluster, f"--tuples {LOADED} {FILL}")["loaded"]
    return float(loaded["relationships"] / loaded["seconds"])


def measure(binary: str, peer: str, folder: Path, arguments: argparse.Namespace) -> list[tuple[str, str, Report, Report]]:
    cluster, etcd, rows = Cluster(folder, binary, flags=election_flags()), Etcd(folder, peer), []
    sized: list[tuple[Cluster | Etcd, int]] = [(cluster, TUPLES), (etcd, ETCD_KEYS)]

    def level(system: Cluster | Etcd, size: int, title: str, words: str) -> Report:
        calm([cluster, etcd])
        words = f"--no-load --tuples {size} --seconds {arguments.seconds} {words}"
        found: Report = bench(binary, system, words, "follower" in title)["levels"][-1]
        return found
    with cluster, etcd:
        for system, size in sized:
            system.form()
            bench(binary, system, f"--tuples {size} {FILL}")
        for title, words in ROWS:
            if arguments.only and not any(word in title for word in arguments.only):
                continue
            own, other = (partial(level, system, size, title, words) for system, size in sized)
            rows.append((title, words, *rounds.alternate(own, other, arguments.rounds)))
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="for each round and system")
    parser.add_argument("--only", action="append", help="only rows whose title has this word; can be repeated")
    parser.add_argument("--write", metavar="FILE.md")
    arguments = parser.parse_args()
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    peer = etcd_program(binary)
    with scratch_folder(binary) as folder:
        fsync = upkeep.fsync_floor(folder)["p50"]
        rate = loading_rate(binary, folder / "loading")
        rows = measure(binary, peer, folder, arguments)
    version = etcd_version(peer)
    setting = (
        f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, with an fsync of {fsync:.2f} ms, "
        f"beside etcd {version}; {TUPLES} relationships and {ETCD_KEYS} keys. A round takes {arguments.seconds} s. "
        f"{rounds.describe(arguments.rounds)} One client calls the leader, and more clients call all nodes. "
        "*At a follower*: all connections go to a node that does not lead. In the row with 5% writes, 30% of Quorate's checks go "
        "through four groups."
    )
    loading = f"Three nodes load {LOADED:,} relationships at {rate:,.0f} a second."
    found = "\n\n".join([textwrap.fill(setting, tables.WIDTH), tables.levels("Quorate", "etcd", rows), loading])
    print(found)
    if arguments.write:
        write_into(Path(arguments.write), found, MARK)


if __name__ == "__main__":
    main()
