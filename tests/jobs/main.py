"""Runs random jobs of each kind in log entries of three changes, and checks each state at a node, an edge and an output: no query may
allow what neither the state before the job nor the state after it allows. Kafka's jobs are among its random histories."""

import argparse
import itertools
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from harness import Postgres, end_on_signals, scratch_folder
from kinds import Database, Files, Provider, Trial, delete_beside_import, delete_in_steps, import_file, remove_source
from site_under_test import Site, Violation

# The places at which each deliberate bug must show, and the first seed that is tried.
MUTANTS = {
    "job-deletes-last": ({"node"}, 5),
    "job-splits-subjects": ({"node"}, 9),
    "job-grants-first": ({"node"}, 1),
    "job-without-gate": ({"node"}, 9),
    "feed-omits-gate": ({"edge", "output"}, 9),
}
SEEDS_PER_MUTANT = 200

Kind = Callable[[Trial], None]


def catches(site: Site, database: Database, mutant: str) -> bool:
    site.stop_client()
    site.restart_node(mutant)
    places, first = MUTANTS[mutant]
    missing = set(places)
    for seed in range(first, first + SEEDS_PER_MUTANT):
        try:
            database.transaction(Trial(site, Random(seed), ""))
        except Violation as violation:
            print(f"{mutant}: seed {seed} shows it at {sorted(violation.places)}", flush=True)
            missing -= violation.places
        if not missing:
            return True
    print(f"{mutant}: NOT CAUGHT at {sorted(missing)}", flush=True)
    return False


def catches_missed_grants(site: Site) -> bool:
    mutant = "job-undoes-revocations"
    site.restart_node(mutant)
    try:
        delete_beside_import(Trial(site, Random(1), ""))
    except Violation as violation:
        print(f"{mutant}: shows at {sorted(violation.places)}", flush=True)
        return "node" in violation.places
    print(f"{mutant}: NOT CAUGHT", flush=True)
    return False


def run_round(site: Site, options: argparse.Namespace, seed: int) -> bool:
    victims: Iterator[str] = itertools.islice(itertools.cycle(["", "client", "node"]), seed % 3, None)

    def run(name: str, kind: Kind, jobs: int = options.jobs) -> None:
        for number in range(jobs if not options.only or name in options.only or name.endswith("removal") else 0):
            since = time.monotonic()
            victim = next(victims)
            print(f"seed {seed}, {name} {number}{f', the {victim} dies' if victim else ''} ... ", end="", flush=True)
            kind(Trial(site, Random(f"{seed} {name} {number}"), victim))
            print(f"ok in {time.monotonic() - since:.1f} s", flush=True)

    site.begin()
    files = Files(site)
    run("full-file", files.full_file)
    run("file-removal", files.removal, 1)
    database = Database(site)
    run("first-load", database.first_load, 1)
    for kind in (database.transaction, database.truncation, database.nightly_refill, database.joined_rows):
        run(kind.__name__.replace("_", "-"), kind)
    run("reload", database.reload)
    run("repair", database.repair)
    are_caught = [catches(site, database, mutant) for mutant in (MUTANTS if options.mutants and seed == options.seed else [])]
    if are_caught:
        site.stop_client()
        site.restart_node()
    run("database-removal", database.removal, 1)
    run("scim", Provider(site).replacement)
    run("scim-removal", lambda trial: remove_source(trial, "idp"), 1)
    # Last, since no source can take the relations of a killed command's job until that job lapses.
    run("import", import_file)
    run("failed-import", lambda trial: import_file(trial, is_misspelled=True), 1)
    run("deletion", delete_in_steps)
    victims = itertools.repeat("")
    run("deletion-beside-import", delete_beside_import)
    if are_caught:
        are_caught.append(catches_missed_grants(site))
    print(f"states: {site.states}; with failing queries: {site.failing}")
    return all(are_caught)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=lambda path: str(Path(path).resolve()))
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first round")
    parser.add_argument("--rounds", type=int, default=1, help="each has a new cluster, and the next seed")
    parser.add_argument("--jobs", type=int, default=1, help="jobs of each kind in a round")
    parser.add_argument("--only", nargs="*", help="these kinds, and the removals of sources")
    parser.add_argument("--mutants", action="store_true", help="each deliberate bug must be caught, too")
    options = parser.parse_args()
    end_on_signals()
    for seed in range(options.seed, options.seed + options.rounds):
        with (
            Postgres("wal_level=logical", "fsync=off", "shared_buffers=32MB") as postgres,
            scratch_folder(options.program) as folder,
            Site(folder, options.program, postgres) as site,
        ):
            if not run_round(site, options, seed):
                return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
