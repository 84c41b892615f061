"""Lets each disturber meet all bystanders. No bystander may fail or stall, and no server may exceed its memory."""

import argparse
import os
import random
import subprocess
import sys
import time
import traceback

import report
import trial
from harness import end_on_signals
from rows import ROWS, SAMPLE_GROUPS
from tally import LATE, Demands

WHOLE = Demands(patience=20, window=12)
# For a slow machine. The patience is still less than the 60 s after which a node ends the disturber's unread streams.
LONG_WAITS = ("--evaluation-wait-ms=50000", "--request-timeout-ms=60000")
SAMPLE = Demands(patience=50, window=5, is_concurrent=False, retried=LATE, node_flags=LONG_WAITS)


def is_optimised(binary: str) -> bool:
    return "debug build" not in subprocess.check_output([binary, "--version"], text=True)


def passes(name: str, binary: str, released: str | None, demands: Demands) -> bool:
    print(f"{name}:", flush=True)
    begun = time.monotonic()
    try:
        results = {"ours": trial.run(ROWS[name], binary, demands)}
        faults = list(report.faults(results["ours"]))
        if released:
            results["released"] = trial.run(ROWS[name], released, demands)
            if is_optimised(binary) and demands is WHOLE:
                faults += report.slowdowns(results["ours"], results["released"])
        print(report.table(results))
    except Exception:  # noqa: BLE001 (the other rows still run)
        faults = [traceback.format_exc()]
    for fault in faults:
        print(f"  FAULT: {fault}")
    print(f"test bystanders::{name} ({time.monotonic() - begun:.0f} s) ... {'FAILED' if faults else 'ok'}", flush=True)
    return not faults


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"The rows: {', '.join(ROWS)}.")
    parser.add_argument("binary")
    parser.add_argument("--released", type=os.path.realpath, metavar="BINARY", help="also run this release, and compare")
    parser.add_argument("--only", metavar="WORDS", help="run the rows whose names have one of these words, separated by commas")
    parser.add_argument("--sample", action="store_true", help="make no demands on speed; without --only, run a few rows")
    parser.add_argument("--seed", type=int, default=1 if os.environ.get("CI") else random.randrange(1000), help="of the sample")
    options = parser.parse_args()
    names = [name for name in ROWS if any(word in name for word in (options.only or "").split(","))]
    if not names:
        parser.error(f"no row has such a name; the rows are {', '.join(ROWS)}")
    if options.sample and not options.only:
        print(f"seed {options.seed}")
        chance = random.Random(options.seed)
        names = [chance.choice(group) for group in SAMPLE_GROUPS]
    end_on_signals()
    results = [passes(name, options.binary, options.released, SAMPLE if options.sample else WHOLE) for name in names]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
