"""Disturbers that read streams slowly, or not at all: watches, lookups and exports."""

import itertools
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import grpc
import messages
from authzed.api.v1.permission_service_pb2 import ExportBulkRelationshipsRequest
from deployment import NO_READ_AHEAD, OWN, Client
from disturbance import Disturbance
from harness import wait_for
from tally import Violation
from writers import write_in_bulk

WATCHES, BULK_WRITES = 20, 25
Open = Callable[[Client, int], grpc.Call]


def lookup(client: Client, number: int) -> grpc.Call:
    """Fully consistent, so that an edge forwards it."""
    request = messages.documents_of(f"u{number}", messages.CONSISTENT).SerializeToString()
    return client.channel.unary_stream(f"{messages.PERMISSIONS}LookupResources")(request, metadata=client.metadata)


def export(client: Client, _: int) -> grpc.Call:
    request = ExportBulkRelationshipsRequest(consistency=messages.CONSISTENT).SerializeToString()
    return client.channel.unary_stream(f"{messages.PERMISSIONS}ExportBulkRelationships")(request, metadata=client.metadata)


def start_watches(disturbance: Disturbance, pause: float | None) -> None:
    """Watches that pause after each message; with None, for ever. The node may end them."""

    def read(stream: grpc.Call) -> None:
        with suppress(grpc.RpcError):
            for _ in stream:
                if disturbance.is_over.wait(pause):
                    return

    after = disturbance.deployment.at_node(OWN).zookie()
    for _ in range(WATCHES):
        stream = disturbance.deployment.at_node(OWN, NO_READ_AHEAD).watch(after)
        disturbance.callback(stream.cancel)
        disturbance.in_background(partial(read, stream))


def hung_watches(disturbance: Disturbance) -> None:
    start_watches(disturbance, pause=None)
    write_in_bulk(disturbance, BULK_WRITES)


def slow_watches(disturbance: Disturbance) -> None:
    start_watches(disturbance, pause=1)
    write_in_bulk(disturbance, BULK_WRITES)


def leave_unread(disturbance: Disturbance, connect: Callable[..., Client], open_stream: Open, count: int) -> None:
    """Streams of which only the first message is read. The node may refuse or end them."""
    begun: list[int] = []

    def hold(client: Client, number: int) -> None:
        while not disturbance.is_over.is_set():
            # gRPC raises ValueError for a call on a closed channel.
            with suppress(grpc.RpcError, ValueError):
                stream = open_stream(client, number)
                next(stream)
                begun.append(number)
                disturbance.is_over.wait()
            disturbance.is_over.wait(1)

    disturbance.callback(lambda: disturbance.notes.append(f"{len(begun)} of {count} unread streams began"))
    for number in range(count):
        client = connect(OWN, NO_READ_AHEAD)
        disturbance.callback(client.channel.close)
        disturbance.in_background(partial(hold, client, number))
    wait_for("an unread stream begins", lambda: begun, 120)


def read_steadily(disturbance: Disturbance, open_stream: Open, count: int, messages_a_second: int) -> None:
    """Streams that are read at a steady pace, and opened again at their end. None may fail or stall."""
    tally, patience = disturbance.tally("steady reader"), disturbance.demands.patience

    def keep_reading(client: Client, number: int) -> None:
        streams: list[grpc.Call] = []

        def read_some() -> None:
            stream = streams.pop() if streams else open_stream(client, number)
            timer, begun = threading.Timer(patience, stream.cancel), time.monotonic()
            timer.start()
            try:
                if sum(1 for _ in itertools.islice(stream, messages_a_second)) == messages_a_second:
                    streams.append(stream)
            except grpc.RpcError as error:
                if time.monotonic() - begun >= patience:
                    raise Violation(f"the stream stalled for {patience:.0f} s") from error
                raise
            finally:
                timer.cancel()

        try:
            while not disturbance.is_over.is_set():
                tally.attempt(read_some, disturbance.demands)
                disturbance.is_over.wait(1)
        finally:
            finished.wait()

    # All streams stay open until the last read has ended: a stream that is cancelled would make room for a starved one.
    finished = threading.Barrier(count + 1)
    for number in range(count):
        disturbance.in_background(partial(keep_reading, disturbance.deployment.at_node(OWN, NO_READ_AHEAD), number))
    disturbance.callback(finished.wait)


def unread_lookups(disturbance: Disturbance) -> None:
    leave_unread(disturbance, disturbance.deployment.at_node, lookup, 32)


def unread_lookups_at_an_edge(disturbance: Disturbance) -> None:
    leave_unread(disturbance, disturbance.deployment.at_edge, lookup, 24)


def steady_lookups(disturbance: Disturbance) -> None:
    read_steadily(disturbance, lookup, 16, messages_a_second=200)


def exports(disturbance: Disturbance) -> None:
    leave_unread(disturbance, disturbance.deployment.at_node, export, 32)
    read_steadily(disturbance, export, 4, messages_a_second=2)
