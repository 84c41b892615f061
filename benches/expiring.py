"""Measures mass expiration: many relationships expire within a short span, while the nodes go on answering.

The relationships are loaded first, and the cluster removes them after a short grace period. Meanwhile clients write and
check at a steady pace, and a watcher counts the removals, at a follower if there is one. The report ends with a
verdict: the watch reported each removal exactly once; removal was fast enough for ten million in an hour; memory did
not grow with the removals; writes were hardly delayed. If one of these does not hold, the program exits with 1.

The report also comes when the program is ended early, by its own limit or by SIGTERM. Everything shares this machine, and
nothing leaves it.

Usage: benches/run expiring QUORATE [--voters 3] [--relationships 1000000] [--span 300] [--grace 5] [--writes 50] [--checks 100]
[--limit 3000] [--keep FOLDER] [--json FILE]. Standard library only. Ten million take some 5 GB a node beside the binary.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import platform
import random
import re
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from dataclasses import field as member
from pathlib import Path
from typing import Any

from grpc_client import field
from harness import KEY, Cluster, end_on_signals, scratch_folder
from overload import (
    ACK,
    DATA,
    END_STREAM,
    GOAWAY,
    HEADERS,
    RST,
    SETTINGS,
    WATCH,
    WINDOW_UPDATE,
    call_of,
    frame,
    settings,
)
from tables import keep_logs, quantile
from upkeep import PING, memory

SCHEMA = """use expiration
definition user {}
definition record {
    relation reader: user | user with expiration
    permission read = reader
}"""
# The ids of those that expire, as the protocol writes them: the field, the length, the text.
GONE = re.compile(rb"\x12\x09x(\d{8})")
MOST = 10**8
# Relationships that end much later, to learn how quickly this machine loads: when the others expire is in what is loaded.
TRIAL = 100_000
A_YEAR = 365 * 86_400
# Loading all takes this much longer than the trial suggests: the engine then also compacts what it has written.
SLOWER_WITH_SIZE = 2.5
# Between the end of loading and the first expiration: to see how the cluster does before.
CALM_S = 45
WINDOW = 1 << 26
# Of each node, for writes and for checks: a slow answer is not to hold up what is due meanwhile.
CLIENTS = 4
# Rows of the table, about.
ROWS = 30

# The verdict. Ten million in an hour are so many a second.
LEAST_A_SECOND = 10_000_000 / 3600
# What memory may grow by in the second half of the removal: caches fill up to their bounds.
GROWTH, GROWTH_BYTES = 1.1, 64 << 20
# The p99 of writes during the removal, against that before; and the longest.
SLOWER, SLOWER_MS, LONGEST_MS = 2, 20, 2_000


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


# --- Clients.


class Load(threading.Thread):
    """Asks one node so many times a second. A time counts from when the request was due: whoever has to wait holds up all that
    would have come meanwhile."""

    def __init__(self, port: int, path: str, body: Callable[[int], dict[str, Any]], rate: float) -> None:
        super().__init__(daemon=True)
        self.port, self.path, self.body, self.pause = port, path, body, 1 / rate
        self.over = threading.Event()
        self.taken: list[tuple[float, float]] = []
        self.failed: list[tuple[float, str]] = []

    def run(self) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        # Not all in step.
        due, count = time.monotonic() + random.random() * self.pause, 0
        while not self.over.wait(max(0.0, due - time.monotonic())):
            headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}"}
            try:
                connection.request("POST", self.path, json.dumps(self.body(count)), headers)
                answer = connection.getresponse()
                said = answer.read()
                if answer.status == 200:
                    self.taken.append((due, (time.monotonic() - due) * 1e3))
                else:
                    self.failed.append((due, f"{answer.status} {said[:200].decode(errors='replace')}"))
            except (OSError, http.client.HTTPException) as error:
                self.failed.append((due, repr(error)))
                connection.close()
            due, count = due + self.pause, count + 1
        connection.close()


def relationship(record: str, user: str) -> dict[str, Any]:
    return {
        "resource": {"objectType": "record", "objectId": record}, "relation": "reader",
        "subject": {"object": {"objectType": "user", "objectId": user}},
    }


def a_write(count: int) -> dict[str, Any]:
    return {"updates": [{"operation": "OPERATION_TOUCH", "relationship": relationship(f"w{count % 1000}", f"w{count}")}]}


def a_check(count: int) -> dict[str, Any]:
    asked = relationship(f"w{count % 1000}", f"w{count % 1000}")
    del asked["relation"]
    # With full consistency, so that a node that is behind with applying is noticed.
    return asked | {"permission": "read", "consistency": {"fullyConsistent": True}}


def varint(data: bytes, at: int) -> tuple[int, int]:
    """A number of a protobuf message, and where the next thing begins."""
    value = shift = 0
    while True:
        byte = data[at]
        value, shift, at = value | (byte & 0x7F) << shift, shift + 7, at + 1
        if byte < 0x80:
            return value, at


def changes_through(message: bytes) -> str | None:
    """Where to go on after a message of a watch."""
    at = 0
    while at < len(message):
        key, at = varint(message, at)
        length, at = varint(message, at)
        if key == 2 << 3 | 2:
            # A message with one text in it.
            return message[at + 2:at + length].decode()
        at += length if key & 7 == 2 else 0
    return None


class Watcher(threading.Thread):
    """Counts how often each relationship is told to have gone. The messages are searched, not decoded: to decode ten million
    updates would take this program longer than it takes the cluster to tell them."""

    def __init__(self, port: int, token: str, count: int) -> None:
        super().__init__(daemon=True)
        self.port, self.token, self.times = port, token, bytearray(count)
        self.told, self.last_at, self.last = 0, 0.0, b""
        self.over = threading.Event()
        self.ended: list[str] = []

    def run(self) -> None:
        while not self.over.is_set():
            try:
                self.follow()
            except OSError as error:
                self.ended.append(repr(error))
                self.token, self.last = changes_through(self.last) or self.token, b""
                self.over.wait(0.5)

    def follow(self) -> None:
        """One stream, until it ends or nothing comes for half a minute."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=30) as connection:
            connection.sendall(settings(WINDOW) + call_of(WATCH, field(2, field(1, self.token))))
            data, taken = bytearray(), 0
            with connection.makefile("rb", buffering=1 << 16) as incoming:
                while not self.over.is_set():
                    head = incoming.read(9)
                    if len(head) < 9:
                        raise OSError("the server ended the connection")
                    kind, flags = head[3], head[4]
                    payload = incoming.read(int.from_bytes(head[:3], "big"))
                    if kind == DATA:
                        data += payload
                        taken += len(payload)
                        self.take(data)
                    if taken > WINDOW // 4:
                        more = struct.pack(">I", taken)
                        connection.sendall(frame(WINDOW_UPDATE, 0, 0, more) + frame(WINDOW_UPDATE, 0, 1, more))
                        taken = 0
                    if kind in (SETTINGS, PING) and not flags & ACK:
                        connection.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
                    if kind in (RST, GOAWAY) or (kind in (HEADERS, DATA) and flags & END_STREAM):
                        raise OSError(f"the server ended the watch: frame {kind}, {payload[:100]!r}")

    def take(self, data: bytearray) -> None:
        """Takes the whole messages out of `data`."""
        at = 0
        while len(data) - at >= 5 and len(data) - at - 5 >= (length := int.from_bytes(data[at + 1:at + 5], "big")):
            self.last = bytes(data[at + 5:at + 5 + length])
            at += 5 + length
            for number in map(int, GONE.findall(self.last)):
                self.times[number] = min(255, self.times[number] + 1)
                self.told += 1
                self.last_at = time.time()
        del data[:at]


