#!/usr/bin/env python3
"""Runs a binary of Rust tests, and ends it when one test passes its time limit, with that test's name.

Cargo starts it as the `runner` of tests: time_limit.py BINARY ARGUMENT…. `TEST_TIME_LIMIT` changes the limit, in seconds.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import signal
import subprocess
import sys
import time

LIMIT_S = float(os.environ.get("TEST_TIME_LIMIT", "900"))
# Rust's test runner has no limit, and on stable Rust no output for programs. It does name a test that has become slow, if it has
# more than one thread.
SLOW = re.compile(rb"test (\S+) has been running for over (\d+) seconds")
ENDED = re.compile(rb"test (\S+) \.\.\. ")


def main() -> int:
    threads = str(max(2, len(os.sched_getaffinity(0))))
    tests = subprocess.Popen(sys.argv[1:], stdout=subprocess.PIPE, env={"RUST_TEST_THREADS": threads, **os.environ})
    assert tests.stdout is not None
    output = tests.stdout.fileno()
    deadlines: dict[bytes, float] = {}
    unfinished = b""
    while True:
        if select.select([output], [], [], 1)[0]:
            chunk = os.read(output, 1 << 16)
            if not chunk:
                break
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
            *lines, unfinished = (unfinished + chunk).split(b"\n")
            for line in lines:
                if slow := SLOW.search(line):
                    deadlines[slow[1]] = time.monotonic() + LIMIT_S - int(slow[2])
                elif ended := ENDED.search(line):
                    deadlines.pop(ended[1], None)
        elif tests.poll() is not None:
            break  # A process that it left behind keeps the pipe open.
        if late := [name for name, deadline in deadlines.items() if deadline <= time.monotonic()]:
            for name in late:
                print(f"test {name.decode()} timed out after {LIMIT_S:.0f} s", flush=True)
            kill_tree(tests.pid)
            break
    status = tests.wait()
    return status if status >= 0 else 128 - status


def kill_tree(pid: int) -> None:
    """Kills a process and all that it started, such as the nodes of a test."""
    try:
        os.kill(pid, signal.SIGSTOP)
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children") as children:
                for child in children.read().split():
                    kill_tree(int(child))
    except OSError:
        pass  # It has ended meanwhile.
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main())
