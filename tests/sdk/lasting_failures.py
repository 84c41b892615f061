"""The part of the table of failures that waits for the timers of clients and nodes. main.py runs it beside the other scenarios."""

import math
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import repeat
from secrets import token_urlsafe
from typing import Any

from balancer import Balancer
from calls import ANN, SCHEMA, Store, next_updates
from drivers import LACKS, PACKAGES, Failure, Handle, fn
from failures import LARGE, VIEWER, in_cluster, partitioned
from faults import Scenario, together, with_each
from harness import Cluster, free_ports, wait_for
from relay import Call, Relay, cut_after, divert_to, freeze, pass_on, time_out

# A driver that waits for a change takes no other call.
REVOKE = "relationship", "delete", "note:1#viewer@user:ann"
GRANTED, REVOKED = ["touch note:1#viewer@user:ann"], ["delete note:1#viewer@user:ann"]


@contextmanager
def started(steps: Sequence[Callable[[], Any]]) -> Iterator[list[Future[Any]]]:
    """Runs the steps during the block, and waits for them at its end."""
    with ThreadPoolExecutor(len(steps)) as threads:
        yield [threads.submit(step) for step in steps]


def unfinished(stores: list[Store], steps: list[Future[Any]], seconds: float) -> list[str]:
    """The drivers whose step has not ended after this time."""
    wait(steps, seconds)
    return [store.driver.name for store, step in zip(stores, steps, strict=True) if not step.done()]


def running_watches(store: Store, *endpoints: list[int]) -> list[Handle]:
    """For each list of ports, a watch with the default timeouts that has received Ann's grant."""
    start = store.client.grant("note:start", "viewer", "user:ann")["zookie"]
    watches = [store.connect(*ports, timeouts={}).watch(after=start) for ports in endpoints]
    store.client.grant(*VIEWER)
    assert next_of_each(watches) == [GRANTED] * len(watches)
    return watches


def next_of_each(watches: list[Handle]) -> list[list[str]]:
    return [next_updates(changes, 1) for changes in watches]


def first_ready(cluster: Cluster, number: int, otherwise: int) -> int:
    """The port of this node while it is ready."""
    return cluster.clients[number] if cluster.figures(number).get("quorate_ready") else otherwise


def a_watch_behind_a_balancer_leaves_a_node_that_is_cut_off(shared: list[Store]) -> None:
    """The node ends the stream once it is stale. One balancer routes connections, and one routes calls."""
    with partitioned(shared) as (cluster, follower, stores):
        healthy, [later] = (follower + 1) % 3, free_ports(1)
        route = partial(first_ready, cluster, follower, cluster.clients[healthy])

        def watches_of(store: Store) -> list[Handle]:
            # Also without a balancer. The connection files need health checks for that: see connection_files.py.
            listed = [[cluster.clients[follower], later]] if store.driver.has("floors") else []
            return running_watches(store, [of_connections.port], [of_calls.port], *listed)

        with Balancer(route) as of_connections, Relay(cluster.clients[healthy]) as of_calls, ExitStack() as reading:
            of_calls.script("Watch", then=lambda call: divert_to(route())(call))
            watches = together(stores, watches_of)
            reading.enter_context(Balancer(lambda: cluster.clients[healthy], later))
            with cluster.cut_off(follower):
                deadline = time.monotonic() + 60
                steps = reading.enter_context(started([partial(next_of_each, each) for each in watches]))
                for store in stores:
                    cluster.command(healthy, *REVOKE, "--no-wait", "--store", store.name, "--timeout", "60s")
                assert not (stuck := unfinished(stores, steps, deadline - time.monotonic())), f"no revocation for {stuck}"
        for each, step in zip(watches, steps, strict=True):
            assert step.result() == [REVOKED] * len(each)
            for changes in each:
                changes.close()


