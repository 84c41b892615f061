"""Measures the throughput of a PostgreSQL connector (the process that turns table rows into relationships): the initial
load of a large table, then a given rate of changed rows.

Starts a database, one node or three, and `quorate connect run`. The connector first reads all rows. Then transactions change
rows at a steady pace: most give another relationship, some are deleted, some come back. Throughout, a prober commits a grant or
a revocation ten times a second, and asks with full consistency until the answer has changed: *freshness* is the time from the
end of the commit to the end of the check that decides by it.

The report ends with a verdict: the connector kept up with the pace; the memory of no process grew with the changes; freshness
was within 50 ms (p99); and a comparison of every row found no difference. With --compare, it also waits for the first
comparison that the connector makes by itself: a million rows must take at most ten minutes, and 2 % of a core for connector and
node each. Where one of these does not hold, the program exits with 1. Everything shares this machine, the database and the
generator too.

Usage: benches/run connector QUORATE [--voters 1] [--rows 10000000] [--rate 20000] [--seconds 120] [--each 100] [--limit 3000]
[--compare] [--keep FOLDER] [--json FILE]. Needs PostgreSQL. Standard library only. Ten million rows take some 6 GB a node.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import platform
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from dataclasses import field as member
from pathlib import Path
from typing import Any

from expiring import say
from harness import KEY, TICKS, Cluster, Postgres, end_on_signals, scratch_folder, wait_for
from tables import keep_logs, quantile

SCHEMA = """definition user {}
definition team {
    relation member: user
    permission belongs = member
}"""
TABLE = "CREATE TABLE members (id bigint PRIMARY KEY, team bigint NOT NULL, person text NOT NULL)"
MAPPING = """source = "crm"
[tables.members]
relationships = ["team:{team}#member@user:{person}"]
"""
# What a connector needs; and room for its log, as for any database that is written to a lot.
SETTINGS = ("wal_level=logical", "max_slot_wal_keep_size=20GB", "max_wal_size=8GB", "checkpoint_timeout=15min")
# Of the rows of a transaction, one in so many is deleted, and as many come back.
GONE = 10
PROBES_S = 0.1
# Without a pause, the prober and its checks would take a whole processor from the connector just when that is behind. The
# pause counts towards freshness.
ASK_AGAIN_S = 0.002
# Keys of the prober, behind all others.
PROBE = 10**12
ROWS = 20

# The verdict.
FRESH_MS = 50
# How long the connector may need for what was committed last.
BEHIND_S = 1.0
# A comparison of a million rows, and the part of a core that it may take.
COMPARED_S, SHARE = 600.0, 0.02
# What memory may grow by in the second half: caches fill up to their bounds.
GROWTH, GROWTH_BYTES = 1.1, 64 << 20


class Client:
    """A session of psql that takes one transaction after the other."""

    def __init__(self, database: Postgres) -> None:
        self.process = subprocess.Popen(database.psql(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd="/")

    def run(self, sql: str) -> str:
        """What the last statement comes to, on one line."""
        assert self.process.stdin is not None and self.process.stdout is not None
        self.process.stdin.write(f"{sql};\n\\echo .\n")
        self.process.stdin.flush()
        said = []
        while (line := self.process.stdout.readline()) != ".\n":
            if not line:
                raise SystemExit(f"psql ended at: {sql[:200]}")
            said.append(line.strip())
        return said[-1] if said else ""

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


class Changes(threading.Thread):
    """Changes rows at a steady pace, in transactions of `each` rows."""

    def __init__(self, database: Postgres, rows: int, rate: int, each: int) -> None:
        super().__init__(daemon=True)
        self.client, self.rows, self.each, self.pause = Client(database), rows, each, each / rate
        self.over = threading.Event()
        self.changed = 0
        # How late transactions began: if that grows, the database or this program is too slow, not the connector.
        self.late_s = 0.0

    def run(self) -> None:
        some = max(1, self.each // GONE)
        first, gone, due = 1, (0, -1), time.monotonic()
        while not self.over.wait(max(0.0, due - time.monotonic())):
            self.late_s = time.monotonic() - due
            middle, last = first + self.each - 2 * some, first + self.each - some
            self.client.run(
                f"BEGIN; UPDATE members SET team = team + 1 WHERE id >= {first} AND id < {middle};"
                f"DELETE FROM members WHERE id >= {middle} AND id < {last};"
                f"INSERT INTO members SELECT n, n, 'u' || n % 1000 FROM generate_series({gone[0]}, {gone[1]}) n; COMMIT"
            )
            self.changed += last - first + gone[1] - gone[0] + 1
            gone, due = (middle, last - 1), due + self.pause
            first = last if last + self.each <= self.rows else 1
        self.client.end()


class Prober(threading.Thread):
    """Grants and revokes, and asks until that decides."""

    def __init__(self, database: Postgres, port: int) -> None:
        super().__init__(daemon=True)
        self.client, self.port = Client(database), port
        self.over = threading.Event()
        # When it committed, and the milliseconds until a check decided by it.
        self.taken: list[tuple[float, float]] = []

    def allows(self, connection: http.client.HTTPConnection, team: int) -> bool:
        body = {
            "resource": {"objectType": "team", "objectId": str(team)}, "permission": "belongs",
            "subject": {"object": {"objectType": "user", "objectId": "probe"}}, "consistency": {"fullyConsistent": True},
        }
        headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}"}
        connection.request("POST", "/v1/permissions/check", json.dumps(body), headers)
        answer = connection.getresponse()
        said = answer.read()
        if answer.status != 200:
            raise SystemExit(f"a check failed: {answer.status} {said[:300].decode(errors='replace')}")
        return bool(json.loads(said)["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION")

    def run(self) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        count = 0
        while not self.over.wait(PROBES_S):
            probe, is_grant = PROBE + count // 2, count % 2 == 0
            self.client.run(
                f"INSERT INTO members VALUES ({probe}, {probe}, 'probe')" if is_grant
                else f"DELETE FROM members WHERE id = {probe}"
            )
            at = time.monotonic()
            while self.allows(connection, probe) != is_grant and not self.over.wait(ASK_AGAIN_S):
                pass
            if not self.over.is_set():
                self.taken.append((at, (time.monotonic() - at) * 1e3))
            count += 1
        self.client.end()

    def between(self, begin: float, end: float) -> list[float]:
        return [ms for at, ms in list(self.taken) if begin <= at < end]


@dataclass
class Sample:
    """What the processes are like at one moment."""

    at: float
    stored: int
    memory: dict[str, int]
    processor_s: dict[str, float]


@dataclass
class Found:
    """All that was seen, as far as the run came."""

    setting: dict[str, Any]
    began: float = member(default_factory=time.monotonic)
    samples: list[Sample] = member(default_factory=list)
    # From when to when: reading all rows, being quiet, changing rows.
    spans: dict[str, tuple[float, float]] = member(default_factory=dict)
    prober: Prober | None = None
    changed: int = 0
    late_s: float = 0.0
    behind_s: float | None = None
    differences: str | None = None


class Bench:
    """All processes."""

    def __init__(self, folder: Path, binary: str, database: Postgres, voters: int) -> None:
        self.folder, self.database = folder, database
        self.cluster = Cluster(folder, binary, voters)
        self.connector: subprocess.Popen[bytes] | None = None
        self.mapping = folder / "crm.toml"
        self.mapping.write_text(MAPPING)

    def words(self, *words: str) -> list[str]:
        cluster = self.cluster
        return [cluster.binary, "connect", *words, *cluster.connection_flags()]

    def source(self) -> list[str]:
        return [str(self.mapping), "--source", self.database.url]

    def connect(self) -> None:
        with open(self.folder / "connector.log", "w") as log:
            self.connector = subprocess.Popen(self.words("run", "--max-silence=24h", *self.source()), stdout=log, stderr=log)

    def listed(self) -> dict[str, Any]:
        """What the cluster says of the source."""
        assert self.connector is not None
        if self.connector.poll() is not None:
            raise SystemExit(f"the connector ended: {(self.folder / 'connector.log').read_text()[-1000:]}")
        said = subprocess.run(self.words("sources", "list", "--json"), capture_output=True, text=True).stdout
        return dict(json.loads(said.splitlines()[0])) if said else {}

    def is_following(self) -> bool:
        return self.listed().get("state") == "following"

    def is_compared(self) -> bool:
        return self.listed().get("compared_at") is not None

    def sample(self) -> Sample:
        """Of the database, what its processes have for themselves: they share the rest."""
        pids: dict[str, list[int]] = {"database": self.database.pids()}
        if self.connector is not None:
            pids["connector"] = [self.connector.pid]
        pids |= {f"node {number + 1}": [process.pid] for number, process in self.cluster.processes.items()}
        memory = {name: sum(own_bytes(pid, name != "database") for pid in each) for name, each in pids.items()}
        used = {name: sum(map(used_s, each)) for name, each in pids.items()}
        stored = sum(self.cluster.figures(number).get("quorate_ingested_rows_total", 0) for number in self.cluster.numbers)
        return Sample(time.monotonic(), int(stored), memory, used)

    def end(self) -> None:
        if self.connector is not None:
            self.connector.kill()
            self.connector.wait()
        self.cluster.end()
        self.database.end()


def own_bytes(pid: int, with_files: bool) -> int:
    wanted = "VmRSS:" if with_files else "RssAnon:"
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith(wanted):
                return int(line.split()[1]) << 10
    return 0


def used_s(pid: int) -> float:
    with contextlib.suppress(OSError):
        # The name of the program, in parentheses, may hold anything.
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS
    return 0.0


def watch(bench: Bench, found: Found, name: str, over: Any) -> None:
    """Samples every second until `over` says so."""
    began = told = time.monotonic()
    found.samples.append(bench.sample())
    while not over():
        time.sleep(1)
        now = bench.sample()
        found.samples.append(now)
        found.spans[name] = (began, now.at)
        if now.at - told > 15:
            told = now.at
            sizes = ", ".join(f"{name} {size >> 20}" for name, size in now.memory.items())
            say(f"{name}: {now.at - began:.0f} s, {now.stored} rows stored; MiB: {sizes}")
        if now.at - found.began > found.setting["limit"]:
            raise SystemExit(f"the time was up after {found.setting['limit']} s")


def run(bench: Bench, arguments: argparse.Namespace, found: Found) -> None:
    rows, cluster, database = arguments.rows, bench.cluster, bench.database
    client = Client(database)
    client.run(TABLE)
    say(f"filling the table with {rows} rows")
    client.run(f"INSERT INTO members SELECT n, n, 'u' || n % 1000 FROM generate_series(1, {rows}) n")
    client.run("VACUUM ANALYZE members")
    client.run("CHECKPOINT")
    cluster.form()
    status, answer = cluster.post(0, "/v1/schema/write", {"schema": SCHEMA}, 10)
    assert status == 200, answer

    bench.connect()
    watch(bench, found, "reading", bench.is_following)
    if arguments.compare:
        watch(bench, found, "comparing", bench.is_compared)
    wait_for("the first commit", lambda: bench_wait(bench, client, 30) is not None)
    prober = found.prober = Prober(database, cluster.gateways[cluster.numbers[-1]])
    prober.start()
    until = time.monotonic() + min(30, arguments.seconds)
    watch(bench, found, "quiet", lambda: time.monotonic() > until)

    changes = Changes(database, rows, arguments.rate, arguments.each)
    changes.start()
    until = time.monotonic() + arguments.seconds
    watch(bench, found, "changing", lambda: time.monotonic() > until)
    changes.over.set()
    changes.join()
    found.changed, found.late_s = changes.changed, changes.late_s
    found.behind_s = bench_wait(bench, client, 300)
    prober.over.set()
    prober.join()
    client.end()
    if not arguments.no_verify:
        say("comparing every row")
        ran = subprocess.run(bench.words("verify", *bench.source()), capture_output=True, text=True)
        found.differences = "" if ran.returncode == 0 else (ran.stdout + ran.stderr)[-1000:]


def bench_wait(bench: Bench, client: Client, seconds: int) -> float | None:
    """How long it takes until all that is committed decides; nothing if that takes longer than `seconds`."""
    lsn, began = client.run("SELECT pg_current_wal_insert_lsn()"), time.monotonic()
    words = bench.words("wait", "crm", "--lsn", lsn, "--timeout", f"{seconds}s")
    ran = subprocess.run(words, capture_output=True, text=True)
    return time.monotonic() - began if ran.returncode == 0 else None


# --- The report.


def within(found: Found, name: str) -> list[Sample]:
    begin, end = found.spans.get(name, (0.0, 0.0))
    return [one for one in found.samples if begin <= one.at <= end]


def pace(samples: list[Sample]) -> float:
    first, last = samples[0], samples[-1]
    return (last.stored - first.stored) / max(last.at - first.at, 1e-3)


def comparison(found: Found) -> list[tuple[bool, str]]:
    """Whether the connector's own comparison was quick and cheap, if there was one."""
    samples = within(found, "comparing")
    if len(samples) < 2:
        return []
    first, last, rows = samples[0], samples[-1], found.setting["rows"]
    seconds = last.at - first.at
    verdicts = [(seconds <= COMPARED_S * max(1.0, rows / 1e6), f"compared: {rows} rows in {seconds:.0f} s")]
    for name, used in last.processor_s.items():
        share = (used - first.processor_s.get(name, 0)) / seconds
        verdicts.append((name == "database" or share <= SHARE, f"cheap: meanwhile, {name} took {share:.1%} of a core"))
    return verdicts


