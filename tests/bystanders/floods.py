"""Disturbers that keep twice as many single checks or writes open as a node admits, however fast the node is.

A flood runs in a process of its own: in a thread, it would keep the bystanders from Python's interpreter.
"""

import itertools
import multiprocessing
import select
import time
from dataclasses import dataclass, field
from multiprocessing.connection import Connection

import messages
from deployment import OWN
from disturbance import Disturbance
from raw_grpc import RawConnection
from tally import Tally

CONNECTIONS, OPEN_CALLS = 24, 340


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
            self.stream, self.since = connection.call(self.path, messages.numbered(self.template, serial)), time.monotonic()

    def end(self, error: str | None) -> None:
        if error is None:
            self.tally.latencies.append(time.monotonic() - self.since)
        else:
            self.tally.failures[error] += 1
        self.stream = None


@dataclass
class Flood:
    path: str
    template: bytes
    changes: dict[str, Change]

    def run(self, port: int, metadata: list[tuple[str, str]], patience: float, parent: Connection) -> None:
        """Floods until the parent sends or closes, and the last change has ended. Then sends a note and the tallies."""

        def connect(number: int) -> RawConnection:
            return RawConnection(port, metadata, reads_errors=number == 0 and bool(self.changes))

        connections = [connect(number) for number in range(CONNECTIONS)]
        serials, changes = itertools.count(), self.changes.values()
        answered, refused, lost, begun, is_over = 0, 0, 0, time.monotonic(), False
        parent.send("flooding")
        while not is_over or any(change.stream is not None for change in changes):
            for change in changes:
                change.step(connections[0], next(serials), patience, may_begin=not is_over)
            for connection in connections:
                for _ in range(min(OPEN_CALLS, connection.max_streams) - len(connection.open)):
                    connection.call(self.path, messages.numbered(self.template, next(serials)))
            readable = select.select(connections, [], [], 0.01)[0]
            for number, connection in enumerate(connections):
                awaited = {change.stream: change for change in changes if number == 0}
                try:
                    connection.flush()
                    for stream, error in connection.receive() if connection in readable else ():
                        if stream in awaited:
                            awaited[stream].end(error)
                        elif error is None:
                            answered += 1
                        else:
                            refused += 1
                except ConnectionError as end:
                    # The node may end a connection of the flood, but not under a change.
                    for change in awaited.values():
                        change.end(str(end))
                    connection.socket.close()
                    connections[number], lost = connect(number), lost + 1
            is_over = parent.poll()
        seconds = time.monotonic() - begun
        note = (
            f"{answered / seconds:.0f} answers and {refused / seconds:.0f} refusals a second; the flood lost {lost} connections"
        )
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


def flood_of_writes(disturbance: Disturbance) -> None:
    start(disturbance, Flood(messages.WRITE, single_write("flooder"), {}))