def a_quiet_watch_keeps_its_stream_and_outlasts_the_loss_of_the_quorum(shared: list[Store]) -> None:
    """Each new stream would be a line in the audit log, and each other call would count against a rate limit."""
    with partitioned(shared) as (cluster, follower, stores), ExitStack() as stack:
        relays = {store.name: stack.enter_context(Relay(cluster.clients[follower])) for store in stores}
        repeated: set[str] = set()

        def note_repetitions(call: Call) -> Iterator[bytes]:
            last = None
            for message in call.forward():
                if message == last:
                    repeated.add(call.metadata["quorate-store"])
                yield (last := message)

        def calls_of(*methods: str) -> dict[str, int]:
            return {name: sum(it.method in methods for it in relay.calls) for name, relay in relays.items()}

        for relay in relays.values():
            relay.script("Watch", note_repetitions)
        watches = together(stores, lambda store: running_watches(store, [relays[store.name].port])[0])
        with started([partial(next_updates, changes, 1) for changes in watches]) as steps:
            try:
                wait_for("a repeated checkpoint", lambda: repeated == set(relays), seconds=120)
                assert len(unfinished(stores, steps, 2)) == len(stores), "a watch has failed, or has repeated a change"
                assert set(calls_of("Watch", "GetFloors").values()) == {1}, calls_of("Watch", "GetFloors")
                with cluster.cut_off(*cluster.numbers):
                    wait_for("the node has ended each watch", lambda: min(calls_of("Watch").values()) > 1)
            finally:
                for number in cluster.numbers:
                    cluster.await_ready(number)
                for store in stores:
                    store.command(*REVOKE)
        assert [step.result() for step in steps] == [REVOKED] * len(stores)
        for changes in watches:
            changes.close()


def a_ban_outwaits_a_node_that_is_cut_off(shared: list[Store]) -> None:
    """The clients have their default settings. The wait is longer than the timeout of other calls."""
    with partitioned(shared) as (cluster, follower, stores):
        healthy = [port for number, port in enumerate(cluster.clients) if number != follower]

        def prepare(store: Store) -> tuple[Handle, Handle]:
            store.client.grant(*VIEWER, wait=True)
            reader = store.connect(cluster.clients[follower], consistency="fast")
            assert reader.check(*ANN) is True
            return store.connect(*healthy, timeouts={}), reader

        def ban(clients: tuple[Handle, Handle]) -> None:
            writer, reader = clients
            writer.grant("note:1", "banned", "user:ann")
            with suppress(Failure):
                assert reader.check(*ANN, timeout=1) is False

        clients = together(stores, prepare)
        with cluster.cut_off(follower):
            together(clients, ban)


def only_revocations_wait_unless_the_caller_chooses(shared: list[Store]) -> None:
    """These nodes may be an hour behind. So while one of them is down, a write that waits fails, and any other succeeds."""

    def is_waiting(write: Callable[[], object]) -> bool:
        try:
            write()
        except Failure as failure:
            # On a busy machine, so short a deadline can end before the write is stored.
            assert failure.fields["type"] in ("NotEnforced", "Unavailable"), failure
            return bool(failure.fields["type"] == "NotEnforced")
        raise AssertionError("the write has not waited")

    def write_each_way(store: Store) -> None:
        usual, never, hasty = (store.connect(*alive, **it) for it in (dict[str, Any](), {"wait": False}, {"timeout": 2, "wait_timeout": 2}))
        usual.grant(*VIEWER)
        revocations: list[Callable[..., object]] = [
            lambda client, **options: client.grant("note:1", "banned", "user:ann", **options),
            lambda client, **options: client.revoke(*VIEWER, **options),
            lambda client, **options: client.delete_relationships(fn.matching(resource="note:1"), **options),
            lambda client, **options: client.suspend("user:ann", reason="test", **options),
            lambda client, **options: client.write_schema(SCHEMA.replace("(viewer + owner)", "owner"), **options),
        ]
        # In Rust, only a `Write` has the option.
        for revoke in revocations if store.driver.is_package else revocations[:2]:
            revoke(usual, wait=False)
        for revoke in revocations:
            revoke(never)
            # A repetition changes nothing, and still waits for the first write.
            wait_for("NotEnforced", partial(is_waiting, partial(revoke, hasty)))
        wait_for("NotEnforced", partial(is_waiting, lambda: hasty.grant("note:2", "viewer", "user:ann", wait=True)))

    with Cluster(shared[0].cluster.folder / "lenient", shared[0].cluster.binary, flags=["--max-staleness-ms=3600000"]) as cluster:
        stores = in_cluster(cluster, shared)
        follower = (wait_for("a leader", cluster.leader)[0] + 1) % 3
        alive = [port for number, port in enumerate(cluster.clients) if number != follower]
        cluster.kill(follower)
        with_each(write_each_way)(stores)


