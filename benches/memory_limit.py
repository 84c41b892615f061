"""Limits the memory of benchmarked processes with a cgroup (v1 or v2) that has no swap. Needs root."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
EVICTION_PAUSE_S = 0.1


class MemoryLimit:
    """Counts the memory of its processes, and the files that the system caches for them."""

    def __init__(self, name: str, mib: int) -> None:
        groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        if "memory" in groups:
            parent, self.events = ROOT / "memory" / groups["memory"].lstrip("/"), "memory.oom_control"
            limit, swap = "memory.limit_in_bytes", "memory.swappiness"
        else:
            # In version 2, a group with processes cannot have children with limits.
            parent, self.events = ROOT / Path(groups[""].lstrip("/")).parent, "memory.events"
            limit, swap = "memory.max", "memory.swap.max"
        self.folder = parent / f"quorate-{os.getpid()}-{name}"
        try:
            self.folder.mkdir()
            (self.folder / limit).write_text(str(mib << 20))
            if (self.folder / swap).exists():
                (self.folder / swap).write_text("0")
        except OSError as error:
            raise SystemExit(f"cannot limit memory: {error}; run this as root, outside a container") from error

    def around(self, command: list[str]) -> list[str]:
        """The command that runs `command` in the group, under its own process id."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.folder / "cgroup.procs"), *command]

    def remove(self) -> int:
        """Returns how many of its processes were killed for memory. All must have ended."""
        events = dict(line.split() for line in (self.folder / self.events).read_text().splitlines())
        self.folder.rmdir()
        return int(events["oom_kill"])


def uncache(folder: Path) -> None:
    """Removes the files below `folder` from the system's cache."""
    for path in folder.rglob("*"):
        try:
            with path.open("rb") as file:
                os.fdatasync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        except (FileNotFoundError, IsADirectoryError):
            continue


@contextmanager
def cold_files(folder: Path) -> Iterator[None]:
    """Keeps removing the files below `folder` from the system's cache. Removed only once, they would warm up within seconds."""
    done = threading.Event()

    def evict() -> None:
        while not done.wait(EVICTION_PAUSE_S):
            uncache(folder)

    uncache(folder)
    thread = threading.Thread(target=evict)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
