"""Compares the CPU time of checks, lookups and writes with that of an earlier build, in alternating rounds. The earlier build loads
the data. Each build then serves a copy of the same files on one node, and the same load generator drives both.

With --block-cache-mib, the nodes hold no relationship in memory, as with more data than memory. Their files are in the system's
page cache, unless --cold keeps evicting them.

Usage: benches/run earlier QUORATE EARLIER-QUORATE [--size 100000] [--only REGEX] [--rounds 5] [--seconds 2]
[--block-cache-mib MIB [--cold]]. Standard library only.
"""

import argparse
import os
import re
import shutil
from contextlib import nullcontext
from functools import partial

import rounds
import tables
from expiring import say
from harness import Cluster, calm, end_on_signals, scratch_folder
from memory_limit import cold_files
from rounds import Level
from side_by_side import CHECKS, fits
from size import bench

PATIENCE_S = 3600
# Writes come last, since they change the data.
ROWS = [*CHECKS, ("write of 1 relationship", "--workload write")]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("earlier")
    parser.add_argument("--size", type=int, default=100_000, help="relationships")
    parser.add_argument("--only", default="", metavar="REGEX", help="only rows with such a title")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="for each round and build")
    parser.add_argument("--clients", type=int, help="instead of 64, in rows that name no number")
    parser.add_argument("--block-cache-mib", type=int, metavar="MIB")
    parser.add_argument("--cold", action="store_true")
    arguments = parser.parse_args()
    end_on_signals()
    binary, size = os.path.abspath(arguments.quorate), arguments.size
    flags = ["--cache-graph=0", f"--block-cache-mib={arguments.block_cache_mib}"] if arguments.block_cache_mib else []
    rows = []
    with (
        scratch_folder(binary) as folder,
        Cluster(folder, binary, 1, flags, "this") as this,
        Cluster(folder, os.path.abspath(arguments.earlier), 1, flags, "earlier") as earlier,
    ):
        nodes = (this, earlier)

        def level(node: Cluster, words: str) -> Level:
            calm(nodes)
            words = f"--no-load --warm-up 500ms --seconds {arguments.seconds} {words}"
            with cold_files(node.data(0)) if arguments.cold else nullcontext():
                found: Level = bench(node, size, words, PATIENCE_S, binary)["levels"][-1]
            return found

        earlier.form()
        bench(earlier, size, "--seconds 1 --warm-up 100ms --clients 1 --workload flat", PATIENCE_S, binary)
        # A snapshot moves the newest relationships into table files too.
        earlier.command(0, "cluster", "snapshot", f"--timeout={PATIENCE_S}s")
        calm([earlier], patience_s=PATIENCE_S, pause_s=1)
        earlier.stop(0)
        shutil.copytree(earlier.data(0), this.data(0))
        for node in nodes:
            node.start(0)
            node.await_ready(0)
        calm(nodes, patience_s=PATIENCE_S, pause_s=1)
        for title, words in ROWS:
            if fits(words, size) and re.search(arguments.only, title):
                words += f" --clients {arguments.clients}" if arguments.clients and "--clients" not in words else ""
                levels = rounds.alternate(partial(level, this, words), partial(level, earlier, words), arguments.rounds)
                say(f"{title}: {tables.ratio(*levels)}")
                rows.append((title, words, *levels))
    print(f"{rounds.describe(arguments.rounds)}\n\n{tables.levels('this', 'earlier', rows)}")


if __name__ == "__main__":
    main()
