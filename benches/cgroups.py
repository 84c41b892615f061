"""Control groups (v1 or v2) for benchmarked processes, and one that limits their CPU time. Needs root."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness import Cluster

ROOT = Path("/sys/fs/cgroup")
# Short, so that a limited process is slow, and not frozen for long.
CPU_PERIOD_US = 10_000


class Cgroup:
    def __init__(self, controller: str, name: str) -> None:
        lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
        groups = {each: Path(path.lstrip("/")) for _, controllers, path in lines for each in controllers.split(",")}
        self.controller, self.is_v1 = controller, controller in groups
        # In version 2, a group with processes cannot have children with limits.
        parent = ROOT / controller / groups[controller] if self.is_v1 else ROOT / groups[""].parent
        self.folder = parent / f"quorate-{os.getpid()}-{name}"

    def write(self, setting: str, value: object) -> None:
        """The first setting creates the group."""
        try:
            self.folder.mkdir(exist_ok=True)
            (self.folder / setting).write_text(str(value))
        except OSError as error:
            raise SystemExit(f"cannot limit {self.controller}: {error}; run this as root, outside a container") from error

    def around(self, command: list[str]) -> list[str]:
        """The command that runs `command` in the group, under its own process id."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.folder / "cgroup.procs"), *command]


class CpuLimit(Cgroup):
    """One CPU at first."""

    def __init__(self, name: str) -> None:
        super().__init__("cpu", name)
        self.allow(1)

    def allow(self, cpus: float) -> None:
        quota = round(cpus * CPU_PERIOD_US)
        if self.is_v1:
            self.write("cpu.cfs_period_us", CPU_PERIOD_US)
            self.write("cpu.cfs_quota_us", quota)
        else:
            self.write("cpu.max", f"{quota} {CPU_PERIOD_US}")


class LimitedCluster(Cluster):
    """The first node runs under `limit`. It starts with one CPU, by which a node sizes its thread pools."""

    def __init__(self, folder: Path, binary: str, size: int = 3, name: str = "quorate") -> None:
        super().__init__(folder, os.path.abspath(binary), size, name=name)
        self.limit = CpuLimit(name)

    def spawn(self, key: int | str, command: Sequence[str], **options: Any) -> None:
        super().spawn(key, self.limit.around(list(command)) if key == 0 else command, **options)

    def end(self) -> None:
        super().end()
        self.limit.folder.rmdir()
