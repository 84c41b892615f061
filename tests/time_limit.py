#!/usr/bin/env python3
"""Runs tests, and ends them when one passes its time limit, with that test's name. `TEST_TIME_LIMIT` changes it, in seconds.

time_limit.py BINARY ARGUMENT…              a binary of Rust tests; cargo starts it so, as the `runner`
time_limit.py --as NAME SCRIPT ARGUMENT…    a script that counts as one test

With `TEST_FILTER`, the names that somebody asked for, a binary that has no such test fails.
"""

import contextlib
import ctypes
import os
import re
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator

CLEANING_UP_S = 60
PR_SET_CHILD_SUBREAPER = 36  # From <linux/prctl.h>.
# System calls, since a Python that was built for old kernels lacks `os.pidfd_open`. All architectures have these numbers.
PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434
LIBC = ctypes.CDLL(None)
# Rust's test runner has no limit, and on stable Rust no output for programs. It does name a test that has become slow, if it has
# more than one thread.
SLOW = re.compile(rb"test (\S+) has been running for over (\d+) seconds")
ENDED = re.compile(rb"test (\S+) \.\.\. ")


def main() -> int:
    limit = os.environ.get("TEST_TIME_LIMIT") or "900"
    if not limit.isdecimal():
        sys.exit(f"TEST_TIME_LIMIT is {limit!r}; give a number of seconds")
    # The tests get an interruption too, and must be waited for while they clean up.
    signal.signal(signal.SIGINT, lambda *_: None)
    match sys.argv[1:]:
        case ["--as", name, *script]:
            status = run_script(name, script, int(limit))
        case binary:
            status = run_rust_tests(binary, int(limit))
    return status if status >= 0 else 128 - status


def run_script(name: str, command: list[str], limit: int) -> int:
    script = subprocess.Popen(command)
    signal.signal(signal.SIGTERM, lambda *_: script.terminate())
    with contextlib.suppress(subprocess.TimeoutExpired):
        return script.wait(limit)
    print(f"test {name} timed out after {limit} s", flush=True)
    end_descendants()
    return 1


def run_rust_tests(command: list[str], limit: int) -> int:
    threads = str(max(2, len(os.sched_getaffinity(0))))
    tests = subprocess.Popen(command, stdout=subprocess.PIPE, env={"RUST_TEST_THREADS": threads, **os.environ})
    assert tests.stdout is not None
    output = tests.stdout.fileno()
    starts: dict[bytes, float] = {}
    unfinished = b""
    is_empty = False
    while True:
        if select.select([output], [], [], 1)[0]:
            chunk = os.read(output, 1 << 16)
            if not chunk:
                break
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
            *lines, unfinished = (unfinished + chunk).split(b"\n")
            is_empty |= b"running 0 tests" in lines
            for line in lines:
                if slow := SLOW.search(line):
                    starts[slow[1]] = time.monotonic() - int(slow[2])
                elif ended := ENDED.search(line):
                    starts.pop(ended[1], None)
        elif tests.poll() is not None:
            break  # A process that it left behind keeps the pipe open.
        if late := {name: took for name, start in starts.items() if (took := time.monotonic() - start) >= limit}:
            for name, took in late.items():
                print(f"test {name.decode()} timed out after {took:.0f} s", flush=True)
            print("The other tests of this binary are not run. One that waited for its turn may be named too.", flush=True)
            end_descendants()
            return 1
    if is_empty and (wanted := os.environ.get("TEST_FILTER")):
        print(f"no test here has {wanted!r} in its name", flush=True)
        return tests.wait() or 1
    return tests.wait()


def end_descendants() -> None:
    """Asks the tests' processes to end, waits while they clean up, and kills the rest. Misses a daemon that detached earlier."""
    # A process can start another at any moment, and then exit; a subreaper inherits such orphans. The runner becomes a subreaper
    # only here, since it reaps nothing while tests run, and a stopped daemon would stay a zombie.
    LIBC.prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    processes = list(open_descendants(os.getpid()))
    send(processes, signal.SIGTERM)
    send(processes, signal.SIGCONT)  # Tests pause nodes.
    deadline = time.monotonic() + CLEANING_UP_S
    for process in processes:
        select.select([process], [], [], max(0, deadline - time.monotonic()))
    while left := children(os.getpid()):
        for child in left:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)


def open_descendants(pid: int) -> Iterator[int]:
    """A descriptor for each process that `pid` started, directly or not."""
    for child in children(pid):
        if (process := LIBC.syscall(*map(ctypes.c_long, (PIDFD_OPEN, child, 0)))) >= 0:  # Else the child has ended meanwhile.
            yield process
        yield from open_descendants(child)


def children(pid: int) -> list[int]:
    found: list[int] = []
    with contextlib.suppress(OSError):  # The process has ended meanwhile.
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{thread}/children") as listed:
                found += map(int, listed.read().split())
    return found


def send(processes: list[int], number: int) -> None:
    for process in processes:
        LIBC.syscall(*map(ctypes.c_long, (PIDFD_SEND_SIGNAL, process, number, 0, 0)))


if __name__ == "__main__":
    sys.exit(main())
