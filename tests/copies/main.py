"""Runs random histories at a primary and its copy, and checks each answer of the copy against the rule in `history.py`."""

import argparse
import itertools
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import three_regions
from harness import end_on_signals
from history import Violation
from region import Region
from world import World

Step = Callable[[World], None]
STEPS: list[Step] = [World.busy, World.cut, World.catch_up, World.kill_migration, World.kill_node, World.delay_a_step, World.switch_over, World.fail_over]
# Each mutant, the steps that must catch it within a few rounds, and words of the violation.
MUTANTS: dict[str, tuple[list[Step], str]] = {
    "copy-without-suspensions": ([World.busy], "answers"),
    "copy-takes-schema-early": ([World.catch_up], "answers by none"),
    "copy-splits-in-any-order": ([World.catch_up], "answers by none"),
    "copy-ignores-position": ([World.delay_a_step], "answers"),
    "failback-is-silent": ([World.fail_over], "does not stop"),
    "discarded-zookies-allow": ([World.fail_over], "of a discarded change"),
    "copy-accepts-later-zookies": ([World.cut], "zookie|answers"),
}
MUTANT_ROUNDS = 8
CASES = ["history", "three-regions", *MUTANTS]
ONLY_WITH_ALL = {"copy-takes-schema-early", "copy-splits-in-any-order", "failback-is-silent"}


def run(folder: Path, binary: str, size: int, seed: int, steps: Iterable[Step], mutant: str = "") -> int:
    """Returns the number of answers that were checked."""
    north, south = (Region(folder, binary, size, name, mutant) for name in ["north", "south"])
    current = "begin"
    try:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Region.form, [north, south]))
        north.start_edge()
        south.start_edge()
        world = World(north, south, seed)
        world.begin()
        for step in steps:
            began, current = time.monotonic(), step.__name__
            step(world)
            world.check_lost_zookies()
            print(f"  {current} ({time.monotonic() - began:.1f} s)", flush=True)
        return world.answers
    except Exception as error:
        error.add_note(f"seed {seed}, step {current}\n{north.log_tails()}\n{south.log_tails()}")
        raise
    finally:
        north.end()
        south.end()


def shuffled_steps(seed: int, seconds: float) -> Iterator[Step]:
    """Rounds of all steps, at least one."""
    random, until = Random(seed), time.monotonic() + seconds
    for round_number in itertools.count():
        for step in random.sample(STEPS, len(STEPS)):
            if round_number > 0 and time.monotonic() > until:
                return
            yield step


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=0, help="go on for this long; one round of all steps in any case")
    parser.add_argument("--nodes", type=int, default=1, help="the voters of each cluster")
    parser.add_argument("--only", choices=CASES, help="the history without a mutant, the case with a second copy, or one mutant")
    parser.add_argument("--all", action="store_true", help="more than one mutant for each rule")
    arguments = parser.parse_args()
    binary, folder, seed = arguments.binary, arguments.folder, arguments.seed
    end_on_signals()
    names = [arguments.only] if arguments.only else [name for name in CASES if arguments.all or name not in ONLY_WITH_ALL]
    for name in names:
        began = time.monotonic()
        if name == "history":
            outcome = f"{run(folder / name, binary, arguments.nodes, seed, shuffled_steps(seed, arguments.seconds))} answers were right"
        elif name == "three-regions":
            three_regions.run(folder / name, binary)
            outcome = "the second copy treats zookies as its new primary does"
        else:
            steps, words = MUTANTS[name]
            try:
                run(folder / name, binary, 1, seed, steps * MUTANT_ROUNDS, name)
            except Violation as violation:
                if not any(word in str(violation) for word in words.split("|")):
                    raise
                outcome = f"caught: {str(violation).splitlines()[0]}"
            else:
                raise SystemExit(f"{name}: the mutant was not caught")
        print(f"ok {name} ({time.monotonic() - began:.0f} s): {outcome}", flush=True)
    print(f"{len(names)} passed, 0 failed")


if __name__ == "__main__":
    main()
