"""A client that makes calls when they are due, however many are open. As with a gRPC library, a call waits in the client while
its connection has no free stream, and is cancelled at its deadline. Latencies and deadlines count from when a call was due.
"""

import itertools
import math
import selectors
import time
from collections import deque
from dataclasses import dataclass

from harness import KEY
from raw_grpc import RawConnection

TICK_S, PATIENCE_S = 0.001, 60


@dataclass(frozen=True)
class Request:
    path: str
    message: bytes
    is_stream: bool = False
    metadata: tuple[tuple[str, str], ...] = ()


class Client:
    def __init__(self, port: int, request: Request, connections: int) -> None:
        self.port, self.request, self.timeout = port, request, math.inf
        self.selector = selectors.DefaultSelector()
        self.connections = [self.connect(number) for number in range(connections)]
        self.turns = itertools.cycle(range(connections))
        # For each connection, when its unsent calls were due.
        self.waiting = [deque[float]() for _ in range(connections)]
        # For each call that has ended: when it was due, and its latency, which is infinite without an answer in time.
        self.ended: list[tuple[float, float]] = []
        # For each call, how late this program took it up.
        self.lags: list[float] = []
        self.lost_connections = 0

    def connect(self, number: int) -> RawConnection:
        metadata = [("authorization", f"Bearer {KEY}"), *self.request.metadata]
        connection = RawConnection(self.port, metadata, reads_errors=self.request.is_stream)
        self.selector.register(connection, selectors.EVENT_READ, number)
        return connection

    def close(self) -> None:
        self.selector.close()
        for connection in self.connections:
            connection.socket.close()

    def warm_up(self) -> None:
        """One call on each connection, which does not count."""
        for _ in self.connections:
            self.add(time.monotonic())
        self.drain()
        self.ended, self.lags = [], []

    def open_calls(self) -> int:
        return len(self.lags) - len(self.ended)

    def add(self, due: float) -> None:
        self.waiting[next(self.turns)].append(due)
        self.lags.append(time.monotonic() - due)

    def send_at(self, rate: float, seconds: float) -> None:
        begun = time.monotonic()
        for number in range(1, math.ceil(rate * seconds) + 1):
            due = begun + number / rate
            while time.monotonic() < due:
                self.step()
            self.add(due)

    def keep_open(self, calls: int, seconds: float) -> None:
        until = time.monotonic() + seconds
        while (now := time.monotonic()) < until:
            for _ in range(calls - self.open_calls()):
                self.add(now)
            self.step()

    def drain(self) -> None:
        until = time.monotonic() + PATIENCE_S
        while self.open_calls():
            if time.monotonic() > until:
                raise TimeoutError(f"{self.open_calls()} calls did not end within {PATIENCE_S} s")
            self.step()

    def step(self) -> None:
        readable = {key.data for key, _ in self.selector.select(TICK_S)}
        for number, connection in enumerate(self.connections):
            try:
                for _, due, error in connection.receive() if number in readable else ():
                    latency = time.monotonic() - due
                    self.ended.append((due, latency if error is None and latency <= self.timeout else math.inf))
                self.send(connection, self.waiting[number])
            except ConnectionError:
                self.ended += [(due, math.inf) for due in connection.open.values()]
                self.selector.unregister(connection)
                connection.socket.close()
                self.connections[number] = self.connect(number)
                self.lost_connections += 1

    def send(self, connection: RawConnection, waiting: deque[float]) -> None:
        """Cancels the calls that have expired, and sends those that wait."""
        expired = time.monotonic() - self.timeout
        while connection.open:
            stream, due = next(iter(connection.open.items()))
            if due > expired:
                break
            connection.cancel(stream)
            self.ended.append((due, math.inf))
        while waiting and len(connection.open) < connection.max_streams:
            if (due := waiting.popleft()) > expired:
                connection.call(self.request.path, self.request.message, due, timeout=due - expired)
            else:
                self.ended.append((due, math.inf))
        connection.flush()
