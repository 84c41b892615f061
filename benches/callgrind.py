"""Runs a cluster under Valgrind's callgrind, and counts what its nodes execute in user space while some work is done."""

import fnmatch
import re
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from harness import Cluster
from harness.processes import Key

# Not counted: work on timers that comes in bursts or grows with time, and so cannot be subtracted. None may call another.
TASKS = ("Probes>::run", "run_takeovers", "PlacementTask>::run", "run_comparisons", "node::serve::live")
BACKGROUND = ["*gc::Collector>::step", "*Scrubber>::verify", "*DBImpl::DumpStats()"]
BACKGROUND += ["*" + task + "::{closure#0}" for task in (*TASKS, "PeerServiceServer<*StatusSvc<*>::call")]
# Nodes are slow under Valgrind, and stand still during a dump. Rare heartbeats also leave less idle work to subtract.
SLOW_NODE = [
    "--heartbeat-ms=1000",
    "--election-timeout-min-ms=20000",
    "--election-timeout-max-ms=25000",
    "--freshness-poll-ms=2000",
    "--max-staleness-ms=60000",
    "--slow-leader-handover=false",
    "--request-timeout-ms=60000",
]
# Valgrind would count the instruction `rep movsb` once for each byte.
WITHOUT_REP = "glibc.cpu.x86_rep_movsb_threshold=1000000000:glibc.cpu.x86_rep_stosb_threshold=1000000000"
ALLOCATORS = {"malloc", "calloc", "realloc", "posix_memalign", "mi_wmalloc_small", "mi_wzalloc_small"} | {
    f"mi_{name}{suffix}" for name in ("malloc", "zalloc", "realloc", "rezalloc") for suffix in ("", "_aligned")
}
# Reading the clock is a system call only under Valgrind.
CLOCKS = {"clock_gettime", "__gettimeofday_syscall", "time_syscall"}
# Runs only while a node finds its timers late, and therefore queues calls. On a busy machine, a node under Valgrind does.
OVERLOAD_QUEUE = "<quorate_api::http2::backlog::Backlog<quorate_api::middleware_stack::ClientCalls>>::run::{closure#0}"
# About what one run of that queue adds.
QUEUE_INSTRUCTIONS = 25_000


class Counts(NamedTuple):
    instructions: float
    system_calls: float
    allocations: float


class Window(NamedTuple):
    seconds: float
    counts: Counts
    # How often the queue for overload ran.
    queued: int

    def disturbance(self) -> float:
        """The estimated part of the instructions that is due to a busy machine."""
        return self.queued * QUEUE_INSTRUCTIONS / self.counts.instructions


def missing_symbols(binary: str) -> list[str]:
    """The functions that this module finds by name, and that the binary lacks: after a rename, or if the compiler has inlined them."""
    listed = subprocess.run(["nm", "--demangle", binary], capture_output=True, text=True, check=False).stdout
    names = {line.split(" ", 2)[-1].partition(" (.llvm.")[0].partition(".llvm.")[0] for line in listed.splitlines()}
    return [pattern for pattern in (*BACKGROUND, OVERLOAD_QUEUE) if not fnmatch.filter(names, pattern)]


def read_dump(path: Path) -> tuple[Counts, int]:
    """The counts, and how often the queue for overload ran."""
    names: dict[str, str] = {}
    calls: Counter[str] = Counter()
    caller, called, instructions, system_calls = "", "", 0, 0

    def name_in(line: str) -> str:
        # Only the first mention of a function has its name: `fn=(12) malloc`, and later `cfn=(12)`.
        number, _, name = line.rstrip().partition("=")[2].partition(" ")
        return names.setdefault(number, re.split("['@]", name)[0])

    with path.open() as lines:
        for line in lines:
            if line.startswith("summary:"):
                instructions, system_calls = map(int, [*line.split(), "0"][1:3])
            elif line.startswith("fn="):
                caller = name_in(line)
            elif line.startswith("cfn="):
                called = name_in(line)
            elif line.startswith("calls=") and caller not in ALLOCATORS:
                calls[called] += int(line.removeprefix("calls=").split()[0])
    counts = Counts(instructions, system_calls - sum(calls[name] for name in CLOCKS), sum(calls[name] for name in ALLOCATORS))
    return counts, calls[OVERLOAD_QUEUE]


class CountedCluster(Cluster):
    """Counts nothing until `instrument` is called, so that starting and loading are quick."""

    def __init__(self, folder: Path, binary: str, size: int) -> None:
        super().__init__(folder, binary, size, SLOW_NODE)
        self.environment["GLIBC_TUNABLES"] = WITHOUT_REP
        self.pipes = f"--vgdb-prefix={folder}/vgdb"

    def spawn(self, key: Key, command: Sequence[str], **options: Any) -> None:
        valgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--collect-systime=yes", "--fair-sched=yes", self.pipes]
        valgrind += ["--dump-line=no", "--read-inline-info=no", f"--callgrind-out-file={self.folder}/dump-{key}"]
        # In this order, since --toggle-collect turns --collect-atstart off.
        valgrind += [*(f"--toggle-collect={name}" for name in BACKGROUND), "--collect-atstart=yes"]
        super().spawn(key, [*valgrind, *command], **options)

    def command(self, number: int, *words: str) -> str:
        return super().command(number, *words, "--timeout=120s")

    def tell_valgrind(self, *words: str) -> None:
        for pid in self.pids():
            # Waits until a timer wakes the node. Otherwise vgdb interrupts it by ptrace, which can crash it on a busy machine.
            command = ["vgdb", self.pipes, f"--pid={pid}", "--max-invoke-ms=0", *words]
            subprocess.run(command, capture_output=True, check=True, timeout=120)

    def instrument(self) -> None:
        self.tell_valgrind("instrumentation", "on")

    def count(self, work: Callable[[], object], keep_as: Path | None = None) -> Window:
        """What all nodes together execute during `work`. Node N's dump is moved to `keep_as`.N."""
        self.tell_valgrind("zero")
        began = time.monotonic()
        work()
        seconds = time.monotonic() - began
        self.tell_valgrind("dump")
        of_nodes = []
        for number in self.numbers:
            [dump] = self.folder.glob(f"dump-{number}.*")
            of_nodes.append(read_dump(dump))
            if keep_as:
                Path(f"{keep_as}.{number}").write_bytes(dump.read_bytes())
            dump.unlink()
        counts, queued = zip(*of_nodes)
        return Window(seconds, Counts(*map(sum, zip(*counts))), sum(queued))
