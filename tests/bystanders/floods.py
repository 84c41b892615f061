"""Disturbers that keep twice as many single checks or writes open as a node admits, however fast the node is.

A flood runs in a process of its own: in a thread, it would keep the bystanders from Python's interpreter.
"""

import itertools
import math
import multiprocessing
import select
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from multiprocessing.connection import Connection

import messages
from deployment import OWN
from disturbance import Disturbance
from raw_grpc import RawConnection
from tally import REFUSED, Tally, median_and_max

CONNECTIONS, OPEN_CALLS = 24, 340
REVOKERS, REVOCATION_PAUSE, GRANTS = 8, 0.2, 1_000


@dataclass
class Change:
    """A bystander on a connection of the flood. It makes one call after the other."""

    path: str
    template: bytes
    tally: Tally = field(default_factory=Tally)
    stream: int | None = None
    # When the last call began.
    since: float = 0

    def step(self, connection: RawConnection, serial: int, patience: float, may_begin: bool) -> None:
        waited = time.monotonic() - self.since
        if self.stream is not None and waited > patience:
            self.end(f"no answer for {patience:.0f} s")
        elif self.stream is None and may_begin and waited > 1 and len(connection.open) < connection.max_streams:
            self.since = time.monotonic()
            self.stream = connection.call(self.path, messages.numbered(self.template, serial), self.since)

    def end(self, error: str | None) -> None:
        if error is None:
            self.tally.latencies.append(time.monotonic() - self.since)
        else:
            self.tally.failures[error] += 1
        self.stream = None


@dataclass
class Outcomes:
    """What the flood itself gets."""

    # The seconds that each call took.
    answers: list[float] = field(default_factory=list)
    errors: list[float] = field(default_factory=list)
    # Only the first connection decodes its errors.
    codes: Counter[str] = field(default_factory=Counter)
    lost_connections: int = 0

    def add(self, latency: float, error: str | None, has_code: bool) -> None:
        (self.errors if error else self.answers).append(latency)
        if error and has_code:
            self.codes[error.partition(":")[0]] += 1

    def describe(self, seconds: float) -> str:
        def rate(name: str, latencies: list[float]) -> str:
            return f"{len(latencies) / seconds:.0f} {name} a second in {median_and_max(latencies)}" if latencies else f"no {name}"

        codes = "".join(f", {count / self.codes.total():.0%} {code}" for code, count in self.codes.most_common())
        rates = f"{rate('answers', self.answers)}; {rate('errors', self.errors)}{codes}"
        return f"the flood got {rates}; it lost {self.lost_connections} connections"


@dataclass
class Flood:
    path: str
    template: bytes
    changes: dict[str, Change]
    timeout: float = math.inf

    def run(self, port: int, metadata: list[tuple[str, str]], patience: float, parent: Connection) -> None:
        """Floods until the parent sends or closes, and the last change has ended. Then sends a note and the tallies."""

        def connect(number: int) -> RawConnection:
            return RawConnection(port, metadata, reads_errors=number == 0)

        connections = [connect(number) for number in range(CONNECTIONS)]
        serials, changes = itertools.count(), self.changes.values()
        outcomes, begun, is_over = Outcomes(), time.monotonic(), False
        parent.send("flooding")
        while not is_over or any(change.stream is not None for change in changes):
            for change in changes:
                change.step(connections[0], next(serials), patience, may_begin=not is_over)
            for connection in connections:
                for _ in range(min(OPEN_CALLS, connection.max_streams) - len(connection.open)):
                    connection.call(self.path, messages.numbered(self.template, next(serials)), time.monotonic(), self.timeout)
            readable = select.select(connections, [], [], 0.01)[0]
            for number, connection in enumerate(connections):
                awaited = {change.stream: change for change in changes if number == 0}
                try:
                    connection.flush()
                    for stream, since, error in connection.receive() if connection in readable else ():
                        if stream in awaited:
                            awaited[stream].end(error)
                        else:
                            outcomes.add(time.monotonic() - since, error, has_code=number == 0)
                except ConnectionError as end:
                    # The node may end a connection of the flood, but not under a change.
                    for change in awaited.values():
                        change.end(str(end))
                    connection.socket.close()
                    connections[number] = connect(number)
                    outcomes.lost_connections += 1
            is_over = parent.poll()
        note = outcomes.describe(time.monotonic() - begun)
        parent.send((note, {name: change.tally for name, change in self.changes.items()}))


def start(disturbance: Disturbance, flood: Flood) -> None:
    deployment, context = disturbance.deployment, multiprocessing.get_context("spawn")
    pipe, other_end = context.Pipe()
    arguments = (deployment.clients[0], deployment.metadata(OWN), disturbance.demands.patience, other_end)
    process = context.Process(target=flood.run, args=arguments, daemon=True)
    process.start()
    other_end.close()

    def stop() -> None:
        pipe.send("stop")
        note, tallies = pipe.recv()
        disturbance.notes.append(note)
        disturbance.tallies |= tallies

    disturbance.callback(process.join)
    disturbance.callback(process.kill)
    pipe.recv()
    disturbance.callback(stop)


def single_write(user: str) -> bytes:
    return bytes(messages.write(messages.viewer(f"log:{messages.SERIAL}", user)).SerializeToString())


def flood_of_checks(disturbance: Disturbance) -> None:
    changes = {
        "write, same connection": Change(messages.WRITE, single_write("writer")),
        "suspension, same connection": Change(messages.SUSPEND, messages.suspension(messages.SERIAL)),
    }
    start(disturbance, Flood(messages.CHECK, messages.check("doc:deep", "deep").SerializeToString(), changes))


def flood_of_writes(disturbance: Disturbance, timeout: float = math.inf) -> None:
    """Beside the flood, a few threads revoke grants with the flood's key. They share a connection of their own."""
    client, demands = disturbance.deployment.at_node(OWN), disturbance.demands
    write = partial(client.permissions.WriteRelationships, metadata=client.metadata, timeout=demands.patience)
    grants = [messages.viewer(f"log:granted{number}", "leaver") for number in range(GRANTS)]
    write(messages.write(*grants))
    tally = disturbance.tallies["revocation, own connection"] = Tally(REFUSED, must_match_release=True)

    def keep_revoking(first: int) -> None:
        for grant in itertools.cycle(grants[first::REVOKERS]):
            if disturbance.is_over.wait(REVOCATION_PAUSE):
                return
            tally.attempt(partial(write, messages.write(grant, operation=messages.DELETE)), demands)

    start(disturbance, Flood(messages.WRITE, single_write("flooder"), {}, timeout))
    for first in range(REVOKERS):
        disturbance.in_background(partial(keep_revoking, first))


def flood_of_expiring_writes(disturbance: Disturbance) -> None:
    flood_of_writes(disturbance, timeout=0.5)
