"""Scenarios for the choice of an endpoint. Relays in front of a healthy node play the slow and the failed nodes."""

import socket
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress

import grpc
from calls import ANN, KEY_HEADER, Store, next_updates
from drivers import Failure, fn, raises
from faults import self_signed
from harness import free_ports, wait_for
from relay import Call, Fault, Relay, answer_after, freeze, lose_request, lose_response, pass_on, refusal, reset_when_idle

CHECK = "CheckPermission"


def succeeds_once(step: Callable[[], bool | None]) -> None:
    """A busy machine can miss a short deadline. A client with the fault misses it every time."""

    def has_succeeded() -> bool:
        with suppress(Failure):
            return step() is not False
        return False

    wait_for("a call with a short timeout", has_succeeded)


def a_short_timeout_reaches_a_second_node(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:

        def past_a_frozen_node(method: str, name: str, *arguments: object) -> bool:
            one.script(method, freeze)
            other.script_like(one)
            client = store.connect(one.port, other.port)
            getattr(client, name)(*arguments, timeout=1)
            return len(one.calls) == len(other.calls) == 1 and one.sent(method, KEY_HEADER) == other.sent(method, KEY_HEADER)

        def behind_one_proxy() -> None:
            one.script("LookupResources", freeze)
            store.connect(one.port).lookup_resources("note", "view", "user:ann", timeout=1).all()

        succeeds_once(lambda: past_a_frozen_node(CHECK, "check", *ANN))
        succeeds_once(lambda: past_a_frozen_node("WriteRelationships", "revoke", "note:1", "viewer", "user:ann"))
        succeeds_once(behind_one_proxy)


def a_slow_call_has_its_whole_timeout(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:
        client = store.connect(one.port, other.port)

        def slow_everywhere() -> None:
            one.script(CHECK, then=answer_after(1.6))
            other.script_like(one)
            client.check(*ANN, timeout=2)

        succeeds_once(slow_everywhere)


def a_steadily_slow_node_gets_each_call_once(store: Store) -> None:
    def refuse_slowly(call: Call) -> Iterator[bytes]:
        time.sleep(0.3)
        return call.forward()

    with Relay(store.cluster.clients[0]) as relay:

        def sends_once() -> bool:
            client = store.connect(relay.port)
            # The first answer is a refusal, and of another method.
            relay.script("WriteRelationships", refuse_slowly)
            with raises("QuorateError", reason="UNKNOWN_DEFINITION"):
                client.grant("memo:1", "viewer", "user:ann")
            relay.script(CHECK, then=answer_after(0.3))
            for _ in range(2):
                client.check(*ANN, timeout=1)
                # Quick answers of another method say nothing about checks.
                for _ in range(5):
                    client.call("ReadSchema")
            return len(relay.sent(CHECK, KEY_HEADER)) == 2

        succeeds_once(sends_once)


def a_quick_node_that_freezes_is_overtaken_within_a_short_timeout(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:

        def is_overtaken() -> bool:
            client = store.connect(one.port, other.port)
            # One slow answer is soon forgotten.
            one.script(CHECK, answer_after(0.5))
            other.script(CHECK, answer_after(0.5))
            assert not any(client.check(*ANN) for _ in range(12))
            one.script(CHECK, freeze)
            other.script_like(one)
            client.check(*ANN, timeout=0.9)
            return len(one.calls) == len(other.calls) == 1

        succeeds_once(is_overtaken)


def a_slow_call_after_quick_ones_has_most_of_its_timeout(store: Store) -> None:
    limits: list[float] = []

    def record_limit(call: Call) -> Iterator[bytes]:
        limits.append(call.context.time_remaining())
        return call.forward()

    with Relay(store.cluster.clients[0]) as relay:
        relay.script(CHECK, then=record_limit)
        client = store.connect(relay.port)
        assert not any(client.check(*ANN, timeout=1000) for _ in range(6))
        # Either the first attempt or the second has time for a call of 800 seconds.
        assert all(max(limit, 1000 - limit) > 810 for limit in limits), limits


def a_slow_creation_does_not_collide_with_itself(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)

        def is_sent_once() -> bool:
            relay.script("CreateStore", answer_after(0.4))
            client.call("CreateStore", {"name": f"slow-{uuid.uuid4().hex}"}, timeout=1)
            return len(relay.sent("CreateStore", KEY_HEADER)) == 1

        succeeds_once(is_sent_once)


def a_refusal_beside_a_running_attempt_has_an_unknown_effect(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:

        def is_refused() -> bool:
            relay.script("WriteRelationships", freeze)
            try:
                store.connect(relay.port).write([fn.touch("memo:1", "viewer", "user:ann")], timeout=1)
            except Failure as failure:
                assert failure.fields["effect"] == "unknown" or not relay.calls, failure
                return bool(failure.fields["reason"] == "UNKNOWN_DEFINITION")
            raise AssertionError("the write has succeeded")

        wait_for("the second attempt is refused", is_refused)


def a_name_with_several_addresses_is_several_nodes(store: Store) -> None:
    node, [port], resolve = store.cluster.clients[0], free_ports(1), store.driver.resolve
    certificate = self_signed(store.cluster.folder / f"{store.name}.pem", "DNS:nodes.test,IP:127.0.0.4")
    failed, healthy, added = (Relay(node, f"127.0.0.{number}:{port}", certificate) for number in (2, 3, 4))
    with failed, healthy, added:
        failed.script(CHECK, then=lose_request)
        resolve("nodes.test", "127.0.0.2", "127.0.0.3")
        client, start = store.connect(endpoints=f"nodes.test:{port}", ca=str(certificate)), time.monotonic()
        wait_for("the failing address has connected", lambda: client.check(*ANN) or bool(failed.calls))
        for _ in range(12):
            client.check(*ANN)
        assert 1 <= len(failed.calls) <= 1 + (time.monotonic() - start) / 10

        resolve("nodes.test", "127.0.0.4")
        healthy.script(CHECK, then=lose_request)
        client.check(*ANN)
        assert {it.authority for it in failed.calls + added.calls} == {f"nodes.test:{port}"}

        # The certificate has this address, but not this name.
        resolve("other.test", "127.0.0.4")
        stranger = store.connect(endpoints=f"other.test:{port}", ca=str(certificate))
        with raises("Unavailable"):
            stranger.check(*ANN, timeout=0.5)
        stranger.close()

        resolve("nodes.test")
        added.script(CHECK, *[lose_request] * 5)
        client.check(*ANN)
        with raises("Unavailable", effect="none"):
            store.connect(endpoints=f"https://nodes.test:{port}").grant("note:1", "viewer", "user:ann", timeout=0.2)


def an_unused_address_family_fails_no_attempt(store: Store) -> None:
    store.driver.resolve("both.test", "::1", "127.0.0.1")
    client = store.connect(endpoints=f"http://both.test:{store.cluster.clients[0]}")
    for _ in range(3):
        with raises("QuorateError", effect="none"):
            client.grant("memo:1", "viewer", "user:ann")


def a_dead_address_of_a_name_gets_no_write(store: Store) -> None:
    node, [port] = store.cluster.clients[0], free_ports(1)
    store.driver.resolve("dead.test", "127.0.0.2", "127.0.0.3", "127.0.0.4")

    def is_refused_without_effect() -> bool:
        client, effects = store.connect(endpoints=f"http://dead.test:{port}"), set()
        with Relay(node, f"127.0.0.3:{port}") as stopping:
            wait_for("each address that listens gets calls", lambda: client.check(*ANN) or bool(stopping.calls))
        store.client.check(*ANN)
        for writer in [client, store.connect(endpoints=f"http://dead.test:{port}")] * 3:
            with raises("QuorateError", reason="UNKNOWN_DEFINITION") as error:
                writer.grant("memo:1", "viewer", "user:ann")
            effects.add(error["effect"])
        return effects == {"none"}

    # On a busy machine, a write can start before its client has seen the connection end.
    with Relay(node, f"127.0.0.4:{port}"):
        assert any(is_refused_without_effect() for _ in range(5))


def a_write_whose_connection_ends_has_an_unknown_effect(store: Store) -> None:
    node, [port] = store.cluster.clients[0], free_ports(1)
    store.driver.resolve("dying.test", "127.0.0.2", "127.0.0.3")
    with Relay(node, f"127.0.0.2:{port}") as dying, Relay(node, f"127.0.0.3:{port}") as other:
        dying.script("WriteRelationships", lose_response(lambda: dying.server.stop(None)))
        other.script("WriteRelationships", then=refusal(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_ARGUMENT"))
        client, effects = store.connect(endpoints=f"http://dying.test:{port}"), []

        def is_stored() -> bool:
            with raises("InvalidRequest") as error:
                client.grant("note:1", "viewer", "user:ann")
            effects.append(error["effect"])
            return bool(store.client.check(*ANN))

        wait_for("a write reaches the dying address", is_stored)
        assert effects[-1] == "unknown" and "unknown" not in effects[:-1]


def a_silent_address_of_a_name_is_skipped(store: Store) -> None:
    port, after = store.cluster.clients[0], store.client.grant("note:2", "viewer", "user:ann")["zookie"]
    store.client.grant("note:1", "viewer", "user:ann")
    store.driver.resolve("silent.test", "127.0.0.2", "127.0.0.1")

    def ends_before_grpc_gives_up_connecting() -> bool:
        start = time.monotonic()
        checker, watcher = (store.connect(endpoints=f"http://silent.test:{port}") for _ in range(2))
        changes = watcher.watch(after=after)
        assert checker.check(*ANN) and checker.check(*ANN) and next_updates(changes, 1)
        changes.close()
        return time.monotonic() - start < 5

    with socket.create_server(("127.0.0.2", port), reuse_port=True):
        succeeds_once(ends_before_grpc_gives_up_connecting)


def a_retry_does_not_wait_for_a_silent_address(store: Store) -> None:
    node, [port] = store.cluster.clients[0], free_ports(1)
    store.driver.resolve("retry.test", "127.0.0.2", "127.0.0.3")

    def ends_before_grpc_gives_up_connecting() -> bool:
        start = time.monotonic()
        relay.script(CHECK, lose_request)
        store.connect(endpoints=f"http://retry.test:{port}").check(*ANN, timeout=30)
        return time.monotonic() - start < 4

    with Relay(node, f"127.0.0.2:{port}") as relay, socket.create_server(("127.0.0.3", port)):
        succeeds_once(ends_before_grpc_gives_up_connecting)


def a_node_that_was_quick_can_freeze(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:
        client = store.connect(one.port, other.port)
        assert not any(client.check(*ANN) for _ in range(6))
        one.script("WriteRelationships", freeze)
        other.script_like(one)
        client.grant("note:1", "viewer", "user:ann", timeout=10, wait=False)
        assert set(one.sent("WriteRelationships", KEY_HEADER)) == set(other.sent("WriteRelationships", KEY_HEADER))


def a_write_that_may_wait_leaves_a_frozen_node_as_early_as_a_check(store: Store) -> None:
    """A fifth of `wait_timeout` is longer than a driver may take for its answer."""
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:
        client = store.connect(one.port, other.port, timeout=2, wait_timeout=10_000)
        for note in range(3):
            client.grant(f"note:{note}", "viewer", "user:ann")
        one.script("WriteRelationships", freeze)
        other.script_like(one)
        client.grant("note:1", "banned", "user:ann")
        # The write also outlasts `timeout`.
        one.script("WriteRelationships", then=answer_after(2.5))
        other.script_like(one)
        client.grant("note:2", "banned", "user:ann")


def a_node_answers_what_the_key_of_an_edge_may_not_read(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as edge, Relay(store.cluster.clients[0]) as node:
        client = store.connect(node.port, edges=[f"127.0.0.1:{edge.port}"])
        narrow = refusal(grpc.StatusCode.PERMISSION_DENIED, "SCOPE_MISSING")
        edge.script(CHECK, narrow)
        assert [client.check(*ANN), client.check(*ANN)] == [False, False] and (len(edge.calls), len(node.calls)) == (2, 1)
        edge.script(CHECK, narrow)
        node.script(CHECK, narrow)
        with raises("KeyRefused", reason="SCOPE_MISSING"):
            client.check(*ANN)


def an_idle_watch_outlasts_the_resets_of_a_proxy(store: Store) -> None:
    after = store.client.grant("note:1", "viewer", "user:ann")["zookie"]
    store.client.grant("note:2", "viewer", "user:ann")
    with Relay(store.cluster.clients[0]) as relay:

        def resumes() -> None:
            relay.script("Watch", reset_when_idle, reset_when_idle)
            assert next_updates(store.connect(relay.port).watch(after=after, timeout=1), 1) == ["touch note:2#viewer@user:ann"]

        succeeds_once(resumes)


def a_repeated_suspend_or_resume_changes_nothing(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        relay.script("Suspend", lose_response(lambda: store.command("subject", "resume", "user:bob")))
        client.suspend("user:bob", reason="mistake")
        client.suspend("user:ann", reason="leave")
        relay.script("Resume", lose_response(lambda: store.command("subject", "suspend", "user:ann", "--reason", "incident")))
        assert client.resume("user:ann")["ended"] == 1
        listed = store.command("subject", "list")
        assert "incident" in listed and "mistake" not in listed, listed


def the_pages_of_a_list_stay_at_one_node_while_it_answers(store: Store) -> None:
    lookup, ids = "LookupResources", [f"{number:04}" for number in range(1001)]
    for part in ids[:600], ids[600:]:
        store.client.write([fn.touch(f"note:{it}", "viewer", "user:ann") for it in part])
    with Relay(store.cluster.clients[0]) as one, Relay(store.cluster.clients[0]) as other:

        def calls_with(*faults: Fault) -> list[int]:
            one.script(lookup, *faults)
            other.script_like(one)
            listed = store.connect(one.port, other.port).lookup_resources("note", "view", "user:ann", timeout=120)
            assert sorted(listed.all()) == ids
            return sorted(len(relay.sent(lookup, KEY_HEADER)) for relay in (one, other))

        assert calls_with() == [0, 2]
        assert calls_with(pass_on, lose_request) == [1, 2]


SCENARIOS = [
    the_pages_of_a_list_stay_at_one_node_while_it_answers,
    a_short_timeout_reaches_a_second_node,
    a_slow_call_has_its_whole_timeout,
    a_steadily_slow_node_gets_each_call_once,
    a_quick_node_that_freezes_is_overtaken_within_a_short_timeout,
    a_slow_call_after_quick_ones_has_most_of_its_timeout,
    a_slow_creation_does_not_collide_with_itself,
    a_refusal_beside_a_running_attempt_has_an_unknown_effect,
    a_name_with_several_addresses_is_several_nodes,
    an_unused_address_family_fails_no_attempt,
    a_dead_address_of_a_name_gets_no_write,
    a_write_whose_connection_ends_has_an_unknown_effect,
    a_silent_address_of_a_name_is_skipped,
    a_retry_does_not_wait_for_a_silent_address,
    a_node_that_was_quick_can_freeze,
    a_write_that_may_wait_leaves_a_frozen_node_as_early_as_a_check,
    a_node_answers_what_the_key_of_an_edge_may_not_read,
    an_idle_watch_outlasts_the_resets_of_a_proxy,
    a_repeated_suspend_or_resume_changes_nothing,
]
