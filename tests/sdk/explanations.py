"""Scenarios for `explain`, with the packages and the Rust client. All of them must give the same values, and the same text."""

import json
import subprocess
from datetime import UTC, datetime, timedelta

from calls import ANN, Store
from drivers import fn, raises
from faults import Scenario, together, with_each
from harness import Cluster
from relay import Relay, lose_request

SHARED = fn.touch("note:1", "viewer", fn.members("group:eng", "member"))


@with_each
def an_explanation_has_the_decision_and_its_reasons(store: Store) -> None:
    zookie = store.client.write([SHARED])["zookie"]
    with Relay(store.cluster.clients[0]) as relay:
        relay.script("CheckPermission", lose_request)
        why = store.connect(relay.port).explain(
            *ANN, at_least=zookie, relationships=[fn.touch("group:eng", "member", "user:ann")]
        )
    assert why | {"allowed": True, "missing_context": [], "truncated": False, "redacted": False, "suspended_at": None} == why
    assert why["text"].splitlines() == [
        "note:1#view: yes",
        "  note:1#viewer: yes",
        "    note:1#viewer@group:eng#member",
        "      group:eng#member: yes",
        "        group:eng#member@user:ann",
        "  unless note:1#banned: no",
    ], why["text"]
    viewer, ban = why["root"]["steps"]
    assert (viewer["excludes"], ban["excludes"], ban["relationship"], ban["verdict"]) == (False, True, None, None)
    (shared,) = viewer["proof"]["steps"]
    assert shared["relationship"] == "note:1#viewer@group:eng#member"
    assert [shared["proof"][it] for it in ("resource", "permission", "verdict", "condition")] == [
        "group:eng",
        "member",
        "yes",
        None,
    ]
    assert store.client.check(*ANN, at_least=why["zookie"]) is False and store.client.explain(*ANN)["allowed"] is False
    with raises("QuorateError", reason="UNKNOWN_RELATION_OR_PERMISSION"):
        store.client.explain("note:1", "veiw", "user:ann")

    store.client.suspend("user:ann", reason="test")
    why = store.client.explain(*ANN)
    assert (why["allowed"], why["text"]) == (False, "note:1#view: no\n  the subject is suspended"), why
    assert abs(datetime.fromisoformat(why["suspended_at"]) - datetime.now(UTC)) < timedelta(hours=1)


@with_each
def an_explanation_shows_caveats_expirations_and_calls(store: Store) -> None:
    client = store.client
    client.write([
        fn.touch("note:1", "viewer", "user:ann", caveat="below", caveat_context={"most": 10}),
        fn.touch("note:2", "viewer", "user:ann", expires_at=fn.time("2001-01-01T00:00:00Z")),
        fn.touch("note:1", "department", "string:sales"),
        fn.touch("user:ann", "department", "string:legal"),
    ])  # fmt: skip
    why = client.explain(*ANN)
    assert (why["allowed"], why["missing_context"], why["root"]["context"]) == (False, ["amount"], {"most": 10})
    assert why["text"].splitlines()[:3] == [
        "note:1#view: unknown (if amount <= most; needs amount)",
        "  note:1#viewer: unknown (if amount <= most; needs amount)",
        "    note:1#viewer@user:ann: unknown (with below; needs amount)",
    ], why["text"]
    assert "\n    note:1#viewer@user:ann: no (with below)" in client.explain(*ANN, context={"amount": 11})["text"]
    assert "\n    note:2#viewer@user:ann (expired)" in client.explain("note:2", "view", "user:ann")["text"]
    why = client.explain("note:1", "audit", "user:ann")
    call = why["root"]["steps"][-1]
    assert (call["call"], call["verdict"], len(call["values"])) == ("same(subject.department, department)", "no", 2), why
    assert why["text"].endswith(f"\n  same(subject.department, department): no ({', '.join(call['values'])})")
    # An id cannot forge a line.
    assert "\nforged" not in store.connect(escape_ids=True).explain("note:a\nforged", "view", "user:ann")["text"]


def an_explanation_says_what_it_leaves_out(stores: list[Store]) -> None:
    shared = stores[0].cluster
    keys = shared.folder / "limited-keys.toml"
    create = [shared.binary, "key", "create", "notes", "--scope=read", "--only-type=note", f"--append-to={keys}", "--json"]
    key = json.loads(subprocess.run(create, check=True, capture_output=True).stdout)["key"]

    def explain(store: Store) -> None:
        store.client.write([SHARED, fn.touch("group:eng", "member", "user:ann")])
        why = store.connect(key=key).explain(*ANN)
        assert (why["allowed"], why["redacted"], why["truncated"]) == (True, True, False), why
        assert "group:eng#member: yes (redacted)" in why["text"] and "@user:ann" not in why["text"]
        store.client.write([fn.touch("note:2", "viewer", fn.members(f"group:{it}", "member")) for it in range(1000)])
        why = store.client.explain("note:2", "view", "user:ann")
        assert (why["allowed"], why["redacted"], why["truncated"]) == (False, False, True) and why["text"].endswith(
            "\n(truncated)"
        )

    with Cluster(shared.folder / "limited", shared.binary, 1, [f"--key-file={keys}"]) as cluster:
        cluster.form()
        with_each(explain)(together(stores, lambda store: Store(store.driver, cluster, store.name)))


SCENARIOS: list[Scenario] = [
    an_explanation_has_the_decision_and_its_reasons,
    an_explanation_shows_caveats_expirations_and_calls,
    an_explanation_says_what_it_leaves_out,
]
