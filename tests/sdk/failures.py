"""The table of failures that every client goes through: the packages, the Rust client, and the connection files for Go and Java."""

import itertools
import signal
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import faults
import grpc
from calls import ANN, KEY_HEADER, Store, next_updates
from drivers import Failure, Handle, raises
from faults import Scenario, together, with_each, work
from harness import Cluster, PartitionedCluster, free_ports, wait_for
from relay import Relay, cut_after, lose_request, lose_response, pass_on

CHECK, WRITE = "CheckPermission", "WriteRelationships"
VIEWER = ("note:1", "viewer", "user:ann")
# A relationship whose change `time_out` does not pass on.
LARGE = (f"note:{'1' * 1000}", "viewer", "user:ann")
# A node that is cut off holds a call for longer than this, with every client.
HELD_SECONDS = 1.8


def in_cluster(cluster: Cluster, stores: list[Store]) -> list[Store]:
    cluster.form()
    return together(stores, lambda store: Store(store.driver, cluster, store.name))


@contextmanager
def partitioned(stores: list[Store]) -> Iterator[tuple[PartitionedCluster, int, list[Store]]]:
    """A cluster of its own, one of its followers, and a store for each driver."""
    shared = stores[0].cluster
    with PartitionedCluster(shared.folder / f"partitioned-{stores[0].name}", shared.binary) as cluster:
        stores = in_cluster(cluster, stores)
        yield cluster, (wait_for("a leader", cluster.leader)[0] + 1) % 3, stores


def await_not_ready(cluster: Cluster, number: int) -> None:
    wait_for(f"node {number} is not ready", lambda: cluster.figures(number).get("quorate_ready") == 0)


def await_prompt_checks(client: Handle) -> None:
    def is_prompt() -> bool:
        start = time.monotonic()
        client.check(*ANN)
        return time.monotonic() - start < HELD_SECONDS

    wait_for("six checks in a row that no node holds", lambda: all(is_prompt() for _ in range(6)))


def calls_leave_a_node_that_is_cut_off(shared: list[Store]) -> None:
    """The node keeps its connections, and answers pings. The clients have their default timeouts."""
    with partitioned(shared) as (cluster, follower, stores):
        follower_first = [cluster.clients[(follower + step) % 3] for step in range(3)]
        clients = together(stores, lambda store: store.connect(*follower_first, timeouts={}))
        together(clients, lambda client: work(client, "before"))
        with cluster.cut_off(follower):
            together(clients, lambda client: work(client, "cut"))
            await_not_ready(cluster, follower)
            together(clients, await_prompt_checks)


def calls_reach_a_node_while_none_is_ready(stores: list[Store]) -> None:
    """During its shutdown delay, a node is not ready, and still answers."""
    shared = stores[0].cluster
    with Cluster(shared.folder / "stopping", shared.binary, 1) as cluster:
        cluster.environment["QUORATE_CLIENT_SHUTDOWN_DELAY_MS"] = "60000"
        stores = in_cluster(cluster, stores)
        endpoints = [f"{host}:{cluster.clients[0]}" for host in ("127.0.0.1", "localhost")]
        running = together(stores, lambda store: store.connect(endpoints=endpoints, consistency="fast"))
        together(running, lambda client: client.grant(*VIEWER))
        cluster.processes[0].terminate()
        await_not_ready(cluster, 0)
        new = together(stores, lambda store: store.connect(endpoints=endpoints, consistency="fast"))
        assert all(together(new + running, lambda client: all(client.check(*ANN) for _ in range(3))))


