"""Runs one set of scenarios with every client, against three nodes.

Usage: main.py PATH-TO-QUORATE NAME=DRIVER-COMMAND... [PART-OF-A-SCENARIO'S-NAME...]
"""

import multiprocessing
import shlex
import subprocess
import sys
import time
import traceback
from collections.abc import Iterable
from functools import partial

import calls
import connection_files
import contextual
import explanations
import failover
import failures
import faults
import lasting_failures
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
# The lasting failures mostly wait, so they run beside the other scenarios. Each lane has drivers and nodes of its own.
LANES = [BY_DRIVER] + [
    {name: [] if name in TRACED else scenarios_for(name) for name in BY_DRIVER}
    for scenarios_for in (lasting_failures.with_a_stalled_watch, lasting_failures.in_a_partition)
]
# By a scenario's name: the scenario, and the drivers that take part.
Plan = dict[str, tuple[Scenario, set[str]]]


def main() -> None:
    binary, *words = sys.argv[1:]
    commands = dict(word.split("=", 1) for word in words if "=" in word)
    wanted = [word for word in words if "=" not in word] or [""]
    assert any(chosen(lane, commands, wanted) for lane in LANES), f"no scenario has the name {wanted}"
    end_on_signals()
    process = partial(multiprocessing.get_context("spawn").Process, target=run_lane, daemon=True)
    lanes = [process(args=[number, binary, commands, wanted]) for number in range(len(LANES))]
    for lane in lanes:
        lane.start()
    for lane in lanes:
        lane.join()
    sys.exit(0 if all(lane.exitcode == 0 for lane in lanes) else 1)


def run_lane(number: int, binary: str, commands: dict[str, str], wanted: list[str]) -> None:
    end_on_signals()
    sys.exit(0 if run(binary, commands, chosen(LANES[number], commands, wanted)) else 1)


def chosen(by_driver: dict[str, list[Scenario]], drivers: Iterable[str], wanted: list[str]) -> Plan:
    plan: Plan = {}
    for driver in drivers:
        for scenario in by_driver[driver]:
            if any(part in scenario.__name__ for part in wanted):
                plan.setdefault(scenario.__name__, (scenario, set()))[1].add(driver)
    return plan


def run(binary: str, commands: dict[str, str], plan: Plan) -> bool:
    """Whether all scenarios have passed."""
    if not plan:
        return True
    failed, needed = 0, [name for name in commands if any(name in names for _, names in plan.values())]
    with scratch_folder(binary) as folder, Cluster(folder, binary) as cluster, Processes(folder, "driver") as started:
        for name in needed:
            started.spawn(name, shlex.split(commands[name]), stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=folder)
        drivers = [Driver(name, started.processes[name]) for name in needed]
        cluster.form()
        for number, (name, (scenario, names)) in enumerate(plan.items()):
            start, outcome = time.monotonic(), "ok"
            try:
                scenario(together([it for it in drivers if it.name in names], partial(new_store, cluster, number)))
                together(drivers, Driver.close_clients)
            except Exception:  # noqa: BLE001 (the next scenarios still tell something)
                traceback.print_exc()
                failed, outcome = failed + 1, "FAILED"
            print(f"sdk: {name} ... {outcome} ({time.monotonic() - start:.1f} s)", flush=True)
        if failed:
            summary = f"sdk: {failed} of {len(plan)} scenarios failed"
            print(started.log_tails(), cluster.log_tails(), summary, sep="\n", file=sys.stderr)
    return not failed


def new_store(cluster: Cluster, number: int, driver: Driver) -> Store:
    return Store(driver, cluster, f"{driver.name}-{number}")


if __name__ == "__main__":
    main()