# --- The cluster.


@dataclass
class Sample:
    """What the nodes are like at one moment."""

    at: float
    memory: list[int]
    removed: int
    waiting: int
    behind: int


@dataclass
class Found:
    """All that was seen, as far as the run came."""

    relationships: int
    setting: dict[str, Any]
    loaded_s: float | None = None
    loaded_at: float | None = None
    first_at: float | None = None
    last_at: float | None = None
    over_at: float | None = None
    began: float = member(default_factory=time.time)
    samples: list[Sample] = member(default_factory=list)
    writes: list[Load] = member(default_factory=list)
    checks: list[Load] = member(default_factory=list)
    watcher: Watcher | None = None
    leaders: set[int] = member(default_factory=set)


def sample(cluster: Cluster, found: Found) -> Sample:
    """Looks at all nodes. What a node does not answer counts as nothing."""
    figures = [cluster.figures(number) for number in cluster.numbers]

    def of_all(name: str) -> list[int]:
        return [int(one.get(name, 0)) for one in figures]
    committed = max(of_all('quorate_log_position{position="committed"}'))
    applied = [one for one in of_all('quorate_log_position{position="applied"}') if one]
    found.leaders |= {number for number in cluster.numbers if figures[number].get('quorate_role{role="leader"}') == 1}
    now = Sample(
        time.time(), memory(cluster), sum(of_all("quorate_expired_removed_total")),
        max(of_all("quorate_expired_waiting")), committed - min(applied, default=committed),
    )
    found.samples.append(now)
    return now


