"""Runs one row with one binary: the bystanders connect, are observed beside the disturber, and must work again afterwards."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial

import bystanders
import grpc
from bystanders import Bystander
from deployment import OTHER, OWN, Deployment
from disturbance import Disturbance
from harness import calm, scratch_folder
from rows import Row
from tally import LATE, Demands, Tally, Violation, describe

# The pause between two calls of a bystander.
PAUSE = 1
# The time for all bystanders to work, before and after the disturbance.
SETTLING_SECONDS = 120
DISTURBER = "disturber"
# The servers are idle when they use less than this part of one CPU, together. A task that spins takes a whole CPU.
IDLE_CPUS = 0.4


@dataclass
class Result:
    # By the name of the client, and its store or DISTURBER.
    tallies: dict[tuple[str, str], Tally] = field(default_factory=dict)
    peak_mib: int = 0
    is_idle_afterwards: bool = False
    notes: list[str] = field(default_factory=list)


@contextmanager
def repeating(actions: list[Callable[[], None]], pause: float) -> Iterator[None]:
    """Repeats each action in a thread. The end of the block waits for those under way."""
    is_over = threading.Event()

    def repeat(action: Callable[[], None], offset: float) -> None:
        is_over.wait(offset)
        while not is_over.is_set():
            action()
            is_over.wait(pause)

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, action, pause * number / len(actions)) for number, action in enumerate(actions)]
        try:
            yield
        finally:
            is_over.set()
    for thread in threads:
        thread.result()


def settle(everybody: list[Bystander]) -> dict[Bystander, str]:
    """Repeats the call of each bystander until it succeeds. Returns the last errors of those that never do."""
    errors, deadline = {}, time.monotonic() + SETTLING_SECONDS
    for bystander in everybody:
        while True:
            try:
                bystander.call()
                break
            except (grpc.RpcError, Violation) as error:
                if time.monotonic() > deadline:
                    errors[bystander] = str(error) if isinstance(error, Violation) else describe(error)
                    break
                time.sleep(0.2)
    return errors


def run(row: Row, binary: str, demands: Demands) -> Result:
    result, flags = Result(), [*row.flags, *demands.node_flags]
    is_concurrent = demands.is_concurrent or row.needs_busy_bystanders
    with scratch_folder(binary) as folder, Deployment(folder, binary, row.nodes, flags, row.has_mtls) as deployment:
        deployment.set_up(row.documents)
        everybody = [each for store in (OWN, OTHER) for each in bystanders.connect(deployment, store, demands.patience)]
        if errors := settle(everybody):
            raise RuntimeError(f"without a disturber: {[(each.store, each.name, error) for each, error in errors.items()]}")
        tallies = {each: Tally(row.excuses(each)) for each in everybody}
        calls: list[Callable[[], None]] = [partial(tally.attempt, each.call, demands) for each, tally in tallies.items()]

        def measure() -> None:
            result.peak_mib = max(result.peak_mib, deployment.used_mib())

        with repeating([measure], 0.05), closing(Disturbance(deployment, demands)) as disturbance:
            with repeating(calls, PAUSE) if is_concurrent else nullcontext():
                row.disturb(disturbance)
                time.sleep(demands.window)
            if not is_concurrent:
                for each, tally in tallies.items():
                    # A call that may wait until its deadline would only hold up the others.
                    if not tally.excused_codes & LATE:
                        tally.attempt(each.call, demands)
        for bystander, error in settle(everybody).items():
            tallies[bystander].failures[f"after the disturbance: {error}"] += 1
        result.is_idle_afterwards = calm([deployment], SETTLING_SECONDS, pause_s=0.5, most=IDLE_CPUS)
        result.tallies = {(each.name, each.store): tally for each, tally in tallies.items()}
        result.tallies |= {(name, DISTURBER): tally for name, tally in disturbance.tallies.items()}
        result.notes = disturbance.notes
        if evicted := deployment.figures(0).get("quorate_answers_evicted_total"):
            result.notes.append(f"the node evicted {evicted:.0f} unread answers")
    return result
