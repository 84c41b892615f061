#!/usr/bin/env python3
"""Runs tests, and ends them when one passes its time limit, with that test's name. `TEST_TIME_LIMIT` changes it, in seconds.

time_limit.py BINARY ARGUMENT…              a binary of Rust tests; cargo starts it so, as the `runner`
time_limit.py --as NAME SCRIPT ARGUMENT…    a script that counts as one test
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
CLEANING_UP_S = 60
# Rust's test runner has no limit, and on stable Rust no output for programs. It does name a test that has become slow, if it has
# more than one thread.
SLOW = re.compile(rb"test (\S+) has been running for over (\d+) seconds")
ENDED = re.compile(rb"test (\S+) \.\.\. ")


def main() -> int:
    match sys.argv[1:]:
        case ["--as", name, *script]:
            status = run_script(name, script)
        case binary:
            status = run_rust_tests(binary)
    return status if status >= 0 else 128 - status


def run_script(name: str, command: list[str]) -> int:
    script = subprocess.Popen(command)
    # The script gets an interruption too, and must be waited for while it cleans up.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, lambda *_: script.terminate())
    with contextlib.suppress(subprocess.TimeoutExpired):
        return script.wait(LIMIT_S)
    print(f"test {name} timed out after {LIMIT_S:.0f} s", flush=True)
    kill_tree(script.pid, signal.SIGTERM)
    with contextlib.suppress(subprocess.TimeoutExpired):
        script.wait(CLEANING_UP_S)
    if script.poll() is None:
        kill_tree(script.pid)
    return script.wait() or 1


def run_rust_tests(command: list[str]) -> int:
    threads = str(max(2, len(os.sched_getaffinity(0))))
    tests = subprocess.Popen(command, stdout=subprocess.PIPE, env={"RUST_TEST_THREADS": threads, **os.environ})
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
            print("The other tests of this binary are not run. One that waited for its turn may be named too.", flush=True)
            kill_tree(tests.pid)
            break
    return tests.wait()


def kill_tree(pid: int, own_signal: int = signal.SIGKILL) -> None:
    """Kills all that a process started, such as the nodes of a test, and sends it a signal."""
    try:
        os.kill(pid, signal.SIGSTOP)
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children") as children:
                for child in children.read().split():
                    kill_tree(int(child))
    except OSError:
        pass  # It has ended meanwhile.
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, own_signal)
        os.kill(pid, signal.SIGCONT)


if __name__ == "__main__":
    sys.exit(main())
