"""Moves and seals stores while they are in use."""

import argparse
import json
import re
import signal
import subprocess
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from deployment import SCHEMAS, Deployment, Store, move
from harness import KEY, Cluster, call, end_on_signals, wait_for
from sources import a_postgres_connector_continues, a_scim_connector_keeps_its_ids
from workload import Workload

SIZE = 2000
STEPS = ["copying the store", "comparing", "pausing writes", "copying the last", "switching", "sealing", "opening"]


def restart_leader(cluster: Cluster) -> None:
    number, _ = wait_for("a leader", cluster.leader)
    cluster.kill(number)
    cluster.start(number)


def checks_keep_working_and_restrictions_arrive(deployment: Deployment, language: str) -> None:
    # The longest name, and one whose first letter nginx could take for an escape.
    store = Store(deployment, f"t{language}".ljust(63, "x"), language, SIZE)
    run = partial(store.run, store.one)
    for line in "subject suspend user:early --reason test", "floor set vault=fully-consistent", "edge mode vault shadow":
        run(line)
    retried = {"quorate-idempotency-key": "grant"}
    assert store.hand_over(deployment.http, SIZE, retried) == 200
    run(f"relationship delete doc:{SIZE}#viewer@user:bob")
    run(f"store limit {store.name} 77")
    store.refuses(store.one, store.move(), "stays behind: the history")
    store.refuses(store.one, f"store move {store.name} --yes --to 127.0.0.1:{store.one.clients[0]}", "already has a store")
    copied_at: list[str] = []
    hooks: dict[str, Callable[[], object]] = {
        "pausing": lambda: copied_at.append((datetime.now(UTC) - timedelta(seconds=0.1)).isoformat()),
        "copying the store": lambda: run("subject suspend user:during --reason test"),
        "switching": lambda: run("subject suspend user:late --reason secret --all-stores"),
    }
    with Workload(store, {}) as workload:
        workload.await_progress()
        assert move(store, hooks=hooks) == 0
        workload.await_progress()
    workload.verify()
    assert workload.write_errors <= {500 if language == "openfga" else 503}, workload.write_errors
    assert "proxy" not in workload.failed
    decisions = [store.check(deployment.http, "shared", user) for user in ["ann", "early", "during", "late"]]
    assert decisions == [True, False, False, False], decisions
    assert "secret" not in store.run(store.two, "subject list")
    assert store.hand_over(deployment.http, SIZE, retried) == 200 and store.check(deployment.http, SIZE, "bob") is False
    assert [store.show(store.two)[field] for field in ["id", "relationship_limit"]] == [store.id, 77]
    assert "vault" in store.run(None, "floor list") and "shadow" in store.run(None, "edge status")
    store.refuses(store.one, store.move("--abandon"), "the move is over")
    store.refuses(store.one, f"store unseal {store.name}", "--force")
    run("subject resume user:late --all-stores")
    store.refuses(store.two, f"permission check doc:0 viewer user:ann --at {copied_at[0]}", "moved here")
    run(f"store delete {store.name} --yes")
    store.run(store.two, f"store move {store.name} --yes --switch true --to 127.0.0.1:{store.one.clients[0]}")
    assert [store.check(cluster.gateways[0], 0, "bob") for cluster in [store.one, store.two]] == [True, None]
    assert store.hand_over(store.one.gateways[0], SIZE, retried) == 200 and store.check(store.one.gateways[0], SIZE, "bob") is False


def a_move_is_switched_by_hand_or_abandoned(deployment: Deployment) -> None:
    store = Store(deployment, "manual", "spicedb", SIZE)
    with Workload(store, {}) as workload:
        store.refuses(store.one, store.move("--yes --switch false"), "may still be paused")
        for cluster in store.one, store.two:
            assert store.check(cluster.gateways[0], "shared") and store.hand_over(cluster.gateways[0], SIZE - 1) == 503
            store.refuses(cluster, "subject suspend user:ann --reason test", "paused")
        store.refuses(store.two, f"store move manual --abandon --to 127.0.0.1:{store.one.clients[0]}", "read-only copy")
        store.run(store.one, "store seal manual")
        store.run(store.one, store.move("--abandon"))
        store.refuses(store.two, "store show", "no store")
        workload.await_progress()
        assert "--switched" in store.run(store.one, store.move("--yes --switched"))
        assert "(paused)" in store.run(store.one, "store list")
        store.route(store.two)
        store.run(store.one, store.move("--switched"))
        workload.await_progress()
    workload.verify()


