"""Runs the differential tests: compares Quorate with a real SpiceDB or OpenFGA, first on saved cases that once
differed, then on random ones.

Usage: main.py spicedb|openfga --quorate ADDRESS --real BINARY --port PORT [--seed N] [--rounds N] [--case FILE] --failures DIR
"""

import argparse
import collections
import os
import pathlib
import re
import signal
import sys
import time

from case import Case
from shrink import shrink

PROGRESS = 50
MOST_REPORTED = 12
"""Differences of so many kinds are looked at closely; the rest are counted."""


class Run:
    def __init__(self, pair, options):
        self.pair = pair
        self.only = re.compile(options.only)
        self.failures = pathlib.Path(options.failures)
        self.counts = collections.Counter()
        self.signatures = collections.Counter()
        self.excused = collections.Counter()

    def case(self, name, case, repeat):
        comparison = self.pair.compare(case)
        found = [difference for difference in comparison.differences() if self.only.search(difference.signature())]
        self.counts["cases"] += 1
        self.counts["queries"] += comparison.asked
        self.excused.update({rule: count for rule, count in comparison.excused.items() if rule})
        self.counts[f"given up by {self.pair.name}"] += comparison.lost
        self.counts["differ"] += bool(found)
        for difference in found:
            self.signatures[difference.signature()] += 1
            if self.signatures[difference.signature()] == 1 and len(self.signatures) <= MOST_REPORTED:
                self._report(name, case, difference, repeat)

    def _report(self, name, case, difference, repeat):
        print(f"\n{name} differs: {difference.signature()}", flush=True)
        smaller, difference = shrink(case, difference, self.pair)
        self.failures.mkdir(parents=True, exist_ok=True)
        stored = self.failures / f"{name}-{len(self.signatures)}-{difference.query['ask']}.json"
        smaller.store(stored, difference.signature())
        print(smaller.schema_text())
        print(*smaller.relationships, "", *difference.lines(self.pair.name), sep="\n")
        kept = self.pair.regressions
        print(f"repeat: {repeat}\nkeep: {stored} (in {kept.parent.name}/{kept.name}/, once it is understood)", flush=True)

    def summary(self):
        print("\n" + ", ".join(f"{count} {name}" for name, count in self.counts.items()))
        for rule, count in self.excused.most_common():
            print(f"{count:6} times meant to differ: {rule}")
        for signature, count in self.signatures.most_common():
            print(f"{count:6} times {signature}")
        return self.counts["differ"] == 0


def pair_of(options):
    """Each package needs the client of its own server only."""
    key = os.environ["QUORATE_KEY"]
    if options.against == "openfga":
        from openfga.compare import OpenfgaPair

        return OpenfgaPair(options.real, options.port, options.quorate, key)
    from spicedb.compare import SpicedbPair

    return SpicedbPair(options.real, options.port, options.quorate, key)


def main():
    options = argparse.ArgumentParser()
    options.add_argument("against", choices=["spicedb", "openfga"])
    options.add_argument("--quorate", required=True)
    options.add_argument("--real", required=True, help="the binary of the other server")
    options.add_argument("--port", type=int, required=True, help="where that one is to listen")
    options.add_argument("--seed", type=int)
    options.add_argument("--rounds", type=int, default=50)
    options.add_argument("--case", type=pathlib.Path)
    options.add_argument("--only", default="", help="a regular expression: other kinds of differences are not reported")
    options.add_argument("--failures", required=True)
    options = options.parse_args()
    # So that the other server is stopped, whoever ends this.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    pair = pair_of(options)
    run = Run(pair, options)
    if options.case:
        run.case(options.case.stem, Case.load(options.case), f"{pair.make} CASE={options.case}")
        return run.summary()
    for path in sorted(pair.regressions.glob("*.json")):
        run.case(path.stem, Case.load(path), f"{pair.make} CASE={path}")
    start = options.seed if options.seed is not None else int(time.time())
    print(f"seeds {start} to {start + options.rounds - 1}, against {pair.name} {pair.real.version()}", flush=True)
    for seed in range(start, start + options.rounds):
        if seed % PROGRESS == 0:
            print(f"at seed {seed}: {run.counts['queries']} queries", flush=True)
        run.case(f"seed{seed}", pair.generate(seed), f"{pair.make} SEED={seed} ROUNDS=1")
    return run.summary()


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