def lines(count: int, first: int, span: int, letter: str = "x") -> Iterator[str]:
    """Relationships that expire within `span` seconds after `first`, scattered over their names."""
    ends = [time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(first + second)) for second in range(span)]
    return (f"record:{letter}{n:08d}#reader@user:u{n % 1000}[expiration:{ends[n * 7919 % span]}]\n" for n in range(count))


def load(cluster: Cluster, relationships: Iterator[str], until: float) -> float:
    """Writes them; the seconds that it took."""
    began = time.monotonic()
    command = [cluster.binary, "relationship", "import", "-", "--in-flight", "16"]
    command += cluster.connection_flags()
    with tempfile.TemporaryFile("w+") as said:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=said, stderr=said, text=True)
        assert process.stdin is not None
        try:
            with contextlib.suppress(BrokenPipeError), process.stdin:
                for number, line in enumerate(relationships):
                    process.stdin.write(line)
                    if number % 100_000 == 0 and time.time() > until:
                        raise SystemExit(f"the time was up when {number} relationships were loaded")
            code = process.wait(max(1.0, until - time.time()))
        except subprocess.TimeoutExpired:
            raise SystemExit("the time was up before all relationships were loaded") from None
        finally:
            process.kill()
            process.wait()
        said.seek(0)
        if code:
            raise SystemExit(f"loading failed: {said.read()[-1000:]}")
    return time.monotonic() - began


def run(cluster: Cluster, arguments: argparse.Namespace, found: Found) -> None:
    count, span, until = arguments.relationships, arguments.span, found.began + arguments.limit
    cluster.form()
    status, answer = cluster.post(0, "/v1/schema/write", {"schema": SCHEMA}, 10)
    assert status == 200, answer
    trial = load(cluster, lines(TRIAL, int(time.time()) + A_YEAR, span, "t"), until)
    lead = int(SLOWER_WITH_SIZE * trial / TRIAL * count) + CALM_S
    found.first_at = int(time.time()) + lead
    found.last_at = found.first_at + span
    say(f"{TRIAL} in {trial:.1f} s; loading {count}, the first of which expires in {lead} s")
    found.loaded_s = load(cluster, lines(count, int(found.first_at), span), until)
    found.loaded_at = time.time()
    say(f"loaded in {found.loaded_s:.0f} s, {found.first_at - found.loaded_at:.0f} s before the first expires")

    leader, _ = cluster.leader()
    follower = next((number for number in cluster.numbers if number != leader), leader)
    # Before the first can go: nothing is removed before it has expired and the time of grace is over.
    status, answer = cluster.post(follower, "/v1/relationships/write", a_write(0), 30)
    assert status == 200, answer
    watcher = found.watcher = Watcher(cluster.clients[follower], answer["writtenAt"]["token"], count)
    for port in [cluster.gateways[number] for number in cluster.numbers] * CLIENTS:
        each = len(cluster.numbers) * CLIENTS
        found.writes.append(Load(port, "/v1/relationships/write", a_write, arguments.writes / each))
        found.checks.append(Load(port, "/v1/permissions/check", a_check, arguments.checks / each))
    for thread in [watcher, *found.writes, *found.checks]:
        thread.start()
    told_at = time.time()
    while time.time() < until:
        now = sample(cluster, found)
        if time.time() - told_at > 15:
            told_at = time.time()
            sizes = ", ".join(str(size >> 20) for size in now.memory)
            say(f"{told_at - found.first_at:+.0f} s: {watcher.told} told to have gone, {now.waiting} wait; {sizes} MiB")
        # A little longer: what is told twice may come late.
        if watcher.told >= count and time.time() - watcher.last_at > 5 and now.waiting == 0:
            found.over_at = watcher.last_at
            return
        time.sleep(1)
    raise SystemExit(f"not all were gone within {arguments.limit} s")


