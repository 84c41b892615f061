"""Measures how deep the threads of a process have gone: a page of a stack stays resident once its thread has touched it."""

import re
from pathlib import Path

# The threads that have a stack of so many MiB. Only binaries before 1.6.0 have stacks of 16 and 4 MiB.
KINDS = {24: "evaluation, shadow", 16: "queries of an edge", 8: "network, RocksDB", 4: "network", 2: "Raft and others"}
MAPPING = re.compile(r"^\w+-\w+ (\S+) \S+ \S+ \S+ *(.*)\nSize: +(\d+) kB\n(?:.*\n)*?Rss: +(\d+) kB", re.MULTILINE)
MAX_GUARD_KIB = 64


class Stacks:
    """For each process and kind of thread: the most KiB of one stack, and the case that used them first."""

    def __init__(self) -> None:
        self.deepest: dict[tuple[str, int], tuple[int, str]] = {}

    def sample(self, process: str, pid: int, case: str) -> None:
        """A thread that has ended is not seen: the C library frees the pages of its stack."""
        follows_guard = False
        for access, file, size, resident in MAPPING.findall(Path(f"/proc/{pid}/smaps").read_text()):
            mib = round(int(size) / 1024)
            is_stack = follows_guard and access == "rw-p" and not file and mib in KINDS
            if is_stack and int(resident) > self.deepest.get((process, mib), (0, ""))[0]:
                self.deepest[process, mib] = int(resident), case
            follows_guard = access == "---p" and not file and int(size) <= MAX_GUARD_KIB

    def table(self) -> str:
        lines = [f"{'stack':<30}{'size':>8}{'used':>11}{'share':>7}  deepest in"]
        for (process, mib), (kib, case) in sorted(self.deepest.items(), reverse=True):
            lines.append(f"{f'{process}: {KINDS[mib]}':<30}{mib:>4} MiB{kib:>7} KiB{kib / 1024 / mib:>7.1%}  {case}")
        return "\n".join(lines)