@with_each
def a_write_whose_answer_is_lost_takes_effect_once(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        revoked_meanwhile = lose_response(lambda: store.command("relationship", "delete", "note:1#viewer@user:ann"))
        relay.script(WRITE, revoked_meanwhile, lambda call: call.fail(grpc.StatusCode.DEADLINE_EXCEEDED))
        client.grant(*VIEWER)
        keys = relay.sent(WRITE, KEY_HEADER)
        assert len(keys) >= 3 and set(keys) == {str(uuid.UUID(keys[0], version=4))} and client.check(*ANN) is False, keys

        for write, key in (client.grant, "job-7"), (client.revoke, "job-8"):
            relay.script(WRITE, lose_response())
            write(*VIEWER, idempotency_key=key)
            assert set(relay.sent(WRITE, KEY_HEADER)) == {key}


@with_each
def calls_follow_names_to_their_new_addresses(store: Store) -> None:
    node, [port], resolve = store.cluster.clients[0], free_ports(1), store.driver.resolve

    def move(first: str, second: str) -> None:
        resolve("all.test", first, second)
        resolve("first.test", first)
        resolve("second.test", second)

    def is_answered(client: Handle) -> bool:
        with suppress(Failure):
            return client.check(*ANN, timeout=3) is False
        return False

    move("127.0.0.2", "127.0.0.3")
    forms = [f"http://all.test:{port}"], [f"http://first.test:{port}", f"http://second.test:{port}"]
    with Relay(node, f"127.0.0.2:{port}"), Relay(node, f"127.0.0.3:{port}"):
        clients = [store.connect(endpoints=endpoints) for endpoints in forms]
        assert not any(client.check(*ANN) for client in clients)
    move("127.0.0.4", "127.0.0.5")
    with Relay(node, f"127.0.0.4:{port}"), Relay(node, f"127.0.0.5:{port}"):
        # gRPC for Go and the JVM keep an address for 30 seconds.
        wait_for("the new addresses answer", lambda: all(map(is_answered, clients)), seconds=90)


@with_each
def no_call_fails_behind_a_balancer_with_a_dead_server(store: Store) -> None:
    """The balancer has no retries and no health checks: every second request fails, also a client's probe."""
    with Relay(store.cluster.clients[0]) as balancer:
        turns = itertools.cycle([lose_request, pass_on])
        balancer.faults = dict.fromkeys([CHECK, WRITE, "Check", "Watch"], turns)
        work(store.connect(balancer.port, timeout=30), "balanced")


@with_each
def a_list_that_breaks_is_whole_or_raises(store: Store) -> None:
    work(store.client, "")
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        relay.script("LookupResources", cut_after(1), cut_after(1, grpc.StatusCode.INTERNAL))
        assert sorted(client.lookup_resources("note", "view", "user:ann").all()) == ["0", "1", "2"]
        relay.script("LookupResources", cut_after(1), then=lose_request)
        with raises("Unavailable"):
            client.lookup_resources("note", "view", "user:ann", timeout=1).all()


@with_each
def a_watch_that_breaks_misses_and_repeats_nothing(store: Store) -> None:
    start = store.client.grant("note:start", "viewer", "user:ann")["zookie"]
    work(store.client, "")
    with Relay(store.cluster.clients[0]) as relay:
        relay.script("Watch", lose_request, cut_after(1, grpc.StatusCode.INTERNAL), cut_after(1))
        changes = store.connect(relay.port).watch(after=start)
        assert next_updates(changes, 3) == [f"touch note:{number}#viewer@user:ann" for number in range(3)]
        changes.close()


def a_watch_leaves_a_node_that_is_frozen_or_cut_off(shared: list[Store]) -> None:
    """A node that is cut off ends the stream. A frozen node keeps the stream open."""
    with partitioned(shared) as (cluster, follower, [store]):
        follower_first = [cluster.clients[(follower + step) % 3] for step in range(3)]
        writer = store.connect(*follower_first[1:])

        def receive_news(changes: Handle, name: str) -> None:
            work(writer, name)
            assert next_updates(changes, 3) == [f"touch note:{name}{number}#viewer@user:ann" for number in range(3)]

        def watch_at_the_follower(name: str) -> Handle:
            changes: Handle = store.connect(*follower_first).watch(after=writer.grant(*VIEWER)["zookie"])
            receive_news(changes, name)
            return changes

        changes = watch_at_the_follower("connected")
        with cluster.cut_off(follower):
            receive_news(changes, "cut")
        cluster.await_ready(follower)
        changes = watch_at_the_follower("running")
        cluster.processes[follower].send_signal(signal.SIGSTOP)
        receive_news(changes, "frozen")
        cluster.processes[follower].send_signal(signal.SIGCONT)


SCENARIOS: list[Scenario] = [
    a_write_whose_answer_is_lost_takes_effect_once,
    no_call_fails_behind_a_balancer_with_a_dead_server,
    a_list_that_breaks_is_whole_or_raises,
    a_watch_that_breaks_misses_and_repeats_nothing,
    calls_follow_names_to_their_new_addresses,
    calls_reach_a_node_while_none_is_ready,
    calls_leave_a_node_that_is_cut_off,
    faults.no_call_fails_while_a_node_is_frozen,
    faults.no_call_fails_when_the_leader_is_killed,
    faults.an_outage_raises_and_the_client_recovers,
]
