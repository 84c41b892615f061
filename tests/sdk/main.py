"""Runs one set of scenarios with every package, against three nodes.

Usage: main.py PATH-TO-QUORATE NAME=DRIVER-COMMAND... [PART-OF-A-SCENARIO'S-NAME...]
"""

import shlex
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial

import calls
import failover
import faults
from calls import Store
from drivers import Driver
from faults import together
from harness import Cluster, Processes, end_on_signals, scratch_folder


def with_each(scenario: Callable[[Store], None], stores: list[Store]) -> None:
    def run(store: Store) -> None:
        try:
            scenario(store)
        except Exception as error:
            error.add_note(f"with the driver {store.driver.name}")
            raise

    together(stores, run)


def main() -> None:
    binary, *words = sys.argv[1:]
    commands = dict(word.split("=", 1) for word in words if "=" in word)
    wanted = [word for word in words if "=" not in word] or [""]
    each_alone = calls.SCENARIOS + failover.SCENARIOS
    scenarios: dict[str, Callable[[list[Store]], None]] = {it.__name__: partial(with_each, it) for it in each_alone}
    scenarios |= {it.__name__: it for it in faults.SCENARIOS}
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
                scenarios[name](together(drivers, partial(new_store, cluster, number)))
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
