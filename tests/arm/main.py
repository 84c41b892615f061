"""Nodes of two architectures must have equal hashes, data and answers, and read each other's snapshots and backups.

Usage: main.py X86-PROGRAM ARM-PROGRAM. Each architecture forms a cluster once, which a node of the other one joins.
Emulation on x86-64 cannot show a fault of Arm's weaker memory order.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from harness import Cluster, end_on_signals, scratch_folder, wait_for

TIMEOUT_SECONDS = 300
# An unoptimised node under emulation must cause neither refusals nor elections.
FLAGS = [
    "--request-timeout-ms=120000",
    "--evaluation-wait-ms=60000",
    "--election-timeout-min-ms=5000",
    "--election-timeout-max-ms=10000",
    "--slow-leader-handover=false",
]
SCHEMA = """use attributes
use expiration
caveat affordable(amount double, limit double) { amount * 1.1 <= limit }
caveat cleared(have int, need int) { have >= need }
caveat same_unit(mine string, its string) { mine == its }
definition user {
    attribute clearance: int
    attribute unit: string
}
definition record {
    relation reader: user | user with expiration
    relation buyer: user with affordable
    attribute level: int
    attribute unit: string
    permission read = reader & cleared(subject.clearance, level) & same_unit(subject.unit, unit)
    permission buy = buyer
}"""
# Signs, fractions and bytes above 127 are where architectures tend to differ.
USERS = ["user:ann#clearance@int:-3", 'user:ann#unit@string:"Ärzte"', "user:tom#clearance@int:-5", 'user:tom#unit@string:"Ärzte"']
RECORDS = 100


def relationships(record: str) -> list[str]:
    return [
        f"record:{record}#level@int:-4",
        f'record:{record}#unit@string:"Ärzte"',
        f"record:{record}#reader@user:ann[expiration:2100-01-01T00:00:00Z]",
        f"record:{record}#reader@user:tom",
        f'record:{record}#buyer@user:ann[affordable:{{"limit":0.25}}]',
    ]


# A permission, a user, the context of the check, and the right answer for every record.
CHECKS = [
    ("read", "ann", {}, "HAS_PERMISSION"),
    ("read", "tom", {}, "NO_PERMISSION"),
    ("buy", "ann", {"amount": 0.22}, "HAS_PERMISSION"),
    ("buy", "ann", {"amount": 0.23}, "NO_PERMISSION"),
    ("buy", "ann", {}, "CONDITIONAL_PERMISSION"),
]


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: {str(found)[:300]}, not {str(expected)[:300]}")


class MixedCluster(Cluster):
    """Each node runs its own program. Commands run the native one."""

    def __init__(self, folder: Path, name: str, native: str, programs: list[str]) -> None:
        super().__init__(folder, native, len(programs), FLAGS, name)
        self.programs = programs
        # Otherwise a node with little memory would execute its own binary again, which only qemu can run.
        self.environment["MIMALLOC_PURGE_DELAY"] = "0"

    def binary_of(self, number: int) -> str:
        return self.programs[number]

    def ask(self, number: int, *words: str) -> str:
        return self.command(number, *words, f"--timeout={TIMEOUT_SECONDS}s")

    def status(self, number: int) -> Any:
        return json.loads(self.ask(number, "cluster", "status", "--json"))

    def launch(self, number: int) -> None:
        self.start(number)
        self.await_output(number, "ready client=", TIMEOUT_SECONDS)

    def await_serving(self, number: int) -> None:
        wait_for(f"node {number} is ready", lambda: self.figures(number).get("quorate_ready") == 1, TIMEOUT_SECONDS, pause=0.5)

    def write(self, number: int, batch: str) -> None:
        records = [line for at in range(RECORDS) for line in relationships(f"{batch}-{at}")]
        self.ask(number, "relationship", "touch", *USERS, *records)

    def data_of(self, number: int) -> list[str]:
        return self.ask(number, "relationship", "read", "--all", "--consistency=full").splitlines()

    def verify(self, number: int, batches: list[str], expected_data: list[str]) -> None:
        expect(f"the data of node {number}", self.data_of(number), expected_data)
        for batch in batches:
            for permission, user, context, right in CHECKS:
                query = {
                    "resource": {"objectType": "record", "objectId": f"{batch}-0"},
                    "permission": permission,
                    "subject": {"object": {"objectType": "user", "objectId": user}},
                    "context": context,
                    "consistency": {"fullyConsistent": True},
                }
                _, answer = self.post(number, "/v1/permissions/check", query, TIMEOUT_SECONDS)
                expect(f"node {number} answers {query}", answer.get("permissionship", answer), f"PERMISSIONSHIP_{right}")

    def compare_hashes(self) -> None:
        def at_one_index() -> list[Any]:
            statuses = [self.status(number) for number in self.numbers]
            return statuses if len({it["applied_index"] for it in statuses}) == 1 else []

        hashes = [it["state_hash"] for it in wait_for("all nodes are at one index", at_one_index, TIMEOUT_SECONDS, pause=0.5)]
        expect("the hashes", [it for it in hashes if it], hashes[:1] * len(hashes))


def run_direction(folder: Path, native: str, source: str, target: str) -> None:
    """The program `target` gets a snapshot, log entries and a backup from the program `source`, and leads it for a while."""
    backup, batches = str(folder / "backup"), ["in-snapshot", "in-log", "under-other-leader"]
    with MixedCluster(folder, "mixed", native, [source, target]) as cluster:
        cluster.launch(0)
        cluster.ask(0, "cluster", "init")
        cluster.await_serving(0)
        (folder / "schema.zed").write_text(SCHEMA)
        cluster.ask(0, "schema", "write", str(folder / "schema.zed"))
        cluster.write(0, batches[0])
        cluster.ask(0, "cluster", "snapshot")

        cluster.launch(1)
        cluster.ask(1, "cluster", "join", f"--peer=127.0.0.1:{cluster.peers[0]}")
        cluster.await_output(1, "installed a snapshot", TIMEOUT_SECONDS)
        cluster.await_serving(1)
        cluster.write(1, batches[1])
        cluster.ask(0, "cluster", "transfer-leader", f"--to={cluster.status(1)['node_id']}")
        cluster.write(0, batches[2])

        data = cluster.data_of(0)
        expect("the number of relationships", len(data), len(USERS) + len(batches) * RECORDS * len(relationships("any")))
        for number in cluster.numbers:
            cluster.verify(number, batches, data)
        cluster.compare_hashes()
        cluster.ask(0, "backup", "create", f"--to={backup}")

    with MixedCluster(folder, "restored", native, [target]) as restored:
        restore = [target, "restore", "--open", f"--from={backup}", f"--data-dir={restored.data(0)}"]
        subprocess.run(restore, env=restored.environment, check=True)
        restored.launch(0)
        restored.await_serving(0)
        restored.verify(0, batches, data)


def main() -> None:
    x86, arm = sys.argv[1:]
    end_on_signals()
    for name, source, target in [("from x86-64 to Arm", x86, arm), ("from Arm to x86-64", arm, x86)]:
        with scratch_folder(x86) as folder:
            run_direction(folder, x86, source, target)
        print(f"{name}: a snapshot, writes under both leaders, and a backup ... ok")
    print("2 passed, 0 failed")


if __name__ == "__main__":
    main()
