"""The disturber that opens more connections than the node's listener accepts."""

import socket
import time
from contextlib import ExitStack, suppress

import grpc
from deployment import OWN
from disturbance import Disturbance
from harness import wait_for
from tally import describe

CONNECTIONS = 32


def full_listener(disturbance: Disturbance) -> None:
    """Clients of one key, each with a watch, and then silent sockets. The node may turn any away, but cut no running watch."""
    deployment, tally = disturbance.deployment, disturbance.tally("running watch")
    with (first := deployment.at_node(OWN)).channel:
        after = first.zookie()
    streams: list[grpc.Call] = []
    turned_away: list[str] = []

    def follow() -> None:
        while not disturbance.is_over.is_set():
            client, begun, is_running = deployment.at_node(OWN), time.monotonic(), False
            streams.append(stream := client.watch(after))
            if disturbance.is_over.is_set():
                stream.cancel()
            with client.channel:
                try:
                    # The writes of the bystanders arrive.
                    for _ in stream:
                        if not is_running:
                            tally.latencies.append(time.monotonic() - begun)
                        is_running = True
                except grpc.RpcError as error:
                    if not is_running:
                        turned_away.append(describe(error))
                    elif not disturbance.is_over.is_set():
                        tally.failures[f"cut with {describe(error)}"] += 1
            disturbance.is_over.wait(1)

    def stay_silent() -> None:
        while not disturbance.is_over.is_set():
            with ExitStack() as sockets:
                with suppress(ConnectionError):
                    for _ in range(CONNECTIONS):
                        sockets.enter_context(socket.create_connection(("127.0.0.1", deployment.clients[0])))
                disturbance.is_over.wait(3)

    def end() -> None:
        disturbance.notes.append(f"{len(turned_away)} connections were turned away")
        for stream in streams:
            stream.cancel()

    disturbance.callback(end)
    # With the connections of the bystanders, these are too many.
    for _ in range(CONNECTIONS):
        disturbance.in_background(follow)
    wait_for("the listener is full", lambda: turned_away or tally.failures)
    disturbance.in_background(stay_silent)