def a_later_run_fences_an_earlier_one(deployment: Deployment, language: str) -> None:
    store = Store(deployment, f"twice-{language}", language, 2)

    def take_over() -> None:
        [earlier_run] = set(re.findall(r"store-move:[\w-]+", store.run(store.two, "relationship log doc:0 --json")))
        as_earlier_run = {"quorate-reason": earlier_run, "quorate-operation": "f" * 16}
        assert store.hand_over(store.two.gateways[0], 0, as_earlier_run) == 200
        store.run(store.one, store.move("--abandon"))
        assert "--switched" in store.run(store.one, store.move("--yes"))
        assert store.hand_over(store.two.gateways[0], 1, as_earlier_run) == 400

    assert move(store, hooks={"switching": take_over}) != 0
    assert all("(paused)" in store.run(cluster, "store list") for cluster in [store.one, store.two])
    store.run(store.one, store.move("--switched"))
    assert [store.check(store.two.gateways[0], 1, user) for user in ["ann", "bob"]] == [True, False]


def progress_counts_until_a_run_elsewhere_takes_over(deployment: Deployment) -> None:
    store = Store(deployment, "progress", "spicedb", 2)

    def copies_from_start(directory: str) -> bool:
        folder = deployment.folder / directory
        folder.mkdir(exist_ok=True)
        words, printed = store.words(store.one, store.move("--yes")), ""
        with subprocess.Popen(words, env=deployment.environment, cwd=folder, stderr=subprocess.PIPE, text=True) as command:
            assert command.stderr
            while "comparing both sides" not in printed:
                printed += next(command.stderr)
            command.kill()
        return "copied 6 relationships" in printed

    assert [copies_from_start(directory) for directory in "aaba"] == [True, False, True, True]
    store.run(store.one, "store seal progress")
    store.refuses(store.one, store.move(), "store unseal")
    assert "stays sealed" in store.run(store.one, store.move("--abandon"))
    store.refuses(store.two, "store show", "no store")


def any_key_with_the_scopes_finishes_a_move(deployment: Deployment, keys: dict[str, str]) -> None:
    store = Store(deployment, "handed", "spicedb", 1)
    version = json.loads(store.run(store.one, "schema versions --json"))["version"]
    store.run(store.one, f"schema release {version}")
    counter = {"name": "all_docs", "relationshipFilter": {"resourceType": "doc"}}
    assert store.post(store.one.gateways[0], "/v1/experimental/registerrelationshipcounter", counter)[0] == 200
    store.refuses(store.one, store.move(f"--yes --to-key={keys['no-audit']}"), "audit")
    store.refuses(store.two, "store show", "no store")
    store.run(store.one, store.move("--yes"))
    store.run(store.one, "subject suspend user:late --reason test --all-stores")
    # A seal does not show that the route was switched.
    store.run(store.one, "store seal handed")
    assert "--switched" in store.run(store.one, store.move(f"--to-key={keys['other']}"))
    assert store.check(store.two.gateways[0], "shared", "late") is False
    assert "has moved" in store.run(store.one, store.move(f"--to-key={keys['other']} --switched"))
    store.run(store.one, "subject resume user:late --all-stores")
    assert "allowed" in store.run(store.two, f"permission check doc:0 viewer user:ann --schema-version {version}")
    status, counted = store.post(store.two.gateways[0], "/v1/experimental/countrelationships", {"name": "all_docs"})
    assert status == 200 and counted["readCounterValue"]["relationshipCount"] == "5", counted


