"""Lists who can view a document in a large company: `view = viewer & org->member`, where both operands reach everybody through
teams of 20. One client asks for the whole list, and verifies it. `side_by_side.py` has this list as a row.

On its own, the program compares that list with the list of `viewer` alone, on one node.

Usage: benches/run company QUORATE [--people 50000] [--seconds 2] [--rounds 5]. Standard library only.
"""

import argparse
import os
import re
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import rounds
import tables
import upkeep
from grpc_client import field
from harness import KEY, Cluster, Processes, calm, end_on_signals, scratch_folder
from rounds import Level

PEOPLE, TEAM = 50_000, 20
LOOKUP = "/authzed.api.v1.PermissionsService/LookupSubjects"
# It stays in the schema, since the server may have the relationships of `quorate bench`.
BENCH_SCHEMA = Path(__file__).resolve().parent.parent / "src/cli/bench/schema.zed"
SCHEMA = """
definition team {
    relation member: user | team#member
}

definition company {
    relation member: team#member
}

definition handbook {
    relation org: company
    relation viewer: team#member
    permission view = viewer & org->member
}
"""


def title(people: int) -> str:
    return f"who can view: {people:,} people in {people // TEAM:,} teams, 1 client"


def person(number: int) -> str:
    return f"person{number:07}"


def relationships(people: int) -> Iterator[str]:
    yield from ("handbook:a#org@company:a", "handbook:a#viewer@team:all#member", "company:a#member@team:all#member")
    yield from (f"team:all#member@team:t{first // TEAM}#member" for first in range(0, people, TEAM))
    yield from (f"team:t{number // TEAM}#member@user:{person(number)}" for number in range(people))


def load(binary: str, system: Processes, port: int, people: int) -> None:
    """Afterwards, `quorate bench` loads nothing more into this server: it has another schema."""
    files = {
        ("schema", "write", "company.zed"): BENCH_SCHEMA.read_text() + SCHEMA,
        ("relationship", "import", "company.txt"): "\n".join(relationships(people)),
    }
    for (*words, name), text in files.items():
        (system.folder / name).write_text(text)
        command = [binary, *words, str(system.folder / name), f"--endpoint=127.0.0.1:{port}", f"--key={KEY}", "--timeout=120s"]
        ran = subprocess.run(command, env=system.environment, capture_output=True, text=True, check=False)
        if ran.returncode:
            raise SystemExit(f"{system.name}: {' '.join(words)}: {ran.stderr[-1000:]}")


def measure(system: Processes, port: int, people: int, permission: str, seconds: float) -> Level:
    """Whole lists, one after the other, until `seconds` have passed."""
    request = field(1, field(1, 1)) + field(2, field(1, "handbook") + field(2, "a")) + field(3, permission) + field(4, "user")
    everybody = {b"%07d" % number for number in range(people)}
    calm([system])
    taken_us: list[float] = []
    cpu_before, began = system.cpu_seconds(), time.monotonic()
    while not taken_us or time.monotonic() - began < seconds:
        try:
            with upkeep.Listener(port) as listener:
                _, whole_ms, answers = listener.call(LOOKUP, request)
        except OSError as error:
            return {"failed": str(error)}
        if (count := upkeep.messages_in(answers)) != people or set(re.findall(rb"person(\d{7})", answers)) != everybody:
            return {"failed": f"{count} results for {people} people"}
        taken_us.append(whole_ms * 1e3)
    rate = len(taken_us) / (time.monotonic() - began)
    return {
        rounds.CPU: (system.cpu_seconds() - cpu_before) * 1e6 / len(taken_us),
        "operations": len(taken_us),
        "operations_per_second": rate,
        "items_per_second": rate * people,
        "latency_us": {"p50": tables.quantile(taken_us, 0.5), "p99": tables.quantile(taken_us, 0.99)},
        "errors": {},
        # No operation was under way at either end of the time, so the cost of a few is exact.
        "is_whole": True,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--people", type=int, default=PEOPLE)
    parser.add_argument("--seconds", type=float, default=2, help="for each round and list")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    end_on_signals()
    binary, people = os.path.abspath(arguments.quorate), arguments.people
    with scratch_folder(binary) as folder, Cluster(folder, binary, 1) as node:
        node.form()
        load(binary, node, node.clients[0], people)
        view, viewer = (partial(measure, node, node.clients[0], people, name, arguments.seconds) for name in ("view", "viewer"))
        levels = rounds.alternate(view, viewer, arguments.rounds)
    print(f"{rounds.describe(arguments.rounds)}\n\n{tables.levels('view', 'viewer', [(title(people), '', *levels)])}")
    if failures := [level["failed"] for level in levels if "failed" in level]:
        raise SystemExit("not measured: " + "; ".join(failures))


if __name__ == "__main__":
    main()
