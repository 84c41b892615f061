"""What a row of the benchmark records, and how the usage of a running process is measured."""

import re
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness import Processes

# How much more work the larger size asks for.
CONSTANT, LINEAR = 1, 10
# A row is marked if it costs more than this many times what it should.
TOLERATED = 2


@dataclass(frozen=True)
class Usage:
    """CPU time, and the peak of resident memory."""

    seconds: float = 0
    mib: float = 0


@dataclass(frozen=True)
class Cost:
    """One row at one size. The client is a command, a program, an edge, a connector or an output."""

    title: str
    growth: int
    server: Usage = Usage()
    client: Usage = Usage()

    @property
    def seconds(self) -> float:
        return self.server.seconds + self.client.seconds


@dataclass(frozen=True)
class Finding:
    """A row, as the summary ranks it: it costs `factor` times what it should."""

    title: str
    factor: float
    is_of_front: bool


@dataclass(frozen=True)
class FrontCost:
    """The server's CPU time for one call in each round, and its ratio to gRPC's in the same round."""

    operation: str
    front: str
    seconds: list[float]
    ratios: list[float]

    def finding(self) -> Finding:
        return Finding(f"{self.operation}: {self.front}", statistics.median(self.ratios), is_of_front=True)


def peak_mib(system: Processes) -> float:
    """Of the largest process."""
    statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in system.pids())
    return max(map(int, re.findall(r"VmHWM:\s+(\d+)", statuses)), default=0) / 1024


def meter(system: Processes) -> Callable[[], Usage]:
    """Returns a function that tells what the processes have used since this call."""
    for pid in system.pids():
        Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
    before = system.cpu_seconds()
    return lambda: Usage(system.cpu_seconds() - before, peak_mib(system))
