"""Scenarios for contextual relationships, with the packages and the Rust client."""

import sqlite3
import uuid
from collections.abc import Callable
from contextlib import closing
from typing import Any

import grpc
from calls import ANN, Store
from drivers import Handle, fn, raises
from relay import Relay, cut_after, lose_request, pass_on, refusal

HEADER, COUNT_HEADER = "quorate-relationship-bin", "x-quorate-relationship-count"
IN_GROUP = fn.touch("group:eng", "member", "user:ann")
BAN = fn.touch("note:2", "banned", "user:ann")


def filtered(client: Handle, user: str, ids: list[str], **options: object) -> list[str]:
    """The ids that the user's filter selects from a table with these."""
    found = client.filter("note", "view", user, dialect="sqlite", **options)
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE notes (id)")
        database.executemany("INSERT INTO notes VALUES (?)", [(it,) for it in ids])
        return [it for (it,) in database.execute(f"SELECT id FROM notes WHERE {found['condition']}", found["parameters"])]


def queries(client: Handle, relationships: list[Any]) -> dict[str, Callable[[], Any]]:
    """By the name of the method on the wire."""
    return {
        "CheckPermission": lambda: client.check(*ANN, relationships=relationships),
        "CheckBulkPermissions": lambda: client.check_many([ANN, ("note:2", "view", "user:ann")], relationships=relationships),
        "LookupResources": lambda: sorted(client.lookup_resources("note", "view", "user:ann", relationships=relationships).all()),
        "LookupSubjects": lambda: client.lookup_subjects("note:1", "view", "user", relationships=relationships).all(),
        "FilterResources": lambda: filtered(client, "user:ann", ["1", "2"], relationships=relationships),
    }


def share_notes(store: Store) -> None:
    """Ann may view note 2, and the group note 1."""
    store.client.write([fn.touch("note:1", "viewer", fn.members("group:eng", "member")), fn.touch("note:2", "owner", "user:ann")])


def contextual_relationships_grant_and_ban_for_one_query(store: Store) -> None:
    client = store.client
    share_notes(store)
    assert [ask() for ask in queries(client, [IN_GROUP, BAN]).values()] == [True, [True, False], ["1"], ["ann"], ["1"]]
    assert [ask() for ask in queries(client, []).values()] == [False, [False, True], ["2"], [], ["2"]]
    client.authorize(*ANN, relationships=[IN_GROUP])
    with raises("Denied"):
        client.authorize("note:2", "view", "user:ann", relationships=[BAN])

    limited = [fn.touch("note:1", "viewer", "user:ann", caveat="below", caveat_context={"most": 10})]
    assert [client.check(*ANN, relationships=limited, context=it) for it in ({"amount": 5}, {"amount": 50}, {})] == [
        True,
        False,
        False,
    ]
    for year, is_allowed in (2999, True), (2001, False):
        expiring = fn.touch("note:1", "viewer", "user:ann", expires_at=fn.time(f"{year}-01-01T00:00:00Z"))
        assert client.check(*ANN, relationships=[expiring]) is is_allowed
    with raises("QuorateError", reason="UNKNOWN_RELATION_OR_PERMISSION"):
        client.check(*ANN, relationships=[IN_GROUP, fn.touch("note:1", "baned", "user:ann")])
    # The table does not have the contextual owner.
    with raises("InvalidRequest", reason="INVALID_ARGUMENT"):
        filtered(client, "user:ann", [], columns={"owner": "owner_id"}, relationships=[fn.touch("note:1", "owner", "user:ann")])
    client.suspend("user:ann", reason="test")
    assert client.check(*ANN, relationships=[IN_GROUP]) is False


def contextual_relationships_have_the_spelling_of_their_client(store: Store) -> None:
    client, user = store.connect(escape_ids=True), "user:s=t@x.com"
    client.write([fn.touch(f"note:{it}", "viewer", fn.members("group:R&D", "member")) for it in ("a@b", "c=3D")])
    given = [fn.touch("group:R&D", "member", user), fn.touch("note:c=3D", "banned", user)]
    assert client.check_many([("note:a@b", "view", user), ("note:c=3D", "view", user)], relationships=given) == [True, False]
    assert client.lookup_resources("note", "view", user, relationships=given).all() == ["a@b"]
    assert filtered(client, user, ["a@b", "c=3D"], relationships=given) == ["a@b"]
    as_stored = [fn.touch("group:R=26D", "member", "user:s=3Dt=40x=2Ecom")]
    assert store.client.check("note:c=3D3D", "view", "user:s=3Dt=40x=2Ecom", relationships=as_stored) is True


