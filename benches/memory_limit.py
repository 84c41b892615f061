"""Limits the memory of benchmarked processes with a cgroup (v1 or v2) that has no swap. Needs root."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cgroups import Cgroup

EVICTION_PAUSE_S = 0.1


class MemoryLimit(Cgroup):
    """Counts the memory of its processes, and the files that the system caches for them."""

    def __init__(self, name: str, mib: int) -> None:
        super().__init__("memory", name)
        if self.is_v1:
            limit, swap, self.events = "memory.limit_in_bytes", "memory.swappiness", "memory.oom_control"
        else:
            limit, swap, self.events = "memory.max", "memory.swap.max", "memory.events"
        self.write(limit, mib << 20)
        if (self.folder / swap).exists():
            self.write(swap, 0)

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
