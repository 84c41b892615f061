"""Scenarios for the calls of a package, against a healthy cluster. Each gets a store of its own."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import grpc
from drivers import Driver, Handle, fn, raises
from harness import Cluster, wait_for
from relay import Call, Relay, cut_after, exhausted, lose_request, lose_response, pass_on

SCHEMA = """
use expiration
use attributes
caveat below(amount int, most int) { amount <= most }
caveat same(one string, other string) { one == other }
caveat listed(request map<any>) { request.account == 9007199254740995 }
definition user { attribute department: string }
definition group { relation member: user }
definition note {
    relation owner: user
    relation viewer: user | user:* | group#member | user with below | user with expiration
    relation banned: user | user with below | user with listed
    attribute department: string
    attribute weight: double
    attribute ends: timestamp
    attribute public: bool
    attribute level: int
    permission view = (viewer + owner) - banned
    permission audit = same(subject.department, department)
}"""
KEY_HEADER = "quorate-idempotency-key"
ANN = ("note:1", "view", "user:ann")
# The values of `quorate-await` and `x-quorate-await-if`.
IF_REVOKING, ALWAYS, NEVER = ("required", "revoking"), ("required", None), (None, None)


@dataclass
class Store:
    """A new store with SCHEMA, and a client of all nodes."""

    driver: Driver
    cluster: Cluster
    name: str

    def __post_init__(self) -> None:
        if self.driver.is_package:
            self.client: Handle = self.driver.connect(*self.cluster.clients).create_store(self.name, SCHEMA)
        else:
            schema = self.cluster.folder / f"{self.name}.zed"
            schema.write_text(SCHEMA)
            self.cluster.command(0, "store", "create", self.name, "--timeout", "60s")
            self.command("schema", "write", str(schema))
            self.client = self.connect()

    def connect(self, *ports: int, **options: object) -> Handle:
        return self.driver.connect(*ports or self.cluster.clients, store=self.name, **options)

    def command(self, *words: str) -> str:
        return self.cluster.command(0, *words, "--store", self.name, "--timeout", "60s")


def a_grant_allows_until_it_is_revoked(store: Store) -> None:
    client = store.client
    zookie = client.grant("note:1", "viewer", "user:ann", reason="100% geprüft")["zookie"]
    assert client.check(*ANN, at_least=zookie) is True and client.authorize(*ANN, at_least=[zookie, zookie]) is None
    assert client.check(*ANN, at_least=[f"{number}" for number in range(1001)]) is True
    assert client.check_many([("note:2", "view", "user:ann"), ANN]) == [False, True] and client.check_many([]) == []
    assert client.decide(*ANN, at_least=client.authorize_change(*ANN))["allowed"] is True
    assert "100% geprüft" in store.command("relationship", "log", "note:1", "--json")
    assert client.revoke("note:1", "viewer", "user:ann")["unawaited_edges"] == []
    for port in store.cluster.clients:
        assert store.connect(port, consistency="fast").check(*ANN) is False
    for call in client.authorize, client.authorize_change:
        with raises("Denied"):
            call(*ANN)


def a_conditional_answer_is_never_true(store: Store) -> None:
    client, limit = store.client, {"caveat": "below", "caveat_context": {"most": fn.bigint(str(2**53))}}
    client.write([
        fn.touch("note:1", "viewer", "user:ann", **limit),
        fn.touch("note:2", "viewer", fn.everyone("user")),
        fn.touch("note:2", "banned", "user:ann", **limit),
        fn.touch("note:2", "banned", "user:bob"),
    ])  # fmt: skip
    assert client.check(*ANN) is False and client.check_many([ANN]) == [False]
    assert client.decide(*ANN) | {"zookie": ""} == {"allowed": False, "missing_context": ["amount"], "zookie": ""}
    for call in client.authorize, client.authorize_change:
        with raises("Denied", missing_context=["amount"]):
            call(*ANN)
    assert client.lookup_resources("note", "view", "user:ann").all() == []
    assert client.lookup_subjects("note:1", "view", "user").all() == []
    assert [sorted(it["excluded"]) for it in client.lookup_subjects("note:2", "view", "user").all()] == [["ann", "bob"]]
    with raises("InvalidRequest") as error:
        client.filter("note", "view", "user:ann", dialect="sqlite")
    assert "lacks amount" in error["message"]
    found = client.filter("note", "view", "user:ann", dialect="sqlite", columns={"owner": "owner_id"})
    assert (found["incomplete"], found["missing_context"]) == (True, ["amount"])
    assert client.filter("note", "view", "user:bob", dialect="sqlite")["condition"] == "1 = 0"
    own = [(*ANN, {"amount": fn.bigint(str(2**53 + 1))}), (*ANN, {"amount": 5}), (*ANN, {"other": 1}), ANN]
    assert client.check_many(own) == [False, True, False, False]
    assert client.check_many(own, context={"amount": 7}) == [False, True, True, True]
    with raises("InvalidRequest"):
        client.check_many([(*ANN, "amount")])
    assert client.lookup_resources("note", "view", "user:ann", context={"amount": 5}).all() == ["1"]
    # A double cannot tell these two amounts apart.
    assert [client.check(*ANN, context={"amount": fn.bigint(str(2**53 + it))}) for it in (0, 1)] == [True, False]
    client.write([fn.touch("note:3", "owner", "user:ann"), fn.touch("note:3", "banned", "user:ann", caveat="listed")])
    requests = [{"request": {"account": fn.bigint(str(2**53 + it))}} for it in (3, 4)]
    assert [client.check("note:3", "view", "user:ann", context=it) for it in requests] == [False, True]


def expirations_usersets_and_attributes_count(store: Store) -> None:
    client = store.client
    client.grant("note:1", "viewer", "user:ann", expires_at=fn.time("2999-01-01T00:00:00Z"))
    client.grant("note:2", "viewer", "user:ann", expires_at=fn.time("2001-01-01T00:00:00Z"))
    client.write([fn.touch("note:3", "viewer", fn.members("group:eng", "member")), fn.touch("group:eng", "member", "user:ann")])
    assert sorted(client.lookup_resources("note", "view", "user:ann").all()) == ["1", "3"]
    assert client.relationships(fn.matching(resource="note:3")).all() == ["note:3#viewer@group:eng#member"]
    for text in "R&D ü=", "":
        client.set_attribute("user:ann", "department", text)
        assert client.check("note:1", "audit", "user:ann") is False
        client.set_attribute("note:1", "department", text)
        assert client.check("note:1", "audit", "user:ann") is True
    # The node refuses every spelling of a value but one.
    values = {"weight": 1.5, "ends": fn.time("2030-01-01T01:00:00.250+01:00"), "public": True, "level": -3}
    client.write([fn.touch("note:4", name, fn.value(it)) for name, it in values.items()])
    stored = sorted(it.partition("@")[2] for it in client.relationships(fn.matching(resource="note:4")).all())
    assert stored == ["bool:true", "double:1=2E5", "int:-3", "timestamp:2030-01-01T00=3A00=3A00=2E25Z"], stored


def a_write_is_atomic_and_its_errors_are_typed(store: Store) -> None:
    client, unowned = store.client, [fn.must_not_exist(fn.matching(resource="note:1", relation="owner"))]
    client.write([fn.create("note:1", "owner", "user:bob")], preconditions=unowned)
    grant = fn.touch("note:1", "viewer", "user:ann")
    with raises("PreconditionFailed", effect="none"):
        client.write([grant], preconditions=unowned)
    with raises("PreconditionFailed", effect="none"):
        client.write([grant], preconditions=[fn.must_exist(fn.matching(resource_type="note", subject="user:eve"))])
    with raises("AlreadyExists", effect="none"):
        client.write([grant, fn.create("note:1", "owner", "user:bob")])
    with raises("QuorateError", effect="none", reason="UNKNOWN_DEFINITION", code="FAILED_PRECONDITION"):
        client.write([grant, fn.touch("memo:1", "viewer", "user:ann")])
    with raises("KeyRefused", effect="none"):
        store.connect(key="wrong").write([grant])
    assert client.check(*ANN) is False
    with raises("QuorateError", reason="UNKNOWN_RELATION_OR_PERMISSION"):
        client.check_many([ANN, ("note:1", "veiw", "user:ann")])
    with raises("ZookieRefused"):
        client.check(*ANN, at_least="nonsense")
    with raises("NotFound", reason="UNKNOWN_STORE"):
        client.with_store("absent").check(*ANN)
    with raises("AlreadyExists", effect="none"):
        client.create_store(store.name, "definition other {}")
    with raises("InvalidRequest", effect="partial"):
        client.create_store(f"{store.name}-broken", "definition {")
    first = client.write([grant], idempotency_key="job-7")
    assert client.write([grant], idempotency_key="job-7") == first and client.check(*ANN) is True


def an_id_from_a_user_names_one_object(store: Store) -> None:
    client = store.client
    client.write([fn.touch("note:1", "viewer", "user:ann"), fn.touch("note:2", "viewer", fn.members("group:eng", "member"))])
    before = client.relationships(fn.matching(resource_type="note")).all()
    for of, text in ("user", "*"), ("user", ""), ("group", "eng#member"), ("user", None):
        for name in [fn.pair(of, text), None if text is None else f"{of}:{text}"]:
            attempts: list[tuple[Any, ...]] = [
                (client.grant, "note:3", "viewer", name),
                (client.check, "note:2", "view", name),
                (client.delete_relationships, fn.matching(resource_type="note", subject=name)),
                (client.delete_relationships, fn.matching(resource=name, relation="viewer")),
                (client.delete_object, name),
            ]
            for call, *arguments in attempts:
                with raises("InvalidRequest", effect="none", reason=None):
                    call(*arguments)
    for match in fn.matching(), fn.matching(resource="note:1", relation=""), fn.matching(resource_type="", relation="viewer"):
        with raises("InvalidRequest"):
            client.delete_relationships(match)
    assert client.delete_relationships(fn.matching(subject="group:eng"))["deleted"] == 0
    assert client.relationships(fn.matching(resource_type="note")).all() == before
    assert client.check(fn.pair("note", 1), "view", fn.pair("user", "ann")) is True


def escaped_ids_agree_in_checks_lists_filters_and_suspensions(store: Store) -> None:
    client, user, ids = store.connect(escape_ids=True), "user:s=t@x.com", ["a@b", "YWI=", "ü 1", "*", "a#b", "banned.txt"]
    client.write([fn.touch(fn.pair("note", it), "owner", user) for it in ids] + [fn.touch("note:banned.txt", "banned", user)])
    assert store.client.check("note:YWI=3D", "view", "user:s=3Dt=40x=2Ecom") is True
    assert sorted(client.lookup_resources("note", "view", user).all()) == sorted(ids[:-1])
    assert client.lookup_subjects("note:a@b", "view", "user").all() == ["s=t@x.com"]
    owner = fn.Column(name="owner_id", type="text", not_null=True)
    found = client.filter(
        "note", "view", user, dialect="sqlite", id=fn.Column(name="name", type="text"), columns={"owner": owner}
    )
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE notes (name, owner_id)")
        database.executemany("INSERT INTO notes VALUES (?, ?)", [(it, "s=t@x.com") for it in ids] + [("other", "bob")])
        rows = database.execute(f"SELECT name FROM notes WHERE {found['condition']}", found["parameters"])
        assert [name for (name,) in rows] == ids[:-1]
        client.set_attribute(user, "department", "R&D")
        columns, fixed = {"owner": owner, "department": "department"}, {"owner": fn.pair("user", "s=t@x.com")}
        found = client.filter(
            "note", "audit", user, dialect="sqlite", columns=columns, fixed=fixed | {"department": fn.value("R&D")}
        )
        query = f"SELECT count(*) FROM (SELECT *, name AS id, 'R&D' AS department FROM notes) WHERE {found['condition']}"
        assert database.execute(query, found["parameters"]).fetchone() == (len(ids),)
    with raises("InvalidRequest"):
        client.filter("note", "audit", user, dialect="sqlite", columns=columns, fixed={"department": "R&D"})
    assert client.suspend([user, "user:no@body"], reason="test")["unknown_subjects"] == ["user:no@body"]
    assert client.check("note:a@b", "view", user) is False


def suspensions_and_deletions_say_what_they_did(store: Store) -> None:
    client = store.client
    client.write([fn.touch("note:1", "viewer", fn.everyone("user")), fn.touch("note:1", "banned", "user:bob")])
    assert client.suspend("user:ann", reason="token stolen")["unknown_subjects"] == ["user:ann"]
    shorter = client.suspend("user:ann", reason="leave", until=fn.time("2999-01-01T00:00:00Z"))
    assert shorter["longer_suspended"] == ["user:ann"] and client.check(*ANN) is False
    resumed = client.resume("user:ann", origin="hr")
    assert (resumed["ended"], resumed["remaining"]) == (0, 1)
    assert client.resume("user:ann")["ended"] == 1 and client.check(*ANN) is True
    deleted = client.delete_object("user:bob")
    assert (deleted["deleted"], deleted["lifted_restrictions"]) == (1, {"note#banned": 1})
    assert client.delete_relationships(fn.matching(resource="note:1"))["deleted"] == 1


def the_generic_call_reaches_the_whole_api(store: Store) -> None:
    store.client.grant("note:1", "viewer", "user:ann")
    assert store.client.call("quorate.v1.StoreService/GetStore", {})["store"]["name"] == store.name
    (found,) = store.client.call("ReadRelationships", {"relationshipFilter": {"resourceType": "note"}})
    assert found["relationship"]["resource"] == {"objectType": "note", "objectId": "1"}
    for name, request in ("GetStore", {"misspelled": 1}), ("GetStor", {}), ("Watch", {}):
        with raises("InvalidRequest"):
            store.client.call(name, request)
    store.client.call("DeleteStore", {"store": store.name})
    with raises("NotFound"):
        store.client.check(*ANN)


def reads_are_fully_consistent(store: Store) -> None:
    full, fast = b"\x0a\x02\x20\x01", b"\x0a\x02\x08\x01"  # the field `consistency` on the wire
    with Relay(store.cluster.clients[0]) as relay:
        for options, expected in ({}, full), ({"consistency": "fast"}, fast):
            client = store.connect(relay.port, **options)
            relay.calls.clear()
            client.check(*ANN)
            client.check(*ANN, at_least="")
            client.check(*ANN, at_least=[])
            client.check_many([ANN])
            client.lookup_resources("note", "view", "user:ann").all()
            client.lookup_subjects("note:1", "view", "user").all()
            client.relationships(fn.matching(resource="note:1")).all()
            client.filter("note", "view", "user:ann", dialect="sqlite")
            client.call("ReadRelationships", {"relationshipFilter": {"resourceType": "note"}})
            assert len(relay.calls) == 9 and all(expected in it.request and KEY_HEADER not in it.metadata for it in relay.calls)


def waits_for(call: Call) -> tuple[str | None, str | None]:
    return call.metadata.get("quorate-await"), call.metadata.get("x-quorate-await-if")


def each_write_says_what_it_waits_for(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:

        def sent_by(client: Handle, **options: object) -> set[tuple[str | None, str | None]]:
            relay.calls.clear()
            client.grant("note:1", "banned", "user:ann", **options)
            client.write([fn.touch("note:1", "viewer", "user:ann")], **options)
            client.set_attribute("note:1", "public", True, **options)
            client.revoke("note:1", "viewer", "user:ann", **options)
            client.delete_relationships(fn.matching(resource="note:1"), **options)
            client.delete_object("note:1", **options)
            client.write_schema(SCHEMA, **options)
            client.suspend("user:ann", reason="test", **options)
            client.call("DeleteRelationships", {"relationshipFilter": {"resourceType": "note"}}, **options)
            assert len({it.metadata[KEY_HEADER] for it in relay.calls}) == 9
            return set(map(waits_for, relay.calls))

        usual, never, always = (store.connect(relay.port, **it) for it in ({}, {"wait": False}, {"wait": True}))
        assert sent_by(usual) == {IF_REVOKING}
        assert sent_by(usual, wait=False) == sent_by(never.with_actor("mia")) == {NEVER}
        assert sent_by(always) == sent_by(never, wait=True) == {ALWAYS}
        with raises("InvalidRequest"):
            usual.revoke("note:1", "viewer", "user:ann", wait="")

        relay.calls.clear()
        for client in usual, always:
            client.resume("user:ann")
        assert [waits_for(it) for it in relay.calls if it.method == "Resume"] == [NEVER, ALWAYS]

        relay.calls.clear()
        usual.call("WriteSchema", {"schema": SCHEMA}, metadata={"quorate-await": "required"})
        # A new store has nothing to wait for, and DeleteStore refuses to wait.
        always.create_store(f"{store.name}-new", SCHEMA).call("DeleteStore", {"store": f"{store.name}-new"})
        assert [waits_for(it) for it in relay.calls if it.method != "Check"] == [ALWAYS, NEVER, NEVER, NEVER]


def a_write_whose_answer_is_lost_says_what_it_may_have_done(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client, write = store.connect(relay.port), "WriteRelationships"
        # The first attempt may still be on its way when the second is refused.
        relay.script(write, lose_request)
        with raises("PreconditionFailed", effect="unknown"):
            client.write(
                [fn.touch("note:1", "viewer", "user:ann")], preconditions=[fn.must_exist(fn.matching(resource="note:9"))]
            )
        relay.script(write, then=lose_request)
        with raises("Unavailable", effect="unknown"):
            client.grant("note:1", "viewer", "user:ann", timeout=1)

        relay.script("CreateStore", lose_response())
        assert client.create_store(f"{store.name}-new", SCHEMA).check(*ANN) is False
        relay.script("CreateStore", lose_request)
        with raises("AlreadyExists"):
            client.create_store(store.name, "definition other {}")
        assert client.check(*ANN) is False


def a_proxys_error_is_retried_and_a_rate_limit_gets_a_pause(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port, timeout=100)
        codes = grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN
        relay.script("CheckPermission", *(cut_after(0, code) for code in codes))
        client.check(*ANN)
        relay.script("WriteRelationships", exhausted("RATE_LIMITED", "key", retry_after_ms=400))
        client.grant("note:1", "viewer", "user:ann")
        assert relay.calls[1].arrived_at - relay.calls[0].arrived_at > 0.35
        relay.script("WriteRelationships", exhausted("RESOURCE_EXHAUSTED", "disk"))
        with raises("QuorateError", effect="none", code="RESOURCE_EXHAUSTED"):
            client.grant("note:2", "viewer", "user:ann")


def a_long_list_that_breaks_goes_on_or_raises(store: Store) -> None:
    ids = [f"{number:04}" for number in range(1020)]
    for part in ids[:600], ids[600:]:
        store.client.write([fn.touch(f"note:{it}", "viewer", "user:ann") for it in part])
    assert len(set(store.client.relationships(fn.matching(resource_type="note")).all())) == len(ids)
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        relay.script("LookupResources", cut_after(10), pass_on, cut_after(10))
        found = client.lookup_resources("note", "view", "user:ann")
        first = found.next(1)
        # No stream stays open behind a list that nobody reads on, so none can use up the connection's window.
        wait_for("the node has sent all that was asked for", lambda: not any(it.context.is_active() for it in relay.calls))
        assert client.check("note:0000", "view", "user:ann") is True
        assert sorted(first + found.all()) == ids

        relay.script("LookupResources", pass_on, then=lambda call: call.fail(grpc.StatusCode.DATA_LOSS))
        with raises("QuorateError", code="DATA_LOSS"):
            client.lookup_resources("note", "view", "user:ann").all()
        relay.script("LookupResources", then=cut_after(10))
        with raises("Unavailable"):
            client.lookup_resources("note", "view", "user:ann", timeout=1).all()


def a_watch_resumes_without_gaps_or_raises(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port)
        relay.script("Watch", lose_request, cut_after(1, grpc.StatusCode.INTERNAL), cut_after(1))
        changes = client.watch()
        (start,) = changes.next(1)
        store.client.grant("note:1", "viewer", "user:ann")
        store.client.grant("note:2", "viewer", "user:ann")
        store.client.revoke("note:1", "viewer", "user:ann")
        expected = ["touch note:1#viewer@user:ann", "touch note:2#viewer@user:ann", "delete note:1#viewer@user:ann"]
        assert next_updates(changes, 3) == expected
        assert next_updates(client.watch(after=start["zookie"], types=["note"]), 3) == expected
        assert next_updates(client.watch(existing=True), 1) == expected[1:2]
        changes.close()

        for code in grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.INTERNAL:
            relay.script("Watch", cut_after(1, code))
            with raises("Unavailable"):
                client.watch(existing=True).next(2)
        relay.script("Watch", then=lose_request)
        with raises("Unavailable"):
            client.watch(after=start["zookie"], timeout=1).next(1)
    with raises("ZookieRefused"):
        store.client.watch(after="nonsense").next(1)


def a_derived_client_has_its_own_actor_and_watches(store: Store) -> None:
    with Relay(store.cluster.clients[0]) as relay:
        client = store.connect(relay.port, actor="shop")
        zoe, tenant = client.with_actor("Zoë"), client.with_store(store.name)
        watches = [it.watch() for it in (zoe, tenant, client)]
        assert all(it.next(1) for it in watches)
        for it in zoe, tenant, zoe.with_store(store.name):
            it.check(*ANN)
        assert relay.sent("CheckPermission", "quorate-actor") == ["Zo%C3%AB", "shop", "Zo%C3%AB"]
        zoe.close()
        tenant.grant("note:1", "viewer", "user:ann")
        assert watches[0].all() == [] and all(next_updates(it, 1) for it in watches[1:])
        client.close()
        assert [it.all() for it in watches] == [[], [], []]


def next_updates(changes: Handle, count: int) -> list[str]:
    updates: list[str] = []
    while len(updates) < count:
        updates += [f"{it['operation']} {it['relationship']}" for it in changes.next(1)[0]["updates"]]
    return updates


def plain_text_reaches_another_machine_only_on_request(store: Store) -> None:
    # This address is no loopback address, but leads to the test's own node.
    address = f"0.0.0.0:{store.cluster.clients[0]}"
    with raises("InvalidRequest"):
        store.connect(endpoints=address)
    assert store.connect(endpoints=f"http://{address}").check(*ANN) is False


SCENARIOS = [
    a_grant_allows_until_it_is_revoked,
    a_conditional_answer_is_never_true,
    expirations_usersets_and_attributes_count,
    a_write_is_atomic_and_its_errors_are_typed,
    an_id_from_a_user_names_one_object,
    escaped_ids_agree_in_checks_lists_filters_and_suspensions,
    suspensions_and_deletions_say_what_they_did,
    the_generic_call_reaches_the_whole_api,
    reads_are_fully_consistent,
    each_write_says_what_it_waits_for,
    a_write_whose_answer_is_lost_says_what_it_may_have_done,
    a_proxys_error_is_retried_and_a_rate_limit_gets_a_pause,
    a_long_list_that_breaks_goes_on_or_raises,
    a_watch_resumes_without_gaps_or_raises,
    a_derived_client_has_its_own_actor_and_watches,
    plain_text_reaches_another_machine_only_on_request,
]