def a_move_survives_a_removed_relation(deployment: Deployment, language: str, step: str, is_copied: bool) -> None:
    """The relation is removed when `step` begins. Unless it `is_copied`, it is also added only then."""
    store = Store(deployment, f"removed-{language}-{step.split()[0]}", language, SIZE // 4)
    run = partial(store.run, store.one)
    suffix = "fga" if language == "openfga" else "zed"
    wider = re.sub(r".*viewer.*\n", lambda line: line[0] + line[0].replace("viewer", "reader"), SCHEMAS[language])
    (deployment.folder / f"wider.{suffix}").write_text(wider)
    changes = [f"schema write wider.{suffix}", "relationship touch doc:0#reader@user:ann"]

    def change() -> None:
        while changes:
            run(changes.pop(0))

    if is_copied:
        change()
    changes += ["relationship delete doc:0#reader@user:ann doc:0#viewer@user:ann", f"schema write schema.{suffix}"]
    assert move(store, hooks={step: change}) == 0 and not changes
    assert [store.check(store.two.gateways[0], document) for document in ["0", "shared"]] == [False, True]
    assert "reader" not in store.run(store.two, "relationship read --all") + store.run(store.two, "schema read")


def an_incomplete_copy_answers_no_audit(deployment: Deployment) -> None:
    store = Store(deployment, "partial", "spicedb", SIZE // 4)

    def audit() -> None:
        now = datetime.now(UTC).isoformat()
        port = store.two.gateways[0]
        exact = {"consistency": {"atExactSnapshot": store.post(port, "/v1/schema/read", {})[1]["readAt"]}}
        query = {"resource": {"objectType": "doc", "objectId": "0"}, "permission": "viewer", "subjectObjectType": "user"}
        status, answer = store.post(port, "/v1/permissions/subjects", query | exact, {"quorate-past": "true"})
        assert status == 503 and "incomplete" in str(answer), answer
        store.two.command(0, "backup", "create", f"--to={deployment.folder}/partial")
        for line in "permission check doc:0 viewer user:ann", "relationship read --all":
            for backup in "", "--backup partial":
                store.refuses(store.two, f"{line} --at {now} {backup}", "incomplete")

    assert move(store, hooks={"comparing": audit}) == 0


def a_long_pause_is_a_problem(deployment: Deployment) -> None:
    store = Store(deployment, "forgotten", "spicedb", 1)

    def is_reported(cluster: Cluster) -> bool:
        # Earlier tests leave other stores paused.
        problems = json.loads(cluster.command(0, "cluster", "status", "--json"))["problems"]
        return any(problem["code"] == "STORE_PAUSED" and store.name in problem["message"] for problem in problems)

    def reports() -> list[bool]:
        return [is_reported(store.one), is_reported(store.two)]

    began = time.monotonic()
    store.run(store.one, store.move("--yes"))
    wait_for("both clusters report the pause", lambda: all(reports()), 120, pause=5)
    assert time.monotonic() - began > 60, "a shorter pause is no problem"
    store.run(store.one, store.move("--abandon"))
    wait_for("the problem ends", lambda: not any(reports()))


def a_migration_from_an_idle_source_can_start_again(deployment: Deployment) -> None:
    store = Store(deployment, "again", "spicedb", 2)
    store.run(store.two, "store create again")
    source = f"--from 127.0.0.1:{store.one.clients[0]} --from-key {KEY} --from-store again"
    for attempt in range(3):
        store.run(store.two, f"migrate from-spicedb {source} --replace --state again-{attempt}.json")
        assert len(store.run(store.two, "relationship read --all --consistency full").split()) == 6, attempt


def a_sealed_store_refuses_until_it_is_unsealed(deployment: Deployment) -> None:
    store = Store(deployment, "default", "spicedb", 1)
    edge = store.start_edge(store.one, "lenient", "--max-staleness 1h")
    zookie = {"token": json.loads(store.run(store.one, "relationship touch doc:1#viewer@user:ann --json"))["zookie"]}
    deployment.processes["lenient"].send_signal(signal.SIGSTOP)
    assert json.loads(store.run(store.one, "store seal default --json"))["unawaited"] == ["lenient"]
    deployment.processes["lenient"].send_signal(signal.SIGCONT)
    wait_for("the edge stops answering", lambda: store.check(edge, 0) is None)
    resource = {"resource": {"objectType": "doc", "objectId": "0"}, "permission": "viewer"}
    subject = {"subject": {"object": {"objectType": "user", "objectId": "ann"}}, "permission": "viewer"}
    queries: dict[str, dict[str, object]] = {
        "permissions/check": {**resource, **subject},
        "permissions/expand": {**resource},
        "permissions/resources": {**subject, "resourceObjectType": "doc"},
        "permissions/subjects": {**resource, "subjectObjectType": "user"},
        "relationships/read": {"relationshipFilter": {"resourceType": "doc"}},
    }
    for port in store.one.gateways:
        assert store.hand_over(port, 0) == 503
        for mode in {"minimizeLatency": True}, {"fullyConsistent": True}, {"atLeastAsFresh": zookie}, {"atExactSnapshot": zookie}:
            for path, query in queries.items():
                status, answer = store.post(port, f"/v1/{path}", query | {"consistency": mode})
                assert status == 503 and "has moved" in str(answer), (path, mode, answer)
    audit = queries["permissions/check"] | {"consistency": {"atExactSnapshot": zookie}}
    assert store.post(store.one.gateways[0], "/v1/permissions/check", audit, {"quorate-past": "true"})[0] == 200
    assert "user:ann" in store.run(store.one, "relationship log doc:1")
    neighbour = Store(deployment, "neighbour", "openfga", 1)
    assert neighbour.check(store.one.gateways[0], 0)
    store.run(store.one, "store unseal default")
    wait_for("the edge answers again", lambda: store.check(edge, 0))
    assert store.hand_over(store.one.gateways[0], 0) == 200
    deployment.stop("lenient")
    store.route(store.two)
    # Only the first cluster has a schema in its default store.
    for metadata in {"quorate-store": "default"}, {"quorate-store": store.id}, {}:
        assert call(deployment.http, "POST", "/v1/schema/read", {}, 60, KEY, metadata=metadata)[0] == 404, metadata
    assert neighbour.check(deployment.http, 0)


def a_move_without_the_seal_is_caught(deployment: Deployment) -> None:
    store = Store(deployment, "mutant", "spicedb", SIZE)
    with Workload(store, {"edge": store.start_edge(None, "edge")}) as workload:
        assert move(store, mutant="move-skips-seal") == 0
        wait_for("the old copy and its edge allow", lambda: workload.stale == {"old address", "edge"})
    deployment.stop("edge")


def the_command_and_leaders_are_killed(deployment: Deployment) -> None:
    store = Store(deployment, "killed", "spicedb", SIZE)
    edge = store.start_edge(None, "edge")
    deployment.spawn("watch", store.words(None, "watch"))
    with Workload(store, {"edge": edge}) as workload:
        deployment.await_output("watch", "user:bob")
        for step in STEPS:
            victim = {"switching": store.two, "opening": store.one}.get(step)
            hooks: dict[str, Callable[[], object]] = {}
            if victim:
                hooks[STEPS[STEPS.index(step) - 1]] = partial(restart_leader, victim)
            wait_for(f"the move reaches {step}", partial(lambda *arguments: move(*arguments) <= 0, store, step, hooks), 120)
        wait_for("the move ends", lambda: move(store) == 0)
        wait_for("the edge follows the target", lambda: store.check(edge, "shared"))
        workload.await_progress()
    workload.verify()
    assert deployment.processes["watch"].wait(60) != 0
    assert [store.check(port, "shared") for port in store.one.gateways] == [None] * 3


def measure(deployment: Deployment, size: int) -> None:
    store = Store(deployment, "large", "spicedb", size)
    with Workload(store, {}) as workload:
        began = time.monotonic()
        assert move(store) == 0
        workload.await_progress()
    print(f"the move took {time.monotonic() - began:.0f} s, and the longest write {workload.longest_write:.2f} s")
    workload.verify()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "binary", "nginx", "folder":
        parser.add_argument(name)
    parser.add_argument("--only", default="", help="a regular expression for the names of the tests to run")
    parser.add_argument("--all", action="store_true", help="also connectors, and a pause of a minute; needs PostgreSQL")
    parser.add_argument("--measure", type=int, metavar="SIZE", help="only time the move of so many relationships")
    options = parser.parse_args()
    folder = Path(options.folder)
    keys = {}
    for name, more in ("no-audit", ""), ("other", ",audit"):
        create_key = [options.binary, "key", "create", name, f"--scope=read,write,schema,suspend,admin{more}"]
        keys[name] = subprocess.check_output([*create_key, f"--append-to={folder}/keys.toml"], text=True).strip()
    flags = [f"--key-file={folder}/keys.toml"]
    tests: dict[str, Callable[[Deployment], None]] = {
        "spicedb": partial(checks_keep_working_and_restrictions_arrive, language="spicedb"),
        "openfga": partial(checks_keep_working_and_restrictions_arrive, language="openfga"),
        "manual": a_move_is_switched_by_hand_or_abandoned,
        "fence-spicedb": partial(a_later_run_fences_an_earlier_one, language="spicedb"),
        "fence-openfga": partial(a_later_run_fences_an_earlier_one, language="openfga"),
        "progress": progress_counts_until_a_run_elsewhere_takes_over,
        "keys": partial(any_key_with_the_scopes_finishes_a_move, keys=keys),
        "removed-copied": partial(a_move_survives_a_removed_relation, language="spicedb", step="comparing", is_copied=True),
        "removed-pending": partial(a_move_survives_a_removed_relation, language="spicedb", step="copied", is_copied=False),
        "removed-openfga": partial(a_move_survives_a_removed_relation, language="openfga", step="copying the store", is_copied=True),
        "incomplete": an_incomplete_copy_answers_no_audit,
        "again": a_migration_from_an_idle_source_can_start_again,
        "seal": a_sealed_store_refuses_until_it_is_unsealed,
        "mutant": a_move_without_the_seal_is_caught,
        "kills": the_command_and_leaders_are_killed,
    }
    if options.all:
        tests |= {"postgres": a_postgres_connector_continues, "scim": a_scim_connector_keeps_its_ids, "pause": a_long_pause_is_a_problem}
    tests = {"measure": partial(measure, size=options.measure)} if options.measure else tests
    tests = {name: test for name, test in tests.items() if re.search(options.only, name)}
    assert tests, "no test has such a name"
    end_on_signals()
    with Cluster(folder, options.binary, name="one") as one, Cluster(folder, options.binary, flags=flags, name="two") as two:
        one.form()
        two.form()
        with Deployment(one, two, options.nginx) as deployment:
            for name, test in tests.items():
                test(deployment)
                print(f"test move::{name} ... ok", flush=True)
    print(f"{len(tests)} passed, 0 failed")


main()
