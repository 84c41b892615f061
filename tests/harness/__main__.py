"""For scripts: runs `quorate dev`, prints its base port once it is ready, and stops it at SIGTERM or at the end of the input.

Usage: python3 -m harness QUORATE FOLDER [FLAG...]. The caller may use the other ports of the block.
"""

import sys
from pathlib import Path

from . import Processes, claim_block, end_on_signals

binary, folder, *flags = sys.argv[1:]
end_on_signals()
base = claim_block()
with Processes(Path(folder), "quorate") as processes:
    # In a session of its own, so that an interruption reaches only the caller.
    processes.spawn("dev", [binary, "dev", "--dir", f"{folder}/dev", "--base-port", str(base), *flags], start_new_session=True)
    try:
        processes.await_output("dev", "cluster ready")
        print(base, flush=True)
        sys.stdin.read()
    finally:
        processes.stop("dev")
