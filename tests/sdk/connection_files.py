"""Scenarios for the connection files for Go and Java, besides the table of failures.

Their drivers' `connect` also has the option `health_checks`, and their `watch` without `after` begins with a snapshot. That
call also has `types`, and `filters` with the resource type of each filter.
"""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack

from calls import ANN, Store, next_updates
from drivers import Handle, raises
from failover import succeeds_once
from failures import CHECK, LARGE, VIEWER, await_not_ready, await_prompt_checks, in_cluster, partitioned
from faults import Scenario, together, with_each
from harness import KEY, Cluster, call, free_ports, wait_for
from relay import Call, Relay, cut_after, freeze, lose_request, reset_when_idle, time_out


@with_each
def a_callers_deadline_limits_all_attempts(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        client.check(*ANN)
        for fault in freeze, lose_request:
            relay.script(CHECK, then=fault)
            start = time.monotonic()
            with raises("Unavailable"):
                client.check(*ANN, timeout=0.5)
            # Without the deadline, the attempts would go on for 20 seconds.
            assert time.monotonic() - start < 15


@with_each
def the_first_call_waits_for_no_txt_record(store: Store) -> None:
    """The name server of the driver for Go never answers that query."""
    store.driver.resolve("quiet.test", "127.0.0.1")
    succeeds_once(lambda: not store.connect(endpoints=f"quiet.test:{store.cluster.clients[0]}").check(*ANN, timeout=3))


@with_each
def only_a_list_has_health_checks_by_default(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:
        store.connect(one.port).check(*ANN)
        assert [it.method for it in one.calls if it.method != CHECK] == []
        store.connect(one.port, other.port).check(*ANN)
        wait_for("two health checks", lambda: all("Watch" in [it.method for it in each.calls] for each in (one, other)))


@with_each
def a_watch_begins_with_a_whole_snapshot_or_raises(store: Store) -> None:
    store.client.grant(*VIEWER)
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        # The snapshot is one message, and a checkpoint follows.
        relay.script("Watch", lose_request, cut_after(2))
        changes = client.watch()
        assert next_updates(changes, 1) == ["touch note:1#viewer@user:ann"]
        store.client.revoke(*VIEWER)
        assert next_updates(changes, 1) == ["delete note:1#viewer@user:ann"]
        changes.close()

        store.client.grant(*VIEWER)
        relay.script("Watch", cut_after(1))
        with raises("Unavailable"):
            client.watch().next(2)
    with raises("Refused", code="INVALID_ARGUMENT"):
        store.client.watch(after="nonsense").next(1)


@with_each
def a_watch_does_not_resume_in_another_history(store: Store) -> None:
    def after_a_rollback(call: Call) -> Iterator[bytes]:
        """To the node, the hash that the watch has followed is now that of another history."""
        call.headers[:] = [(name, "0" * 16 if name.endswith("history-hash") and value else value) for name, value in call.headers]
        return call.forward()

    store.client.grant(*VIEWER)
    with Relay(store.cluster.clients[0]) as relay:
        relay.script("Watch", cut_after(2), then=after_a_rollback)
        changes = store.connect(relay.port).watch()
        assert next_updates(changes, 1) == ["touch note:1#viewer@user:ann"]
        store.client.revoke(*VIEWER)
        with raises("Refused", code="OUT_OF_RANGE"):
            next_updates(changes, 1)


@with_each
def a_watch_ends_when_its_connection_is_closed(store: Store) -> None:
    store.client.grant(*VIEWER)
    for health_checks in False, True:
        client = store.connect(store.cluster.clients[0], health_checks=health_checks)
        changes = client.watch()
        assert next_updates(changes, 1)
        store.driver.clients.remove(client)
        client.close()
        start = time.monotonic()
        with raises("Unavailable"):
            next_updates(changes, 1)
        # The retries would go on for a minute.
        assert time.monotonic() - start < 45


@with_each
def a_transaction_over_4_mib_arrives(store: Store) -> None:
    count, viewers = 2500, store.cluster.folder / f"{store.name}.txt"
    viewers.write_text("".join(f"note:{number:01000}#viewer@user:{number:01000}\n" for number in range(count)))
    store.command("relationship", "import", str(viewers))
    changes = store.client.watch(after=store.client.grant("note:1", "owner", "user:ann")["zookie"])
    every_viewer = {"relationshipFilter": {"resourceType": "note", "optionalRelation": "viewer"}}
    gateway, metadata = store.cluster.gateways[0], {"quorate-store": store.name, "grpc-timeout": "60S"}
    status, answer = call(gateway, "POST", "/v1/relationships/delete", every_viewer, 60, KEY, metadata=metadata)
    assert status == 200, answer
    assert len(next_updates(changes, 1)) == count
    changes.close()


@with_each
def a_watch_raises_after_a_minute_without_a_node_but_outlasts_an_idle_cluster(store: Store) -> None:
    start = store.client.grant(*VIEWER)["zookie"]
    with Relay(store.cluster.clients[0]) as proxy:
        # These take more than a minute, and none has a message.
        proxy.script("Watch", *[reset_when_idle] * 40)
        idle = [store.client.watch(after=start), store.connect(proxy.port).watch(after=start)]
        with raises("Unavailable"):
            store.connect(*free_ports(1)).watch(after=start).next(1)
        store.client.revoke(*VIEWER)
        for changes in idle:
            assert next_updates(changes, 1) == ["delete note:1#viewer@user:ann"]
            changes.close()


def a_watch_raises_if_streams_time_out_for_35_seconds_during_a_change(shared: list[Store]) -> None:
    """Also during a snapshot, and with a key that may only watch one type."""
    folder, binary = shared[0].cluster.folder, shared[0].cluster.binary
    keys, limits = folder / "watching-keys.toml", ["--scope=read", "--only-type=note", "--only-call=Watch"]
    create = [binary, "key", "create", "notes", *limits, f"--append-to={keys}", "--json"]
    limited = json.loads(subprocess.run(create, check=True, capture_output=True).stdout)["key"]

    def watch(store: Store) -> None:
        start = store.client.grant(*VIEWER)["zookie"]
        store.client.grant(*LARGE)
        after, notes = {"after": start}, ["note"]
        with ExitStack() as stack:
            watches = []
            for key, options in (KEY, after), (KEY, {}), (limited, after | {"types": notes}), (limited, after | {"filters": notes}):
                proxy, probes = stack.enter_context(Relay(store.cluster.clients[0])), 1 if options else 0
                # A stream, the probe, which a snapshot does not need, and streams for 35 seconds. Then the change would arrive.
                proxy.script("Watch", *[time_out] * (1 + probes + 7))
                watches.append((proxy, probes, store.connect(proxy.port, key=key).watch(**options)))
            for proxy, probes, changes in watches:
                with raises("Unavailable", code="UNAVAILABLE"):
                    changes.next(1)
                assert sum(b"quorate-watch-probe" in it.request for it in proxy.calls) == probes
                # The last stream takes another five seconds.
                assert proxy.calls[-1].arrived_at - proxy.calls[0].arrived_at > 30

    with Cluster(folder / "watching", binary, 1, [f"--key-file={keys}"]) as cluster:
        with_each(watch)(in_cluster(cluster, shared))


@with_each
def a_quiet_watch_outlasts_streams_that_time_out(store: Store) -> None:
    start = store.client.grant(*VIEWER)["zookie"]
    with Relay(store.cluster.clients[0]) as proxy:
        proxy.script("Watch", then=time_out)
        changes = store.connect(proxy.port).watch(after=start)
        wait_for("three streams, with a probe after each of the first two", lambda: len(proxy.calls) >= 5)
        store.client.revoke(*VIEWER)
        assert next_updates(changes, 1) == ["delete note:1#viewer@user:ann"]
        changes.close()


def watches_and_a_name_with_health_checks_leave_a_node_that_is_cut_off(shared: list[Store]) -> None:
    with partitioned(shared) as (cluster, follower, stores):
        [port], hosts = free_ports(1), [f"127.0.0.{number + 2}" for number in cluster.numbers]
        one, two, three = (Relay(node, f"{host}:{port}") for node, host in zip(cluster.clients, hosts, strict=True))

        def watch_at_the_follower(store: Store) -> tuple[Store, Handle, Handle]:
            store.driver.resolve("healthy.test", *hosts)
            client = store.connect(endpoints=f"healthy.test:{port}", health_checks=True)
            start, relay = client.grant(*VIEWER)["zookie"], (one, two, three)[follower]

            def lands_there() -> Handle | None:
                before = len(watches_of(relay, store))
                changes: Handle = client.watch(after=start)
                assert next_updates(changes, 1)
                if len(watches_of(relay, store)) > before:
                    return changes
                changes.close()
                return None

            client.revoke(*VIEWER)
            return store, client, wait_for("a watch at the follower", lands_there)

        def go_on(watching: tuple[Store, Handle, Handle]) -> None:
            _, client, changes = watching
            await_prompt_checks(client)
            client.grant("note:2", "viewer", "user:ann")
            assert next_updates(changes, 1) == ["touch note:2#viewer@user:ann"]
            changes.close()

        with one, two, three:
            watching = together(stores, watch_at_the_follower)
            with cluster.cut_off(follower):
                await_not_ready(cluster, follower)
                together(watching, go_on)


def watches_of(relay: Relay, store: Store) -> list[Call]:
    """The request of a health check, which has the method Watch too, is empty."""
    return [it for it in relay.calls if it.method == "Watch" and it.request and it.metadata["quorate-store"] == store.name]


SCENARIOS: list[Scenario] = [
    a_callers_deadline_limits_all_attempts,
    the_first_call_waits_for_no_txt_record,
    only_a_list_has_health_checks_by_default,
    a_watch_begins_with_a_whole_snapshot_or_raises,
    a_watch_does_not_resume_in_another_history,
    a_watch_ends_when_its_connection_is_closed,
    a_transaction_over_4_mib_arrives,
    a_watch_raises_after_a_minute_without_a_node_but_outlasts_an_idle_cluster,
    a_watch_raises_if_streams_time_out_for_35_seconds_during_a_change,
    a_quiet_watch_outlasts_streams_that_time_out,
    watches_and_a_name_with_health_checks_leave_a_node_that_is_cut_off,
]
