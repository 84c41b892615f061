"""Rows for the client packages for Python and Node.js, against three nodes. Each row is a process that makes its calls and prints
the number of results. `tests/sdk/` compares their checks with those of bare stubs."""

import subprocess
from functools import cache
from pathlib import Path

from datasets import folder_and_group
from grpc_client import expect
from harness import KEY
from measurement import CONSTANT, LINEAR, Cost, meter
from node import Node
from run import Group, Run

HERE = Path(__file__).resolve().parent
INSTALL = """binary=$1 cache=$2 && . "$3/harness/prepare" && . "$tests/sdk/install"
install_python "$cache/python" "$tests/sdk/python/requirements.txt" && install_python_package "$python"
"$tests/sdk/node/install" "$cache/node" "$(npm_tarball)"
cp "$4" "$cache/node"
"""


@cache
def install(binary: str) -> dict[str, list[str]]:
    """Builds and installs the packages where their tests do. Returns the command of each language's program."""
    folder, program = Path(binary).parent / "sdk", HERE / "node_package.cjs"
    arguments = [binary, folder, HERE.parent.parent / "tests", program]
    subprocess.run(["bash", "-euc", f"exec >&2; {INSTALL}", "-", *map(str, arguments)], check=True)
    return {
        "Python": [str(folder / "python/bin/python"), "-I", str(HERE / "python_package.py")],
        "Node.js": ["node", str(folder / "node" / program.name)],
    }


def clients(run: Run) -> None:
    programs, nodes, size = install(run.binary), Node(run, size=3), run.size
    nodes.load(folder_and_group(size))
    # The title, the operation of the programs, its results, its growth, and the number of endpoints.
    rows = [
        ("start and one check", "check", 1, CONSTANT, 3),
        ("n/100 checks", "check", max(size // 100, 1), LINEAR, 3),
        ("bulk of n/20", "bulk", size // 20, LINEAR, 3),
        ("n/1000 writes of 100", "write", max(size // 1000, 1), LINEAR, 3),
        ("list, one endpoint", "resources", size, LINEAR, 1),
        ("list, three endpoints", "resources", size, LINEAR, 3),
        ("who can view, one endpoint", "subjects", size, LINEAR, 1),
        ("who can view, three endpoints", "subjects", size, LINEAR, 3),
        ("read, three endpoints", "read", size, LINEAR, 3),
    ]
    for language, program in programs.items():
        for name, operation, count, growth, endpoints in rows:
            if not run.wants(title := f"{language}: {name}"):
                continue
            addresses = ",".join(f"127.0.0.1:{port}" for port in nodes.clients[:endpoints])
            used = meter(nodes)
            client = run.execute([*program, addresses, KEY, operation, str(count)])
            run.record(Cost(title, growth, used(), client))
            expect(title, int(run.printed()), count)


GROUPS = [Group("packages", clients, 10_000)]
