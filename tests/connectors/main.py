"""Tries lasting faults against the rule in rule.py, each in a network of its own. By default, a seeded sample of them."""

import argparse
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import kafka_cluster
import kafka_faults
import pooler_faults
import postgres_conditions
import postgres_faults
import postgres_hosts
import providers
import webhook_recipe
from harness.processes import end_on_signals
from rule import Site

Cases = dict[str, Callable[[Site], None]]
POSTGRES: Cases = {f"postgres-{name}": partial(postgres_faults.run, fault) for name, fault in postgres_faults.FAULTS.items()}
KAFKA: Cases = {f"kafka-{name}": partial(kafka_faults.run, fault) for name, fault in kafka_faults.FAULTS.items()}
ALWAYS: Cases = {"mutant": postgres_faults.mutant_is_caught, "providers": providers.run, "webhook-recipe": webhook_recipe.run}
FAULTS = POSTGRES | KAFKA | ALWAYS | {"harmless": postgres_faults.harmless_faults_cause_no_outage}
FAULTS["move-to-a-full-server"] = postgres_faults.move_to_a_full_server_is_reported
FAULTS["late-cluster"] = postgres_faults.array_keeps_its_text_if_the_cluster_starts_later
FAULTS |= pooler_faults.FAULTS | postgres_hosts.FAULTS
HEALTHY: Cases = {f"healthy-{name}": partial(postgres_conditions.run, it) for name, it in postgres_conditions.CONDITIONS.items()}
HEALTHY["stand-in"] = postgres_conditions.a_stand_in_keeps_no_slot
HEALTHY["lock-and-lease"] = postgres_conditions.a_lock_and_a_lease_exclude_each_other
HEALTHY |= postgres_hosts.HEALTHY
if RELEASED := os.environ.get("TEST_RELEASED"):
    for pool in "session", "shared":
        HEALTHY[f"rolling-update-{pool}"] = partial(postgres_conditions.a_rolling_update_keeps_the_tables_open, RELEASED, pool)
CASES = FAULTS | HEALTHY | kafka_cluster.CASES


def passes(binary: str, home: Path, name: str) -> bool:
    since = time.monotonic()
    command = ["unshare", "--net", "--mount", sys.executable, __file__, binary, str(home / name), "--inside", name]
    ran = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    print(f"{ran.stdout}{name} ({time.monotonic() - since:.0f} s): {'FAILED' if ran.returncode else 'ok'}", flush=True)
    return ran.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("home", type=Path)
    parser.add_argument("--all", action="store_true", help="all faults")
    parser.add_argument("--healthy", action="store_true", help="all healthy conditions of PostgreSQL")
    parser.add_argument("--only", nargs="+", choices=CASES)
    parser.add_argument("--seed", type=int, default=1 if os.environ.get("CI") else random.randrange(1000))
    parser.add_argument("--jobs", type=int, default=4)
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    args = parser.parse_args()
    end_on_signals()
    if args.inside:
        with ExitStack() as stack:
            CASES[args.inside](Site(args.binary, args.home, stack))
        return 0
    names = list(FAULTS) if args.all else list(HEALTHY) if args.healthy else args.only
    if not names:
        print(f"seed {args.seed}")
        chance = random.Random(args.seed)
        names = [chance.choice(list(KAFKA)), *ALWAYS, *chance.sample(list(POSTGRES), 2)]
    with ThreadPoolExecutor(args.jobs) as pool:
        results = list(pool.map(partial(passes, args.binary, args.home), names))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