def a_suspension_gets_past_a_leader_that_is_cut_off(shared: list[Store]) -> None:
    """The leader holds the call. A client has its default timeouts, and either two endpoints or one balancer."""
    with partitioned(shared) as (cluster, _, stores):
        together(stores, lambda store: store.client.grant(*VIEWER))
        for is_balanced in False, True:
            leader = wait_for("a leader", cluster.leader)[0]
            with ExitStack() as stack:
                suspensions = [prepare_suspension(stack, store, leader, is_balanced) for store in stores]
                with cluster.cut_off(leader):
                    together(suspensions, lambda suspend: suspend())
            cluster.await_ready(leader)
            together(stores, lambda store: store.client.resume("user:ann"))


def prepare_suspension(stack: ExitStack, store: Store, leader: int, is_balanced: bool) -> Callable[[], None]:
    """Connects a client whose first attempt of a suspension will reach the leader."""
    cluster = store.cluster
    healthy = cluster.clients[(leader + 1) % 3]
    one, other = (stack.enter_context(Relay(healthy)) for _ in range(2))
    if is_balanced:
        ports = [stack.enter_context(Balancer(partial(first_ready, cluster, leader, one.port))).port]
    else:
        ports = [one.port, other.port]
        one.script("Suspend", divert_to(cluster.clients[leader]))
        other.script_like(one)
    client = store.connect(*ports, timeouts={})
    assert client.check(*ANN) is True

    def suspend() -> None:
        start = time.monotonic()
        client.suspend("user:ann", reason="token stolen")
        arrivals = sorted(it.arrived_at - start for it in one.calls + other.calls if it.method == "Suspend")
        # The healthy nodes have a leader by then. How soon they deny depends on the machine, not on the client.
        assert arrivals[0 if is_balanced else 1] < 19, (store.driver.name, arrivals)
        assert store.connect(healthy, consistency="fast").check(*ANN) is False

    return suspend


@with_each
def a_change_that_is_too_large_for_a_slow_link_arrives_or_the_watch_fails(store: Store) -> None:
    """The change needs a minute, and the answers to a client's pings wait behind it."""
    count = 120
    with Balancer(lambda: store.cluster.clients[0]) as link:
        [changes] = running_watches(store, [link.port])
        link.bytes_per_second = 4000
        # Random ids, since a node compresses its responses.
        viewers = [f"note:{token_urlsafe(750)}#viewer@user:{token_urlsafe(750)}" for _ in range(count)]
        store.command("relationship", "touch", *viewers)
        with started([partial(next_updates, changes, 1)]) as [step]:
            stuck, link.bytes_per_second = unfinished([store], [step], 240), math.inf
        assert not stuck, "neither the change nor an error"
        try:
            assert len(step.result()) == count
        except Failure as failure:
            assert failure.fields["type"] == "Unavailable", failure
        changes.close()


@with_each
def a_watch_outlasts_one_stream_that_times_out_during_each_change(store: Store) -> None:
    """A message ends the wait for a change, so the next timeout needs a new probe."""
    start = store.client.grant(*VIEWER)["zookie"]
    store.client.grant(*LARGE)
    store.client.revoke(*LARGE)
    probe = [] if store.driver.has("floors") else [pass_on]
    with Relay(store.cluster.clients[0]) as proxy:
        # For each change: a stream, the probe, and a stream that brings the change.
        proxy.script("Watch", time_out, *probe, cut_after(1), time_out)
        changes = store.connect(proxy.port).watch(after=start)
        assert [update.split()[0] for update in next_updates(changes, 2)] == ["touch", "delete"]
        assert len(proxy.calls) == 6
        changes.close()


