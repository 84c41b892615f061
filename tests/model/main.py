"""The model-based test: runs random sequences of steps against a real cluster and a reference model (model.py), and
shrinks the first sequence after which the two differ.
"""

import argparse
import itertools
import json
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

from harness import end_on_signals
from sequences import Step, generate, shrink
from servers import Cluster, Postgres, Violation
from world import World

SHRINKING_SECONDS = 300
PROGRESS_SECONDS = 30
SEEDS_PER_MUTANT = 30
# Steps that once failed.
REGRESSIONS = Path(__file__).parent / "regressions"
# For each mutant, the few steps that catch it, and the seed for these: a seed also decides how SCIM names people.
CATCHING_STEPS = Path(__file__).parent / "mutants"
CATCHING_SEED = 1

# At least one for each rule, with the ways in which it may show.
MUTANTS = {
    "default-read-is-local": ["a read without a consistency is stale"],
    "leaver-forgets-names": ["suspensions"],
    "failed-row-gives-nothing": ["relationships"],
    "silence-ignores-other-types": ["the node answers from a silent source"],
    "probe-needs-no-stream": ["the node answers from a silent source"],
    "unsent-rows-are-current": ["the node answers from a silent source"],
    "unfinished-line-is-current": ["the node answers from a silent source"],
    "choice-beats-operator": ["the node answers from a silent source"],
    "invalid-id-lifts-ban": ["relationships"],
    "edge-ignores-silence": ["the edge answers from a silent source"],
    "edge-keeps-dropped-relation": ["AuthZEN at the edge", "AuthZEN at the edge, before it has confirmed"],
    "undo-ignores-intents": ["an undo ignores a revocation"],
    "undo-ignores-later-grants": ["an undo lets somebody in"],
    "undo-forgets-versions": ["an undo ignores a revocation", "an undo lets somebody in", "an undo leaves too much", "an undo is silent about what remains"],
    "undo-ignores-wider-schema": ["an undo lets somebody in by a later schema"],
    "undo-ignores-defaults": ["an undo lets somebody in", "an undo ignores a revocation", "an undo lets somebody in by a later schema"],
    "undo-keys-forgotten": ["relationships", "the answer to a repetition"],
    "suspension-keys-forgotten": ["suspensions", "the answer to a repetition"],
    "fixed-keys-remembered": ["suspensions"],
    "reused-key-drops-write": ["a write under a reused key"],
    "contextual-relationship-dropped": ["checks with contextual relationships"],
    "announced-count-ignored": ["a shortened list is answered"],
    "object-keeps-usersets": ["relationships"],
    "set-keeps-usersets": ["relationships"],
    "move-ignores-schema": ["a move changes a check"],
    "filter-null-as-in-sql": ["the filter"],
    "filter-ignores-suspensions": ["the filter"],
    "tables-ignore-schema-changes": ["the permission tables", "permission tables stay open"],
    "tables-ignore-rollout": ["the permission tables"],
    "tables-stay-open": ["permission tables stay open"],
    "undos-are-later-changes": ["an undo leaves too much"],
    "name-is-a-person": ["the status of SCIM", "suspensions"],
    "move-without-suspensions": ["suspensions"],
    "move-forgets-rows": ["relationships", "the status of SCIM", "provisioning"],
    "move-forgets-keys": ["suspensions", "the denied of the second store", "the answer to a repetition"],
    "read-only-deletes-objects": ["a read-only store takes a write"],
    "promoted-takes-migration": ["a promoted store takes its migration"],
    "restored-store-forgets-today": ["suspensions", "floors"],
    "restored-store-forgets-last": ["suspensions"],
    "restore-needs-no-deletion": ["suspensions"],
    "restored-store-answers-early": ["a time before a restore is answered"],
    "removed-key-works": ["cluster keys"],
    "restored-cluster-is-open": ["a closed cluster answers an application", "a closed cluster decides about a cluster key"],
    "closed-cluster-trusts-header": ["a closed cluster answers a key without the scope admin"],
    "closed-cluster-feeds-streams": ["a closed cluster feeds a watch"],
}


@dataclass
class Failure:
    violation: Violation
    steps: list[Step]  # up to the one that failed
    logs: str