def every_attempt_and_page_has_all_contextual_relationships(store: Store) -> None:
    share_notes(store)
    refusals = {
        "InvalidRequest": refusal(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_ARGUMENT", metadata=HEADER),
        "QuorateError": refusal(grpc.StatusCode.UNIMPLEMENTED, "UNSUPPORTED"),
    }
    with Relay(store.cluster.clients[0]) as relay, Relay(store.cluster.clients[0]) as edge:
        client = store.connect(relay.port, **{"edges": [f"127.0.0.1:{edge.port}"]} if store.driver.is_package else {})
        expected = queries(store.client, [IN_GROUP, BAN])
        for method, ask in queries(client, [IN_GROUP, BAN]).items():
            relay.script(method, lose_request, cut_after(1, grpc.StatusCode.INTERNAL))
            assert ask() == expected[method]() and relay.counts(method, HEADER) == [2, 2, 2], method
            for error_type, fault in refusals.items():
                relay.script(method, fault)
                with raises(error_type):
                    ask()
                assert relay.counts(method, HEADER) == [2], method
        assert not edge.calls

        ids = [f"{number:04}" for number in range(1010)]
        for part in ids[:600], ids[600:]:
            store.client.write([fn.touch(f"note:{it}", "viewer", fn.members("group:all", "member")) for it in part])
        given = [
            fn.touch("group:all", "member", "user:bob"),
            *(fn.touch(f"note:{ids[at]}", "banned", "user:bob") for at in (0, -1)),
        ]
        relay.script("LookupResources", pass_on, cut_after(1))
        assert sorted(client.lookup_resources("note", "view", "user:bob", relationships=given).all()) == ids[1:-1]
        assert relay.counts("LookupResources", HEADER) == [3, 3, 3]


def only_a_query_with_contextual_relationships_announces_their_count(store: Store) -> None:
    """By the count, a node notices a list that has lost a part on its way."""
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        for given, count in ([IN_GROUP] * 11 + [BAN], "12"), ([BAN], "1"), ([], None):
            for method, ask in queries(client, given).items():
                relay.script(method, lose_request)
                ask()
                assert relay.sent(method, COUNT_HEADER) == [count] * 2, method
                assert relay.counts(method, COUNT_HEADER) == [1 if given else 0] * 2, method
            relay.script("CheckPermission")
            client.explain(*ANN, relationships=given)
            assert relay.sent("CheckPermission", COUNT_HEADER) == [count]


def two_hundred_contextual_relationships_all_count(store: Store) -> None:
    """With UUIDs as ids, and then with the most bytes that a client sends."""
    # A client retries until its timeout if a proxy refuses the headers.
    client, user, notes = store.connect(timeout=60), f"user:{uuid.uuid4()}", [f"{number:03}" for number in range(200)]

    def memberships(groups: list[str]) -> list[Any]:
        return [fn.touch(it, "member", user) for it in groups]

    for length in 36, 258:
        groups = [f"group:{(str(uuid.uuid4()) * 8)[:length]}" for _ in notes]
        client.write(
            [fn.touch(f"note:{note}", "viewer", fn.members(it, "member")) for note, it in zip(notes, groups, strict=True)]
        )
        given = memberships(groups)
        assert client.check_many([(f"note:{it}", "view", user) for it in notes], relationships=given) == [True] * 200
        assert sorted(client.lookup_resources("note", "view", user, relationships=given).all()) == notes
        given[-1] = fn.touch("note:000", "banned", user)
        assert [client.check(f"note:{it}", "view", user, relationships=given) for it in notes[:2]] == [False, True]
        assert filtered(client, user, notes, relationships=given) == notes[1:-1]
    for excess in memberships(["group:eng"] * 201), memberships([f"{it}x" for it in groups]):
        with raises("InvalidRequest", reason=None):
            client.check(*ANN, relationships=excess)


SCENARIOS = [
    contextual_relationships_grant_and_ban_for_one_query,
    contextual_relationships_have_the_spelling_of_their_client,
    every_attempt_and_page_has_all_contextual_relationships,
    only_a_query_with_contextual_relationships_announces_their_count,
    two_hundred_contextual_relationships_all_count,
]