# --- The report.


def within(loads: list[Load], begin: float, end: float) -> tuple[list[float], int]:
    """Milliseconds of the requests that were due in this time, and how many failed."""
    apart = time.time() - time.monotonic()
    taken = [ms for one in loads for due, ms in list(one.taken) if begin <= due + apart < end]
    return taken, sum(begin <= due + apart < end for one in loads for due, _ in list(one.failed))


def pace(title: str, loads: list[Load], begin: float, end: float) -> str:
    taken, failed = within(loads, begin, end)
    if not taken:
        return f"| {title} | 0 | – | – | – | {failed} |"
    times = " | ".join(f"{quantile(taken, part):.1f} ms" for part in (0.5, 0.99, 1))
    return f"| {title} | {len(taken)} | {times} | {failed} |"


def removal(found: Found) -> tuple[float, float]:
    """When the removal began and ended, as far as it came."""
    assert found.first_at is not None and found.loaded_at is not None
    begin = max(found.first_at + found.setting["grace"], found.loaded_at)
    return begin, max(found.over_at or found.samples[-1].at, begin + 1e-3)


def verdict(found: Found) -> Iterator[tuple[bool, str]]:
    """What must hold, whether it does, and by how much."""
    watcher = found.watcher
    if watcher is None or not found.samples:
        yield False, "the run did not come as far as the first expiration"
        return
    never, twice = watcher.times.count(0), sum(times > 1 for times in watcher.times)
    yield never == 0 == twice, f"told exactly once: {never} were never told to have gone, {twice} more than once"
    begin, end = removal(found)
    rate = watcher.told / (end - begin)
    yield rate >= LEAST_A_SECOND, f"quick enough: {rate:.0f} a second; ten million in an hour need {LEAST_A_SECOND:.0f}"
    halves: tuple[list[int], list[int]] = ([], [])
    for one in found.samples:
        if begin <= one.at <= end:
            halves[one.at > (begin + end) / 2].append(max(one.memory))
    first, second = (max(half, default=0) for half in halves)
    flat = second <= max(first * GROWTH, first + GROWTH_BYTES)
    yield flat, f"flat memory: the largest node had {first >> 20} MiB in the first half, and {second >> 20} MiB in the second"
    (before, _), (during, failed) = within(found.writes, found.loaded_at or 0, begin), within(found.writes, begin, end)
    if not before or not during:
        yield False, "writes were answered before the removal and during it"
        return
    was, now, longest = quantile(before, 0.99), quantile(during, 0.99), max(during)
    steady = now <= max(was * SLOWER, was + SLOWER_MS) and longest <= LONGEST_MS and not failed
    paces = f"p99 {was:.1f} ms before and {now:.1f} ms during it, the longest {longest:.0f} ms, {failed} failed"
    yield steady, f"steady writes: {paces}"


