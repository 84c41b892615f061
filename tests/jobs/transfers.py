"""Runs random imports, migrations and copies in OpenFGA's protocol between two nodes, in writes of three changes, and checks each
state of the target: no query may allow what no state of the source allows."""

import argparse
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

import transfer_kinds as kinds
from harness import end_on_signals, scratch_folder
from site_under_test import Violation
from transfer_kinds import Transfer
from transfer_sides import Side

Kind = Callable[[Transfer], None]

RANDOM: dict[str, Kind] = {
    "bulk-import": kinds.bulk_import,
    "replacements": kinds.import_with_replacements,
    "several-filters": kinds.deletion_by_several_filters,
    "migration": kinds.migration,
    "followed-job": kinds.followed_job,
    "to-openfga": partial(kinds.openfga_runs, is_export=True),
    "from-openfga": partial(kinds.openfga_runs, is_export=False),
}
FIXED: dict[str, Kind] = {
    "revocation": kinds.revocation_during_import,
    "revocation-in-a-slow-pipe": kinds.revocation_in_a_slow_pipe,
    "deleted-user": kinds.deleted_user_during_import,
    "revocation-of-held-line": partial(kinds.revocation_before_staging, last_lines=[]),
    "revocation-of-unread-line": partial(kinds.revocation_before_staging, last_lines=["team:a#member@user:a", "doc:a#banned@user:a"]),
    "model-to-openfga": partial(kinds.openfga_models, is_export=True, follows=False),
    "followed-model-to-openfga": partial(kinds.openfga_models, is_export=True, follows=True),
    "model-from-openfga": partial(kinds.openfga_models, is_export=False, follows=False),
    "incomplete": kinds.export_of_incomplete_store,
}
# These take half a minute, and run only with --slow.
SLOW: dict[str, Kind] = {"large-transaction": kinds.large_transaction}
# Deliberate bugs in the order of a copy, each with the first seed that is tried.
MUTANTS = {"job-deletes-last": 5, "job-grants-first": 0}
SEEDS_PER_MUTANT = 100


def catches(source: Side, target: Side, mutant: str) -> bool:
    for seed in range(MUTANTS[mutant], MUTANTS[mutant] + SEEDS_PER_MUTANT):
        try:
            kinds.openfga_runs(Transfer(source, target, Random(seed), mutant), is_export=False)
        except Violation:
            print(f"{mutant}: seed {seed} shows it", flush=True)
            return True
    print(f"{mutant}: NOT CAUGHT", flush=True)
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=lambda path: str(Path(path).resolve()))
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--jobs", type=int, default=1, help="jobs of each random kind, each with the next seed")
    parser.add_argument("--only", nargs="*", choices=[*RANDOM, *FIXED, *SLOW], help="these kinds")
    parser.add_argument("--slow", action="store_true", help="the slow kinds, too")
    parser.add_argument("--mutants", action="store_true", help="each deliberate bug must be caught, too")
    options = parser.parse_args()
    end_on_signals()
    with (
        scratch_folder(options.program) as folder,
        Side(folder, options.program, "source") as source,
        Side(folder, options.program, "target") as target,
    ):
        source.form()
        target.form()
        for name, kind in (RANDOM | FIXED | (SLOW if options.slow else {})).items():
            jobs = 0 if options.only is not None and name not in options.only else options.jobs if name in RANDOM else 1
            for seed in range(options.seed, options.seed + jobs):
                since = time.monotonic()
                print(f"seed {seed}, {name} ... ", end="", flush=True)
                kind(Transfer(source, target, Random(f"{seed} {name}")))
                print(f"ok in {time.monotonic() - since:.1f} s", flush=True)
        are_caught = [catches(source, target, mutant) for mutant in (MUTANTS if options.mutants else [])]
    return 0 if all(are_caught) else 1


if __name__ == "__main__":
    sys.exit(main())
