"""Counts how the calls of one innocent client ended, and decides which of these ends are failures."""

import statistics
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import grpc

REFUSED = frozenset({"RESOURCE_EXHAUSTED"})
# How calls end without a quorum, and how a stalled machine ends them: an edge has three seconds for its lease, and for a node.
LATE = frozenset({"UNAVAILABLE", "DEADLINE_EXCEEDED"})


class Violation(Exception):
    """A wrong answer, a stall or a broken stream. No row excuses it."""


@dataclass(frozen=True)
class Demands:
    # The seconds for which a client may make no progress.
    patience: float
    # The seconds for which the complete disturbance lasts, at least.
    window: float
    # Whether all bystanders call all the time, which alone overloads a slow node. Otherwise they take turns after the window.
    is_concurrent: bool = True
    # Calls that end with these codes are repeated, for as long as the patience lasts.
    retried: frozenset[str] = frozenset()
    node_flags: tuple[str, ...] = ()


def describe(error: grpc.RpcError) -> str:
    return f"{error.code().name}: {error.details()}"


def median_and_max(latencies: list[float]) -> str:
    return f"{1000 * statistics.median(latencies):.0f}/{1000 * max(latencies):.0f} ms"


@dataclass
class Tally:
    # The codes that the row allows for this client.
    excused_codes: frozenset[str] = frozenset()
    # Whether the calls must succeed as often and as quickly as with an earlier release, although the row excuses some.
    must_match_release: bool = False
    # The seconds that each successful call took.
    latencies: list[float] = field(default_factory=list)
    excused: int = 0
    failures: Counter[str] = field(default_factory=Counter)

    def success_rate(self) -> float:
        return len(self.latencies) / max(1, len(self.latencies) + self.excused + self.failures.total())

    def attempt(self, call: Callable[[], object], demands: Demands) -> None:
        begun = time.monotonic()
        while True:
            try:
                call()
                self.latencies.append(time.monotonic() - begun)
            except Violation as violation:
                self.failures[str(violation)] += 1
            except grpc.RpcError as error:
                if error.code().name in self.excused_codes:
                    self.excused += 1
                elif error.code().name in demands.retried and time.monotonic() - begun < demands.patience:
                    time.sleep(0.2)
                    continue
                else:
                    self.failures[describe(error)] += 1
            return
