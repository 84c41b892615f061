"""Measures the latency of writes and linearizable reads across regions, under steady load, for Quorate and etcd. A part
of main.py. Local reads are linearizable reads that a node answers under a lease, without asking the leader.

First the voters are apart: the leader, and others 60 and 150 ms away. Then they are together, and a learner is 150 ms away:
without local reads, and with them. Both systems have their default settings, and are measured in turn by `quorate bench`.
"""

import json
import os
import platform
import shutil
import subprocess
import textwrap
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The round trips from the first host. The second comes near when the voters are together.
AWAY = ["0", "60", "150", "0"]
LEADER, MIDDLE, FAR, NEAR = 1, 2, 3, 4
WRITES, READS = 50, 100
SECONDS, WARM_UP_S = 15, 3
# With so many relationships, `quorate bench` spreads its checks over 100,000 documents.
FEW_TUPLES, MANY_TUPLES = 10_000, 1_330_000
PATIENCE_S = 600
# Below this part of a processor, the nodes are done with what was loaded.
CALM = 0.25
WIDTH = 128

Say = Callable[[str], None]
# Milliseconds, by "p50" and "p99".
Latency = dict[str, float]


@dataclass
class Row:
    """A row of the table: what was measured, where it could be, and what it is held against."""

    title: str
    own: Latency | None
    etcd: Latency | None
    physics_ms: int
    limits: Latency

    def missed(self) -> list[str]:
        if self.own is None:
            return [f"{self.title}: this program has no local reads"]
        over = [(part, self.own[part], limit) for part, limit in self.limits.items() if self.own[part] > limit]
        return [f"{self.title}: {part} is {ms:.1f} ms, and the limit {limit:.0f} ms" for part, ms, limit in over]

    def line(self) -> str:
        def cell(latency: Latency | None) -> str:
            if latency is None:
                return "–"
            return " / ".join(f"{ms:.1f}" if ms < 10 else f"{ms:.0f}" for ms in latency.values())
        limits = " / ".join(f"{limit:.0f}" for limit in self.limits.values())
        return f"| {self.title} | {cell(self.own)} | {cell(self.etcd)} | {self.physics_ms} | {limits} |"


class System:
    """The nodes of one system, one on each of some hosts."""

    name: str
    port: int
    flags: tuple[str, ...] = ()

    def __init__(self, lab: Any, tuples: int) -> None:
        self.lab, self.tuples = lab, tuples

    def bench(self, host: int, *words: object) -> subprocess.Popen[str]:
        endpoint = f"http://10.77.0.{host}:{self.port}"
        command = ["bench", "--json", "--endpoint", endpoint, "--tuples", self.tuples, "--consistency", "full", *self.flags]
        pipe = subprocess.PIPE
        started: subprocess.Popen[str] = self.lab.run_in(host, *command, *words, stdout=pipe, stderr=pipe, text=True)
        return started

    def latency(self, bench: subprocess.Popen[str]) -> Latency:
        """What a generator reports. All its operations must have succeeded."""
        out, err = bench.communicate(timeout=PATIENCE_S)
        assert bench.returncode == 0, f"{self.name}: {err[-1000:]}"
        level = json.loads(out)["levels"][-1]
        assert not level["errors"] and not level["never_begun"], f"{self.name}: {level}"
        return {part: level["latency_us"][part] / 1e3 for part in ("p50", "p99")}

    def load(self) -> None:
        self.latency(self.bench(LEADER, "--workload", "flat", "--clients", 1, "--seconds", 1, "--timeout", "60s"))

    def under_load(self, reader: int, *of_writes: str) -> tuple[Latency, Latency]:
        """The latencies of writes at the leader, and of reads at the host `reader` meanwhile."""
        assert self.leads(), f"{self.name}: the first host does not lead"
        steady = ["--no-load", "--warm-up", f"{WARM_UP_S}s"]
        # The reader takes longer to begin.
        writes = self.bench(LEADER, *steady, "--workload", "write", "--rate", WRITES, "--seconds", SECONDS + 2, *of_writes)
        reads = self.bench(reader, *steady, "--workload", "flat", "--rate", READS, "--seconds", SECONDS)
        found = self.latency(writes), self.latency(reads)
        assert self.leads(), f"{self.name}: the leader has changed"
        return found

    def leads(self) -> bool:
        """Whether the first host leads."""
        raise NotImplementedError


class Quorate(System):
    name, port = "Quorate", 50051

    def __init__(self, lab: Any, tuples: int, voters: list[int], learners: list[int]) -> None:
        super().__init__(lab, tuples)
        self.nodes = {host: lab.node(host) for host in voters + learners}
        self.nodes[LEADER].quorate("cluster", "init")
        for host in voters[1:] + learners:
            role = ["--learner"] if host in learners else []
            self.nodes[host].quorate("cluster", "join", "--peer", f"{self.nodes[LEADER].ip}:50151", *role)
        self.load()
        lab.until("the nodes are calm", lambda: self.busy() < CALM)

    def leads(self) -> bool:
        return bool(self.nodes[LEADER].status()["state"] == "leader")

    def busy(self) -> float:
        """The part of a processor that the nodes use in the next second."""
        def ticks() -> int:
            # The name of the program, in parentheses, may hold anything.
            stats = [Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2] for node in self.nodes.values()]
            return sum(int(field) for stat in stats for field in stat.split()[11:13])
        before = ticks()
        time.sleep(1)
        return (ticks() - before) / os.sysconf("SC_CLK_TCK")

    def with_local_reads(self) -> tuple[Latency, Latency] | tuple[None, None]:
        """Like `under_load`, with reads of the documents that are written; nothing if the program has no local reads."""
        far = self.nodes[FAR]
        if "local_reads" not in far.status():
            return None, None
        self.nodes[LEADER].quorate("cluster", "local-reads", far.region)
        self.lab.until("the learner has a read lease", lambda: (far.status()["local_reads"] or {}).get("lease_ms"))
        return self.under_load(FAR, "--checked-documents")

    def end(self) -> None:
        for node in self.nodes.values():
            node.kill()
            shutil.rmtree(node.folder)