@dataclass
class Runner:
    program: str
    postgres: Postgres
    environment: dict[str, str]

    def run(self, seed: int, steps: list[Step]) -> Failure | None:
        with tempfile.TemporaryDirectory(prefix="quorate-model-") as home:
            cluster = Cluster(self.program, Path(home, "cluster"), self.environment)
            world = World(cluster, self.postgres, "userName" if seed % 2 else "externalId")
            taken: list[Step] = []
            try:
                world.start()
                reported = time.monotonic()
                for step in steps:
                    taken.append(step)
                    world.take(step)
                    if time.monotonic() - reported >= PROGRESS_SECONDS:
                        print(f"  seed {seed}: step {len(taken)} of {len(steps)}", flush=True)
                        reported = time.monotonic()
                return None
            except Violation as violation:
                return Failure(violation, taken, world.cluster.log_tails())
            finally:
                world.cluster.end()

    def report(self, seed: int, failure: Failure) -> None:
        print(f"seed {seed} fails at step {len(failure.steps)}: {failure.violation}\n{failure.logs}\nshrinking", flush=True)
        deadline = time.monotonic() + SHRINKING_SECONDS
        failures = [failure]

        def failing_prefix(steps: list[Step]) -> list[Step] | None:
            shorter = self.run(seed, steps) if time.monotonic() < deadline else None
            if shorter is None or shorter.violation.kind != failure.violation.kind:
                return None
            failures.append(shorter)
            return shorter.steps

        steps = shrink(failure.steps, failing_prefix)
        print(f"{failures[-1].violation}\nSave these steps to a file, and repeat them with --seed {seed} --replay FILE:")
        print(*(json.dumps(step) for step in steps), sep="\n")


def read_steps(file: Path) -> list[Step]:
    return [json.loads(line) for line in file.read_text().splitlines()]


def regressions_pass(runner: Runner, seed: int) -> bool:
    for file in sorted(REGRESSIONS.iterdir()):
        if failure := runner.run(seed, read_steps(file)):
            print(f"step {len(failure.steps)}: {failure.violation}\n{failure.logs}\n{file.name} ... FAILED")
            return False
        print(f"{file.name} ... ok", flush=True)
    return True


def search(runner: Runner, options: argparse.Namespace) -> bool:
    started = time.monotonic()
    kinds: Counter[str] = Counter()
    for seed in itertools.count(options.seed):
        steps = list(map(json.loads, options.replay.read_text().splitlines())) if options.replay else generate(seed, options.steps)
        if failure := runner.run(seed, steps):
            runner.report(seed, failure)
            return False
        kinds.update(step[0] for step in steps)
        count = seed - options.seed + 1
        if options.replay or (count >= options.sequences and time.monotonic() - started >= options.seconds):
            break
    print(", ".join(f"{number} {kind}" for kind, number in kinds.most_common()))
    print(
        f"{count} seeds in {time.monotonic() - started:.0f} s, from {options.seed} on: {kinds.total()} steps agree with the model"
    )
    return True


def judge(mutant: str, failure: Failure, origin: str) -> bool:
    is_caught = failure.violation.kind in MUTANTS[mutant]
    verdict = "caught" if is_caught else "ANOTHER FAULT"
    print(f"{mutant}: {verdict} by {origin}, at {json.dumps(failure.steps[-1:])}: {failure.violation}", flush=True)
    return is_caught


def catches(healthy: Runner, mutant: str, options: argparse.Namespace) -> bool:
    """Tries the mutant's kept steps, and then random sequences."""
    runner = replace(healthy, environment={"QUORATE_MUTANT": mutant})
    file = CATCHING_STEPS / f"{mutant}.jsonl"
    if file.exists() and (failure := runner.run(CATCHING_SEED, read_steps(file))):
        if control := healthy.run(CATCHING_SEED, failure.steps):
            print(f"{mutant}: its kept steps FAIL WITHOUT THE MUTANT: {control.violation}", flush=True)
            return False
        return judge(mutant, failure, "its kept steps")
    print(f"{mutant}: no steps in {file} catch it", flush=True)
    started = time.monotonic()
    seeds = range(options.seed, options.seed + SEEDS_PER_MUTANT)
    for seed in seeds:
        print(f"{mutant}: trying seed {seed} of {seeds[0]} to {seeds[-1]}, after {time.monotonic() - started:.0f} s", flush=True)
        if failure := runner.run(seed, generate(seed, options.steps)):
            runner.report(seed, failure)
            return judge(mutant, failure, f"seed {seed}")
    print(f"{mutant}: NOT CAUGHT", flush=True)
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=lambda path: str(Path(path).resolve()))
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--sequences", type=int, default=2, help="run at least so many")
    parser.add_argument("--seconds", type=int, default=0, help="begin further sequences for so long")
    parser.add_argument("--steps", type=int, default=120, help="the length of a sequence")
    parser.add_argument("--replay", type=Path, help="run the steps in this file instead")
    parser.add_argument("--mutants", nargs="*", choices=MUTANTS, help="each of these, or of all, must be caught")
    options = parser.parse_args()
    end_on_signals()
    with Postgres() as postgres:
        runner = Runner(options.program, postgres, {})
        if options.mutants is None:
            return 0 if (options.replay or regressions_pass(runner, options.seed)) and search(runner, options) else 1
        mutants, missed = options.mutants or list(MUTANTS), []
        for number, mutant in enumerate(mutants, 1):
            if not catches(runner, mutant, options):
                missed.append(mutant)
            print(f"{number} of {len(mutants)} mutants tried; missed: {', '.join(missed) or 'none'}", flush=True)
        return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
