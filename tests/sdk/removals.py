"""Scenarios for the calls that take access away, and for reading what is left, with the packages and the Rust client."""

from urllib.parse import unquote

from calls import ANN, IF_REVOKING, KEY_HEADER, NEVER, SCHEMA, Store, waits_for
from drivers import fn, raises
from relay import Relay, cut_after, lose_response, pass_on

VIEWER = ("note:1", "viewer", "user:ann")


def authorize_fails_unless_the_check_allows(store: Store) -> None:
    client = store.client
    with raises("Denied", missing_context=[]) as error:
        client.authorize(*ANN)
    assert all(part in error["message"] for part in ANN)
    client.grant(*VIEWER, caveat="below", caveat_context={"most": 10})
    with raises("Denied", missing_context=["amount"]):
        client.authorize(*ANN)
    assert client.authorize(*ANN, context={"amount": 5}) is None
    zookie = client.write_schema(SCHEMA.replace("(viewer + owner)", "owner"))["zookie"]
    with raises("Denied"):
        client.authorize(*ANN, context={"amount": 5}, at_least=zookie)
    with raises("InvalidRequest", effect="none"):
        client.write_schema("definition {")


def a_removal_waits_and_has_a_new_key(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.driver.connect(relay.port).with_store(store.name).with_actor("Zoë")
        store.client.write([fn.touch(f"note:{it}", "viewer", "user:ann") for it in range(3)])
        assert client.delete_relationships(fn.matching(resource="note:0"), reason="100% geprüft")["deleted"] == 1
        assert client.delete_object("note:2")["deleted"] == 1
        for _ in range(2):
            client.suspend(["user:ann", "user:bob"], reason="test", origin="hr")
            for port in store.cluster.clients:
                assert store.connect(port, consistency="fast").check(*ANN) is False
            assert client.resume("user:ann", origin="hr")["ended"] == 1 and store.client.check(*ANN) is True
        sent = [it.metadata for it in relay.calls if it.method != "Check"]
        assert [waits_for(it) for it in relay.calls if it.method != "Check"] == [IF_REVOKING] * 3 + [NEVER, IF_REVOKING, NEVER]
        assert len({it[KEY_HEADER] for it in sent}) == 6 and {it["quorate-actor"] for it in sent} == {"Zo%C3%AB"}
        assert unquote(sent[0]["quorate-reason"]) == "100% geprüft"
    # Other scenarios share the cluster.
    stranger = f"user:{store.name}"
    store.client.suspend(stranger, reason="test", all_stores=True)
    assert [store.client.resume(stranger, all_stores=it)["ended"] for it in (False, True)] == [0, 1]


def setting_a_relation_removes_the_other_subjects_once(store: Store) -> None:
    def viewers() -> list[str]:
        return [name for name in ("ann", "bob", "cyd") if client.check("note:1", "viewer", f"user:{name}")]

    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        store.client.grant(*VIEWER)
        relay.script("SetRelation", lose_response(lambda: store.command("relationship", "touch", "note:1#viewer@user:cyd")))
        assert client.set_relation("note:1", "viewer", ["user:bob"])["zookie"]
        assert viewers() == ["bob", "cyd"]
        client.set_relation("note:1", "viewer", [])
        assert viewers() == []
        with raises("InvalidRequest", effect="none"):
            client.set_relation("note:1", "view", [])


def a_repeated_deletion_deletes_nothing_newer(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        for method, delete, what in (
            ("DeleteObject", client.delete_object, "user:ann"),
            ("DeleteRelationships", client.delete_relationships, fn.matching(subject="user:ann")),
        ):
            store.client.grant(*VIEWER)
            relay.script(method, lose_response(lambda: store.command("relationship", "touch", "note:1#viewer@user:ann")))
            assert delete(what)["deleted"] == 1 and client.check(*ANN) is True
            assert delete(what, idempotency_key=relay.sent(method, KEY_HEADER)[0])["deleted"] == 1 and client.check(*ANN) is True


def an_empty_part_or_a_wildcard_removes_nothing(store: Store) -> None:
    client = store.client
    client.write([fn.touch(*VIEWER), fn.touch("note:2", "viewer", fn.everyone("user"))])
    for match in (
        fn.matching(resource="note:"),
        fn.matching(resource="note:1", relation=""),
        fn.matching(resource_type="", relation="viewer"),
        fn.matching(resource_type="note", subject="user:"),
        fn.matching(subject=":ann"),
    ):
        with raises("InvalidRequest", effect="none", reason=None):
            client.delete_relationships(match)
        with raises("InvalidRequest", reason=None):
            client.relationships(match).all()
    for name in "user:*", "user:":
        with raises("InvalidRequest", effect="none", reason=None):
            client.delete_object(name)
        with raises("InvalidRequest", effect="none", reason=None):
            client.suspend(["user:ann", name], reason="test")
    assert client.relationships(fn.matching(subject=fn.everyone("user"))).all() == ["note:2#viewer@user:*"]
    assert client.check(*ANN) is True


def relationships_are_read_whole_from_one_state(store: Store) -> None:
    ids = [f"{number:04}" for number in range(1010)]
    for part in ids[:600], ids[600:]:
        store.client.write([fn.touch(f"note:{it}", "viewer", "user:ann") for it in part])
    with Relay(store.cluster.clients[0]) as relay:
        deleted_meanwhile = lose_response(lambda: store.command("relationship", "delete", f"note:{ids[-1]}#viewer@user:ann"))
        relay.script("ReadRelationships", cut_after(10), pass_on, deleted_meanwhile)
        found = store.connect(relay.port).relationships(fn.matching(resource_type="note")).all()
    assert found == [f"note:{it}#viewer@user:ann" for it in ids]


SCENARIOS = [
    authorize_fails_unless_the_check_allows,
    a_removal_waits_and_has_a_new_key,
    a_repeated_deletion_deletes_nothing_newer,
    setting_a_relation_removes_the_other_subjects_once,
    an_empty_part_or_a_wildcard_removes_nothing,
    relationships_are_read_whole_from_one_state,
]
