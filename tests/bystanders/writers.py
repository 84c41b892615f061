"""Disturbers that write much at once: an import, large deletions, and bulk writes that wait for a quorum or an edge."""

import itertools
import signal
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial

import grpc
import messages
from authzed.api import v1
from authzed.api.v1.permission_service_pb2 import ImportBulkRelationshipsResponse
from bystanders import expect
from deployment import OWN
from disturbance import Disturbance

# The import ends early after these, so that a fast machine does not fill its disk.
MAX_IMPORT_BATCHES = 1_000


def write_in_bulk(disturbance: Disturbance, count: int) -> None:
    """One write of 1,000 relationships after the other. None may fail."""
    client = disturbance.deployment.at_node(OWN)
    send = partial(client.channel.unary_unary(messages.WRITE), metadata=client.metadata, timeout=disturbance.demands.patience)
    for serial in range(count):
        disturbance.tally("bulk write").attempt(
            partial(send, messages.numbered(messages.bulk_write(), serial)), disturbance.demands
        )


def an_import(disturbance: Disturbance) -> None:
    """One import that lasts as long as the disturbance. It must succeed."""
    client, sent = disturbance.deployment.at_node(OWN), 0

    def batches() -> Iterator[bytes]:
        nonlocal sent
        while sent < MAX_IMPORT_BATCHES and not disturbance.is_over.is_set():
            sent += 1
            yield messages.numbered(messages.import_batch(), sent)

    def load() -> None:
        send = client.channel.stream_unary(f"{messages.PERMISSIONS}ImportBulkRelationships")
        response = ImportBulkRelationshipsResponse.FromString(send(batches(), metadata=client.metadata, timeout=600))
        expect("imported relationships", response.num_loaded, 1000 * sent)
        disturbance.notes.append(f"{response.num_loaded} relationships were imported")

    disturbance.in_background(partial(disturbance.tally("import").attempt, load, disturbance.demands))


def large_deletions(disturbance: Disturbance) -> None:
    """Imports nearly 100,000 relationships and deletes them in one atomic write, again and again. Both must succeed."""
    client, batches = disturbance.deployment.at_node(OWN), 100
    options = {"metadata": client.metadata, "timeout": 600}

    def load(serials: range) -> None:
        send = client.channel.stream_unary(f"{messages.PERMISSIONS}ImportBulkRelationships")
        send((messages.numbered(messages.import_batch(), serial) for serial in serials), **options)

    def delete(prefix: str) -> None:
        matching = v1.RelationshipFilter(resource_type="log", optional_resource_id_prefix=prefix)
        response = client.permissions.DeleteRelationships(v1.DeleteRelationshipsRequest(relationship_filter=matching), **options)
        expect("deleted relationships", response.relationships_deleted_count, 999 * batches)

    def repeat() -> None:
        for number in itertools.takewhile(lambda _: not disturbance.is_over.is_set(), itertools.count()):
            serials = range(number * batches, (number + 1) * batches)
            disturbance.tally("import").attempt(partial(load, serials), disturbance.demands)
            # The serial numbers of one import differ only in their last two digits.
            disturbance.tally("deletion").attempt(partial(delete, f"{number:06}"), disturbance.demands)

    disturbance.in_background(repeat)


def keep_bulk_writes_open(disturbance: Disturbance, count: int, metadata: Sequence[tuple[str, str]] = ()) -> None:
    """Once a second, replaces the writes that have ended. The node may refuse them."""
    clients = [disturbance.deployment.at_node(OWN) for _ in range(8)]

    def start(serial: int) -> grpc.Future:
        client, request = clients[serial % len(clients)], messages.numbered(messages.bulk_write(), serial)
        return client.channel.unary_unary(messages.WRITE).future(request, metadata=[*client.metadata, *metadata], timeout=60)

    def keep_open() -> None:
        serials, ends, longest = itertools.count(), Counter[str](), 0.0
        writes: list[tuple[grpc.Future, float]] = []
        while not disturbance.is_over.is_set():
            writes += [(start(next(serials)), time.monotonic()) for _ in range(count - len(writes))]
            disturbance.is_over.wait(1)
            ended = [write for write, _ in writes if write.done()]
            ends.update(write.code().name for write in ended)
            writes = [(write, since) for write, since in writes if write not in ended]
            longest = max([longest, *(time.monotonic() - since for _, since in writes)])
        for write, _ in writes:
            write.cancel()
        disturbance.notes.append(f"bulk writes waited up to {longest:.0f} s; {len(writes)} were open at the end; {dict(ends)}")

    disturbance.in_background(keep_open)


def writes_without_a_quorum(disturbance: Disturbance) -> None:
    for number in disturbance.deployment.numbers[1:]:
        node = disturbance.deployment.processes[number]
        node.send_signal(signal.SIGSTOP)
        disturbance.callback(node.send_signal, signal.SIGCONT)
    keep_bulk_writes_open(disturbance, 200)


def writes_that_await_an_edge(disturbance: Disturbance) -> None:
    """A third edge is frozen most of the time. Writes wait for an edge only while its lease lasts, so it may renew that."""
    deployment = disturbance.deployment
    deployment.start_edge("frozen", OWN)
    deployment.await_output("edge-frozen", "ready ")
    edge = deployment.processes["edge-frozen"]

    def freeze() -> None:
        while not disturbance.is_over.is_set():
            edge.send_signal(signal.SIGSTOP)
            disturbance.is_over.wait(2.5)
            edge.send_signal(signal.SIGCONT)
            disturbance.is_over.wait(0.5)

    disturbance.in_background(freeze)
    keep_bulk_writes_open(disturbance, 64, [("quorate-await", "required")])