def text(found: Found) -> str:
    setting = found.setting
    parts = [
        (f"Measured on {setting['machine']}, {setting['processors']} CPUs, voters: {setting['voters']}. "
        f"{found.relationships} relationships that expire within {setting['span']} s, removed after {setting['grace']} s; "
        f"meanwhile {setting['writes']:g} writes and {setting['checks']:g} fully consistent checks a second. All share it.")
    ]
    if found.loaded_s is not None:
        parts.append(f"Loaded in {found.loaded_s:.0f} s, {found.relationships / found.loaded_s:.0f} a second.")
    watcher = found.watcher
    if watcher is None or found.first_at is None or found.last_at is None or found.loaded_at is None or not found.samples:
        return "\n\n".join(parts)
    first = found.first_at
    table = ["| since the first expired | memory of the nodes | removed | a second | due | entries behind | p99 of writes |"]
    table.append("|---|---|---|---|---|---|---|")
    shown = found.samples[::max(1, len(found.samples) // ROWS)]
    for last, one in itertools.pairwise(shown):
        sizes = ", ".join(f"{size >> 20} MiB" for size in one.memory)
        rate, (writes, _) = (one.removed - last.removed) / (one.at - last.at), within(found.writes, last.at, one.at)
        p99 = f"{quantile(writes, 0.99):.1f} ms" if writes else "–"
        cells = (f"{one.at - first:.0f} s", sizes, one.removed, f"{rate:.0f}", one.waiting, one.behind, p99)
        table.append(f"| {' | '.join(map(str, cells))} |")
    parts.append("\n".join(table))
    begin, end = removal(found)
    rows = ["| | answered | p50 | p99 | longest | failed |", "|---|---|---|---|---|---|"]
    for what, loads in (("writes", found.writes), ("checks", found.checks)):
        rows.append(pace(f"{what} before", loads, found.loaded_at, begin))
        rows.append(pace(f"{what} during the removal", loads, begin, end))
    parts.append("\n".join(rows))
    when = "Not all gone" if found.over_at is None else f"All gone {found.over_at - found.last_at:.0f} s after the last expired"
    parts.append(
        f"{when}. Furthest behind with applying: {max(one.behind for one in found.samples)} entries. Nodes that led: "
        f"{len(found.leaders)}. Streams of the watcher: {len(watcher.ended) + 1}."
    )
    for each in found.writes + found.checks:
        parts += [f"failed: {said}" for _, said in each.failed[:2]]
    return "\n\n".join(parts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--voters", type=int, choices=(1, 3), default=3)
    parser.add_argument("--relationships", type=int, default=1_000_000)
    parser.add_argument("--span", type=int, default=300, help="seconds within which all of them expire")
    parser.add_argument("--grace", type=int, default=5, help="seconds for which they are kept after that")
    parser.add_argument("--writes", type=float, default=50, help="a second, all nodes together")
    parser.add_argument("--checks", type=float, default=100, help="a second, all nodes together")
    parser.add_argument("--limit", type=int, default=3000, help="seconds after which the run ends in any case")
    parser.add_argument("--keep", metavar="FOLDER", help="where the logs of the nodes are to stay")
    parser.add_argument("--json", metavar="FILE", help="where all samples go")
    arguments = parser.parse_args()
    if not 0 < arguments.relationships < MOST or min(arguments.span, arguments.writes, arguments.checks) <= 0:
        parser.error("there must be relationships, fewer than 100 million, a span, writes and checks")
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    setting = {"machine": f"{platform.system()} {platform.machine()}", "processors": os.cpu_count()}
    found = Found(arguments.relationships, setting | vars(arguments))
    with scratch_folder(binary) as folder:
        cluster = Cluster(folder, binary, arguments.voters, [f"--history-expired-grace-ms={arguments.grace * 1000}"])
        try:
            run(cluster, arguments, found)
        finally:
            for each in found.writes + found.checks:
                each.over.set()
            if found.watcher:
                found.watcher.over.set()
            print(text(found), flush=True)
            cluster.end()
            keep_logs(folder, arguments.keep)
            if arguments.json:
                samples = [vars(one) for one in found.samples]
                Path(arguments.json).write_text(json.dumps({"setting": found.setting, "samples": samples}, indent=1))
    verdicts = list(verdict(found))
    print("\n" + "\n".join(f"{'holds' if holds else 'FAILS'}: {what}" for holds, what in verdicts), flush=True)
    sys.exit(0 if all(holds for holds, _ in verdicts) else 1)


if __name__ == "__main__":
    main()