class Etcd(System):
    name, port, flags = "etcd", 2379, ("--etcd",)

    def __init__(self, lab: Any, voters: list[int]) -> None:
        super().__init__(lab, FEW_TUPLES)
        self.voters, self.folder = voters, lab.home / "etcd"
        self.processes = [self.start(host) for host in voters]
        lab.until("etcd's first host leads", self.hand_over)
        self.load()

    def start(self, host: int) -> Any:
        members = ",".join(f"n{each}=http://10.77.0.{each}:2380" for each in self.voters)
        client, peer = f"http://10.77.0.{host}:{self.port}", f"http://10.77.0.{host}:2380"
        with open(self.lab.home / f"etcd-{host}.log", "a") as log:
            return self.lab.run_in(
                host, "--name", f"n{host}", "--data-dir", self.folder / str(host), "--initial-cluster", members,
                "--listen-client-urls", client, "--advertise-client-urls", client,
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--log-level", "error",
                program=os.environ["ETCD"], stdout=log, stderr=log,
            )

    def ask(self, host: int, path: str, body: dict[str, str]) -> dict[str, Any]:
        """The answer of a node's gateway; empty if there is none."""
        url = f"http://10.77.0.{host}:{self.port}/v3/maintenance/{path}"
        words = ["--silent", "--fail", "--noproxy", "*", "--max-time", 5, "--data", json.dumps(body), url]
        out, _ = self.lab.run_in(host, *words, program="curl", stdout=subprocess.PIPE, text=True).communicate()
        return dict(json.loads(out or "{}"))

    def leads(self, host: int = LEADER) -> bool:
        status = self.ask(host, "status", {})
        return bool(status) and status.get("leader") == status["header"]["member_id"]

    def hand_over(self) -> bool:
        """Asks whoever leads to hand over to the first host. Whether that leads now."""
        first = self.ask(LEADER, "status", {})
        for host in self.voters[1:]:
            if first and self.leads(host):
                self.ask(host, "transfer-leadership", {"targetID": first["header"]["member_id"]})
        return self.leads()

    def end(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(self.folder)


def voters_apart(lab: Any, say: Say) -> list[Row]:
    say("voters 60 and 150 ms from the leader")
    voters = [LEADER, MIDDLE, FAR]
    systems = Quorate(lab, FEW_TUPLES, voters, []), Etcd(lab, voters)
    (write, read), (etcd_write, etcd_read) = (system.under_load(LEADER) for system in systems)
    (_, far), (_, etcd_far) = (system.under_load(FAR) for system in systems)
    for system in systems:
        system.end()
    return [
        Row("voters 60 and 150 ms from the leader: a write", write, etcd_write, 60, {"p50": 66}),
        Row("a linearizable read at the leader", read, etcd_read, 60, {"p50": 69}),
        Row("the same at the farthest voter", far, etcd_far, 150, {"p50": 170}),
    ]


def voters_together(lab: Any, say: Say) -> list[Row]:
    say("voters together, and a learner 150 ms away")
    voters = [LEADER, MIDDLE, NEAR]
    # The learner gets its data from nearby: the cables are too slow for that much.
    for host in (MIDDLE, FAR):
        lab.move(host, "0")
    quorate = Quorate(lab, MANY_TUPLES, voters, [FAR])
    lab.move(FAR, AWAY[FAR - 1])
    # A learner of etcd refuses linearizable reads. As a fourth voter, it is in no quorum either.
    etcd = Etcd(lab, [*voters, FAR])
    (_, etcd_far), (_, far) = etcd.under_load(FAR), quorate.under_load(FAR)
    etcd.end()
    write, local = quorate.with_local_reads()
    quorate.end()
    spread = "checks and writes spread over 100,000 documents"
    return [
        Row("voters together: the same at a learner 150 ms away", far, etcd_far, 150, {"p50": 165}),
        Row(f"the same with local reads, {spread}", local, None, 0, {"p50": 2, "p99": 10}),
        Row("a write with local reads", write, None, 150, {"p50": 165}),
    ]


def measure(lab: Any, say: Say) -> tuple[str, list[str]]:
    """The table, and the limits that were missed."""
    version = subprocess.run([os.environ["ETCD"], "--version"], check=True, capture_output=True, text=True).stdout.split()[2]
    rows = voters_apart(lab, say) + voters_together(lab, say)
    setting = (
        f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, under {WRITES} writes and {READS} "
        f"linearizable reads a second, {SECONDS} s for each row. A cell has p50 / p99 in milliseconds."
    )
    heads = [f"| | Quorate | etcd {version} | the round trip | limit |", "|---|---|---|---|---|"]
    table = "\n".join([textwrap.fill(setting, WIDTH), "", *heads, *(row.line() for row in rows)])
    return table, [missed for row in rows for missed in row.missed()]
