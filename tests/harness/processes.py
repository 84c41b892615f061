"""Starts and stops the child processes of tests and benchmarks, keeps their logs, and waits for conditions."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self, TypeVar

TICKS = os.sysconf("SC_CLK_TCK")
# Settings of the caller's shell do not reach the servers, except the one that a machine with a nearly full disk needs.
SETTINGS, PASSED_ON = ("QUORATE_", "ETCD", "PG"), ("QUORATE_DISK_RESERVE_PERCENT",)

# A node's number, or a name.
Key = int | str
# Not a type parameter: the checks of deploy/ also run with the Python of Debian 12.
T = TypeVar("T")


def wait_for(what: str, holds: Callable[[], T | None], seconds: float = 60, pause: float = 0.02) -> T:  # noqa: UP047
    """The first true value of `holds`. Raises TimeoutError if there is none in time."""
    deadline = time.monotonic() + seconds
    while not (found := holds()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds:.0f} s: {what}")
        time.sleep(pause)
    return found


def end_on_signals() -> None:
    """Makes SIGTERM end this program through its `with` and `finally` blocks, which end the servers."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))


@contextmanager
def scratch_folder(binary: str) -> Iterator[Path]:
    """A temporary directory beside the binary: the system's may be in memory, where an fsync costs nothing."""
    with tempfile.TemporaryDirectory(dir=Path(binary).absolute().parent) as folder:
        yield Path(folder)


class Processes:
    """The processes of one system. A `with` block kills them at its end, and shows the ends of their logs if it fails."""

    def __init__(self, folder: Path, name: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.name = folder, name
        self.processes: dict[Key, subprocess.Popen[bytes]] = {}
        # Where the output of the newest process begins in its log.
        self.log_starts: dict[Key, int] = {}
        inherited = {name: value for name, value in os.environ.items() if name in PASSED_ON or not name.startswith(SETTINGS)}
        self.environment = {"MALLOC_ARENA_MAX": "2"} | inherited  # as in deploy/
        self.environment["QUORATE_MAX_SILENCE"] = "off"  # tests of a limit choose their own

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        self.end()
        if isinstance(error, Exception) or isinstance(error, SystemExit) and isinstance(error.code, str):
            print(self.log_tails(), file=sys.stderr)

    def log(self, key: Key) -> Path:
        return self.folder / f"{self.name}-{key}.log"

    def log_tails(self) -> str:
        tails = {self.log(key).name: self.log(key).read_text(errors="replace").splitlines()[-8:] for key in self.log_starts}
        return "\n".join(line for name, lines in tails.items() for line in [f"--- {name}", *lines])

    def spawn(self, key: Key, command: Sequence[str], **options: Any) -> None:
        """Starts a process that appends to its log. `options` are those of Popen."""
        with self.log(key).open("ab") as log:
            self.log_starts[key] = log.tell()
            defaults: dict[str, Any] = {"env": self.environment, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.processes[key] = subprocess.Popen(command, **defaults | options)

    def await_output(self, key: Key, text: str, seconds: float = 60) -> str:
        """Waits until the process has printed `text`, and returns all its output."""

        def output() -> str:
            status = self.processes[key].poll()
            printed = self.log(key).read_bytes()[self.log_starts[key] :].decode(errors="replace")
            if text not in printed and status is not None:
                raise RuntimeError(f"{self.name} {key} has ended with status {status}: {printed[-2000:]}")
            return printed if text in printed else ""

        return wait_for(f"{self.name} {key} prints {text!r}", output, seconds)

    def pids(self) -> list[int]:
        return [process.pid for process in self.processes.values()]

    def cpu_seconds(self) -> float:
        """The CPU time that the processes have used so far."""
        seconds = 0.0
        for pid in self.pids():
            # A process of a database may have ended meanwhile.
            with suppress(OSError):
                seconds += time.clock_gettime(~pid << 3 | 2)  # the clock that clock_getcpuclockid(3) names on Linux
        return seconds

    def stop(self, key: Key, how: signal.Signals = signal.SIGTERM) -> int:
        """Ends a process by a signal, and returns its status."""
        self.processes[key].send_signal(how)
        status = self.processes[key].wait(60)
        del self.processes[key]
        return status

    def kill(self, key: Key) -> None:
        self.stop(key, signal.SIGKILL)

    def end(self) -> None:
        for key in reversed(list(self.processes)):
            self.kill(key)


def calm(systems: Collection[Processes], patience_s: float = 3.0, pause_s: float = 0.25, most: float = 0.15) -> bool:
    """Waits until the servers together use less than `most` CPUs, as when their compactions have ended. Returns whether that
    happened within `patience_s`."""
    until = time.monotonic() + patience_s
    before = sum(system.cpu_seconds() for system in systems)
    while time.monotonic() < until:
        time.sleep(pause_s)
        now = sum(system.cpu_seconds() for system in systems)
        if (now - before) / pause_s < most:
            return True
        before = now
    return False
