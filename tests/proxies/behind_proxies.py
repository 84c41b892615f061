"""Runs the scenarios of failures with every package, behind nginx and behind Envoy.

Usage: behind_proxies.py PATH-TO-QUORATE NAME=DRIVER-COMMAND... [PART-OF-A-SCENARIO'S-NAME...]
"""

import shlex
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack

import faults
import proxy_faults
from calls import Store
from drivers import Driver
from harness import Processes, end_on_signals, scratch_folder
from proxy import ProxiedCluster, Proxy

Scenario = Callable[[list[Store]], None]

# These start nodes of their own, so no call would pass the proxy.
WITHOUT_PROXY = [faults.mutual_tls_works_and_an_unenforced_write_raises]
SHARED = [*(it for it in faults.SCENARIOS if it not in WITHOUT_PROXY), *proxy_faults.SCENARIOS]
SCENARIOS = {"nginx": SHARED + proxy_faults.OVER_HTTP, "envoy": SHARED}


def run(binary: str, commands: dict[str, str], proxy_name: str, scenario: Scenario) -> None:
    """With new processes, since a proxy remembers which nodes have failed."""
    with (
        scratch_folder(binary) as folder,
        Proxy(folder, proxy_name) as proxy,
        ProxiedCluster(folder, binary, proxy) as cluster,
        Processes(folder, "driver") as drivers,
        ExitStack() as sidecars,
    ):
        for name, command in commands.items():
            drivers.spawn(name, shlex.split(command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=folder)
        cluster.form()
        proxy.start(cluster.direct, cluster.gateways)
        if proxy_name == "nginx" and "frozen" in scenario.__name__:
            # nginx cannot notice a frozen node. So each node gets its own, as the manual says.
            for number in cluster.numbers:
                sidecar = sidecars.enter_context(Proxy(folder, proxy_name))
                sidecar.start([cluster.direct[number]] * 3, cluster.gateways)
                cluster.clients[number] = sidecar.grpc
        scenario([Store(Driver(name, drivers.processes[name]), cluster, name) for name in commands])


def main() -> None:
    binary, *words = sys.argv[1:]
    commands = dict(word.split("=", 1) for word in words if "=" in word)
    wanted = [word for word in words if "=" not in word] or [""]
    every = {f"{proxy}/{it.__name__}": (proxy, it) for proxy, scenarios in SCENARIOS.items() for it in scenarios}
    names = [name for name in every if any(part in name for part in wanted)]
    assert names, f"no scenario has the name {wanted}"
    end_on_signals()
    failed = 0
    for name in names:
        start, outcome = time.monotonic(), "ok"
        try:
            run(binary, commands, *every[name])
        except Exception:  # noqa: BLE001 (the next scenarios still tell something)
            traceback.print_exc()
            failed, outcome = failed + 1, "FAILED"
        print(f"proxies: {name} ... {outcome} ({time.monotonic() - start:.1f} s)", flush=True)
    print(f"{len(names) - failed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