def verdict(found: Found) -> list[tuple[bool, str]]:
    """What must hold, whether it does, and by how much."""
    samples = within(found, "changing")
    if len(samples) < 4 or found.prober is None:
        return [(False, "the run did not come as far as the changes")]
    verdicts = comparison(found)
    rate, wanted = found.changed / (samples[-1].at - samples[0].at), found.setting["rate"]
    behind = found.behind_s
    said = "was still behind after minutes" if behind is None else f"had all of it {behind:.2f} s after the last commit"
    kept_up = behind is not None and behind <= BEHIND_S and rate >= 0.99 * wanted
    verdicts.append((kept_up, f"kept up: {rate:.0f} rows changed a second of {wanted} wanted; the cluster {said}"))
    middle = samples[len(samples) // 2].at
    for name in samples[-1].memory:
        first = max(one.memory.get(name, 0) for one in samples if one.at <= middle)
        second = max(one.memory.get(name, 0) for one in samples if one.at > middle)
        flat = second <= max(first * GROWTH, first + GROWTH_BYTES)
        verdicts.append((flat, f"flat memory: {name} had {first >> 20} MiB in the first half, and {second >> 20} in the second"))
    for name in ("quiet", "changing"):
        taken = found.prober.between(*found.spans[name])
        if taken:
            p99 = quantile(taken, 0.99)
            verdicts.append((p99 <= FRESH_MS, f"fresh while {name}: {p99:.1f} ms from commit to decision (p99)"))
        else:
            verdicts.append((False, f"fresh while {name}: nothing was seen"))
    if found.differences is not None:
        verdicts.append((not found.differences, f"equal: {found.differences or 'a comparison of every row found no difference'}"))
    return verdicts


def text(found: Found) -> str:
    setting = found.setting
    parts = [
        (f"Measured on {setting['machine']}, {setting['processors']} CPUs, voters: {setting['voters']}, "
        f"{setting['rows']} rows, transactions of {setting['each']}. All share the machine.")
    ]
    names = sorted({name for one in found.samples for name in one.memory})
    table = [f"| | s | rows stored a second | {' | '.join(f'{name}, MiB' for name in names)} |"]
    table.append("|" + "---|" * (3 + len(names)))
    summary = ["| | rows | a second | processor time for a row: " + " | ".join(names) + " | freshness p50 | p99 | longest |"]
    summary.append("|" + "---|" * (6 + len(names)))
    for what in found.spans:
        samples = within(found, what)
        if len(samples) < 2:
            continue
        shown = samples[::max(1, len(samples) // ROWS)]
        for last, one in itertools.pairwise(shown):
            sizes = " | ".join(str(one.memory.get(name, 0) >> 20) for name in names)
            table.append(f"| {what} | {one.at - samples[0].at:.0f} | {pace([last, one]):.0f} | {sizes} |")
        first, last = samples[0], samples[-1]
        stored = last.stored - first.stored
        used = [last.processor_s.get(name, 0) - first.processor_s.get(name, 0) for name in names]
        cells = [f"{1e6 * one / stored:.1f} µs" if stored > 10_000 else "–" for one in used]
        taken = found.prober.between(*found.spans[what]) if found.prober else []
        cells += [f"{quantile(taken, part):.1f} ms" for part in (0.5, 0.99, 1)] if taken else ["–"] * 3
        summary.append(f"| {what} | {stored} | {pace(samples):.0f} | {' | '.join(cells)} |")
    return "\n\n".join([*parts, "\n".join(table), "\n".join(summary)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--voters", type=int, choices=(1, 3), default=1)
    parser.add_argument("--rows", type=int, default=10_000_000, help="that the table has at first")
    parser.add_argument("--rate", type=int, default=20_000, help="rows that change a second")
    parser.add_argument("--seconds", type=int, default=120, help="for which they change")
    parser.add_argument("--each", type=int, default=100, help="rows that a transaction changes")
    parser.add_argument("--limit", type=int, default=3000, help="seconds after which the run ends in any case")
    parser.add_argument("--compare", action="store_true", help="also measure the connector's own comparison")
    parser.add_argument("--no-verify", action="store_true", help="do not compare every row at the end")
    parser.add_argument("--keep", metavar="FOLDER", help="where the logs are to stay")
    parser.add_argument("--json", metavar="FILE", help="where all samples go")
    arguments = parser.parse_args()
    if min(arguments.rate, arguments.seconds) <= 0 or arguments.each < GONE or arguments.rows < 10 * arguments.each:
        parser.error(f"there must be a pace, a time, at least {GONE} rows in a transaction, and ten times as many in all")
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    setting = {"machine": f"{platform.system()} {platform.machine()}", "processors": os.cpu_count()}
    found = Found(setting | vars(arguments))
    with scratch_folder(binary) as folder:
        bench = Bench(folder, binary, Postgres(*SETTINGS), arguments.voters)
        try:
            run(bench, arguments, found)
        finally:
            print(text(found), flush=True)
            bench.end()
            keep_logs(folder, arguments.keep)
            if arguments.json:
                samples = [vars(one) for one in found.samples]
                Path(arguments.json).write_text(json.dumps({"setting": found.setting, "samples": samples}, indent=1))
    verdicts = verdict(found)
    print("\n" + "\n".join(f"{'holds' if holds else 'FAILS'}: {what}" for holds, what in verdicts), flush=True)
    sys.exit(0 if all(holds for holds, _ in verdicts) else 1)


if __name__ == "__main__":
    main()
