"""Runs one set of scenarios with every client, against three nodes.

Usage: main.py PATH-TO-QUORATE NAME=DRIVER-COMMAND... [PART-OF-A-SCENARIO'S-NAME...]
"""

import shlex
import subprocess
import sys
import time
import traceback
from functools import partial

import calls
import connection_files
import contextual
import explanations
import failover
import failures
import faults
import removals
from calls import Store
from drivers import PACKAGES, TRACED, Driver
from faults import Scenario, together, with_each
from harness import Cluster, Processes, end_on_signals, scratch_folder

FOR_ALL_THREE = [*map(with_each, contextual.SCENARIOS + removals.SCENARIOS), *explanations.SCENARIOS]
FOR_PACKAGES = [*map(with_each, calls.SCENARIOS + failover.SCENARIOS), *FOR_ALL_THREE, *faults.SCENARIOS]
# The packages' other scenarios need their spelling of names and values, or their way of retrying.
ALSO_FOR_RUST = [
    calls.suspensions_and_deletions_say_what_they_did,
    calls.a_watch_resumes_without_gaps_or_raises,
    failover.an_idle_watch_outlasts_the_resets_of_a_proxy,
    failover.a_resume_is_sent_once_if_its_key_is_refused,
    failover.a_repeated_suspend_or_resume_changes_nothing,
]
# What each driver runs besides the table of failures.
ALSO: dict[str, list[Scenario]] = {
    **dict.fromkeys(PACKAGES, FOR_PACKAGES),
    "rust": [*map(with_each, ALSO_FOR_RUST), *FOR_ALL_THREE, failures.a_watch_leaves_a_node_that_is_frozen_or_cut_off],
    "go": connection_files.SCENARIOS,
    "java": connection_files.SCENARIOS,
}
BY_DRIVER: dict[str, list[Scenario]] = {
    **{name: also + failures.SCENARIOS for name, also in ALSO.items()},
    **{name: [*map(with_each, contextual.SCENARIOS)] for name in TRACED},
}


def main() -> None:
    binary, *words = sys.argv[1:]
    commands = dict(word.split("=", 1) for word in words if "=" in word)
    wanted = [word for word in words if "=" not in word] or [""]
    by_driver = {name: {it.__name__: it for it in BY_DRIVER[name]} for name in commands}
    scenarios = {name: it for each in by_driver.values() for name, it in each.items()}
    names = [name for name in scenarios if any(part in name for part in wanted)]
    assert names, f"no scenario has the name {wanted}"
    end_on_signals()
    failed = 0
    with scratch_folder(binary) as folder, Cluster(folder, binary) as cluster, Processes(folder, "driver") as started:
        for name, command in commands.items():
            started.spawn(name, shlex.split(command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=folder)
        drivers = [Driver(name, started.processes[name]) for name in commands]
        cluster.form()
        for number, name in enumerate(names):
            start, outcome = time.monotonic(), "ok"
            try:
                taking_part = [driver for driver in drivers if name in by_driver[driver.name]]
                scenarios[name](together(taking_part, partial(new_store, cluster, number)))
                together(drivers, Driver.close_clients)
            except Exception:  # noqa: BLE001 (the next scenarios still tell something)
                traceback.print_exc()
                failed, outcome = failed + 1, "FAILED"
            print(f"sdk: {name} ... {outcome} ({time.monotonic() - start:.1f} s)", flush=True)
        if failed:
            sys.exit(f"sdk: {failed} of {len(names)} scenarios failed")


def new_store(cluster: Cluster, number: int, driver: Driver) -> Store:
    return Store(driver, cluster, f"{driver.name}-{number}")


if __name__ == "__main__":
    main()