@with_each
def a_watch_outlasts_three_streams_that_time_out_while_a_change_waits(store: Store) -> None:
    """Behind a proxy, streams end like this at a node that is cut off but still ready, while a probe reaches a healthy node."""
    start = store.client.grant(*VIEWER)["zookie"]
    store.client.grant(*LARGE)
    # The probe of a connection file is a watch too.
    timeouts = 3 if store.driver.has("floors") else 4
    with Relay(store.cluster.clients[0]) as proxy:
        proxy.script("Watch", *[time_out] * timeouts)
        changes = store.connect(proxy.port).watch(after=start)
        assert next_updates(changes, 1) == ["touch {}#{}@{}".format(*LARGE)]
        assert sum(it.method == "Watch" for it in proxy.calls) == timeouts + 1
        changes.close()


@with_each
def a_question_for_the_zookie_holds_up_a_watch_only_briefly(store: Store) -> None:
    """A package reads no change while it waits for GetFloors."""
    limits: list[float] = []

    def hold(call: Call) -> Iterator[bytes]:
        limits.append(call.context.time_remaining())
        return freeze(call)

    start = store.client.grant(*VIEWER)["zookie"]
    store.client.grant(*LARGE)
    with Relay(store.cluster.clients[0]) as relay:
        relay.script("Watch", time_out)
        relay.faults["GetFloors"] = repeat(hold)
        changes = store.connect(relay.port).watch(after=start)
        assert next_updates(changes, 1) == ["touch {}#{}@{}".format(*LARGE)]
        # gRPC rounds a timeout up.
        assert max(limits) < 2.5, limits
        changes.close()


def a_quiet_watch_outlasts_a_node_that_freezes_twice(shared: list[Store]) -> None:
    """Two streams in a row time out without a message, but no change is waiting."""
    with Cluster(shared[0].cluster.folder / "freezing", shared[0].cluster.binary, 1) as cluster:
        stores = in_cluster(cluster, shared)
        zookies = [store.client.grant(*VIEWER)["zookie"] for store in stores]
        watches = [store.connect(timeouts={}).watch(after=zookie) for store, zookie in zip(stores, zookies, strict=True)]
        with started([partial(next_updates, changes, 1) for changes in watches]) as steps:
            # The Rust client leaves a silent node after ten seconds. A connection file probes for five before its next stream.
            running = 3 if all(store.driver.has("floors") for store in stores) else 8
            for sent, seconds in [(signal.SIGCONT, running), (signal.SIGSTOP, 13)] * 2:
                cluster.processes[0].send_signal(sent)
                wait(steps, seconds)
            cluster.processes[0].send_signal(signal.SIGCONT)
            for store in stores:
                store.command(*REVOKE)
        assert [step.result() for step in steps] == [REVOKED] * len(stores)
        for changes in watches:
            changes.close()


def with_a_stalled_watch(driver: str) -> list[Scenario]:
    return [
        a_change_that_is_too_large_for_a_slow_link_arrives_or_the_watch_fails,
        *([] if driver == "rust" else [a_watch_outlasts_one_stream_that_times_out_during_each_change]),
        *([a_question_for_the_zookie_holds_up_a_watch_only_briefly] if driver in PACKAGES else []),
        a_quiet_watch_outlasts_a_node_that_freezes_twice,
    ]


def in_a_partition(driver: str) -> list[Scenario]:
    lacking = LACKS.get(driver, set())
    return [
        a_watch_behind_a_balancer_leaves_a_node_that_is_cut_off,
        # The Rust client gives up after two streams, and does not count those that a proxy resets.
        *([] if driver == "rust" else [a_watch_outlasts_three_streams_that_time_out_while_a_change_waits]),
        a_quiet_watch_keeps_its_stream_and_outlasts_the_loss_of_the_quorum,
        *([] if "wait" in lacking else [a_ban_outwaits_a_node_that_is_cut_off, only_revocations_wait_unless_the_caller_chooses]),
        *([] if "suspend" in lacking else [a_suspension_gets_past_a_leader_that_is_cut_off]),
    ]
