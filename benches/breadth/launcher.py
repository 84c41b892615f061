"""Runs a command, and writes its exit status, CPU seconds and peak MiB into a file. A process inherits the peak memory of the one
that starts it, so the benchmark, which holds all data, must not start a measured command itself.

Usage: launcher.py FILE COMMAND...
"""

import os
import sys

file, *command = sys.argv[1:]
_, status, usage = os.wait4(os.posix_spawnp(command[0], command, os.environ), 0)
with open(file, "w") as result:
    print(os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, file=result)
