"""The depth test: on any binary, the deepest input of each kind gets its answer, and a deeper one is refused.

The limits of depth assume a size of stack frames, which the compiler and its options decide. A stack that overflows ends its
process. The table at the end shows how much of each stack was used, to compare two binaries.
"""

import argparse
import sys
import time
import traceback

import permission_tables
import queries
import schemas
from harness import end_on_signals, scratch_folder
from servers import Servers


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("word", nargs="?", default="", help="run only the cases with this word in their name")
    options = parser.parse_args()
    all_cases = queries.CASES | schemas.CASES | permission_tables.CASES | queries.LAST_CASES
    cases = {name: case for name, case in all_cases.items() if options.word in name}
    if not cases:
        parser.error(f"no case has {options.word!r} in its name")
    end_on_signals()
    failed = 0
    with scratch_folder(options.binary) as folder, Servers(folder, options.binary) as servers:
        servers.start_all()
        for name, case in cases.items():
            began, result, servers.case = time.monotonic(), "ok", name
            try:
                case(servers)
            except (AssertionError, LookupError, ValueError, OSError):
                failed, result = failed + 1, "FAILED"
                traceback.print_exc(file=sys.stdout)
            if ended := servers.ended():
                print(servers.stacks.table())
                sys.exit(f"{name}: FAILED, {', '.join(ended)}")
            servers.sample_stacks()
            print(f"{name}: {result} ({time.monotonic() - began:.1f} s)")
        print(servers.stacks.table())
    print(f"{len(cases) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
