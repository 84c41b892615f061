"""The steps of the model-based test in which a source falls silent: a database, an identity provider, or a file.
Once the source's maximum silence (its staleness limit) has passed, queries that depend on its rows must be refused.
"""

import json
import os
import signal
import time
import uuid
from collections.abc import Callable

from harness import KEY
from model import QUERIES, Model, Query
from queries import bulk_check, compare, compare_second_store, evaluation
from servers import Cluster, Json, Postgres, Violation, eventually, request

LIMIT_SECONDS = 5
# What the connectors choose. A step shortens the limit as an operator.
CHOICE, CHOICE_MS = "--max-silence=2h", 7_200_000


def evaluations(port: int, queries: list[Query]) -> list[Json]:
    body = {"evaluations": [evaluation(*query) for query in queries]}
    status, [answer] = request(port, "POST", "/access/v1/evaluations", body, {"Authorization": f"Bearer {KEY}"})
    return answer["evaluations"] if status == 200 else [{"decision": False, "context": answer}] * len(queries)


def is_refused(answer: Json, source: str = "hr") -> bool:
    return not answer["decision"] and f"the source {source}" in json.dumps(answer)


def outlast_the_limit() -> None:
    end = time.time() + LIMIT_SECONDS
    eventually("the limit has passed", lambda: time.time() > end)


def listed(cluster: Cluster, name: str, *flags: str) -> Json:
    return next((it for it in cluster.run("connect", "sources", "list", *flags) if it["name"] == name), {})


def await_a_report(cluster: Cluster, name: str, *flags: str) -> None:
    before = listed(cluster, name, *flags)["unavailable_at"]
    eventually(f"{name} is current", lambda: listed(cluster, name, *flags)["unavailable_at"] != before)


def clear_limit(cluster: Cluster, name: str) -> None:
    [cleared] = cluster.run("connect", "sources", "limit", name, "--clear")
    if cleared["max_silence_ms"] != CHOICE_MS:
        raise Violation("a connector's choice is lost", str(cleared))


def fall_silent(cluster: Cluster, postgres: Postgres, model: Model, change_row: Callable[[], None]) -> None:
    """Changes a row, in the database and the model, while the connector is alive and gets nothing."""
    places = {"node": cluster.gateway_port, "edge": cluster.edge_port}
    sender = "SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'quorate_hr'"
    eventually("the connector streams", lambda: postgres.sql(sender))
    cluster.run("connect", "sources", "limit", "hr", f"--max-silence={LIMIT_SECONDS}s")
    process = int(postgres.sql(sender))
    os.kill(process, signal.SIGSTOP)
    try:
        change_row()
        outlast_the_limit()
        for place, port in places.items():
            # `view` reads relations of the source on the document; `edit` reads only an attribute of the subject.
            answered = [it for it, answer in zip(QUERIES, evaluations(port, QUERIES), strict=True) if not is_refused(answer)]
            if answered:
                raise Violation(f"the {place} answers from a silent source", str(answered))
            if any(map(is_refused, evaluations(port, [(document, "viewer", person) for document, _, person in QUERIES]))):
                raise Violation("a silent source stops other queries", place)
        compare_second_store(cluster, model)
    finally:
        os.kill(process, signal.SIGCONT)

    def has_caught_up() -> bool:
        answers = evaluations(cluster.edge_port, QUERIES)
        decided = {it: answer["decision"] for it, answer in zip(QUERIES, answers, strict=True) if "context" not in answer}
        compare("the edge after a silence", {it for it in decided if decided[it]}, model.allowed() & decided.keys())
        return not any(map(is_refused, answers)) and bulk_check(cluster)[0] is not None

    eventually("the source has caught up", has_caught_up)
    clear_limit(cluster, "hr")


def await_resync(cluster: Cluster) -> None:
    """The SCIM connector asks for a full resync, which never comes. Any of the provider's rows may have been deleted since."""
    if not listed(cluster, "idp")["unconfirmed"]:
        await_a_report(cluster, "idp")
    cluster.run("connect", "sources", "limit", "idp", f"--max-silence={LIMIT_SECONDS}s")
    # Two choices, since the cluster ignores one that it has already.
    for choice in ["--max-silence=3h", CHOICE]:
        cluster.stop("idp")
        cluster.run_beside("idp", "connect", "run", "idp.toml", "--name=idp", "--reconcile", choice)
        eventually("SCIM is served", lambda: cluster.scim("GET", "/ServiceProviderConfig")[0] == 200)
        cluster.await_output("idp", "incomplete")
    eventually("rows are missing", lambda: listed(cluster, "idp")["unconfirmed"])
    outlast_the_limit()
    for place, port in {"node": cluster.gateway_port, "edge": cluster.edge_port}.items():
        answered = [it for it, answer in zip(QUERIES, evaluations(port, QUERIES), strict=True) if not is_refused(answer, "idp")]
        if answered:
            raise Violation(f"the {place} answers from a silent source", str(answered))
    clear_limit(cluster, "idp")
    eventually("the edge answers", lambda: not any(is_refused(it, "idp") for it in evaluations(cluster.edge_port, QUERIES)))


def revoke_in_unfinished_line(cluster: Cluster) -> None:
    """In a store of its own, the writer of a file dies before the line break of a revocation."""
    name = f"file-{uuid.uuid4()}"
    store, flag = cluster.in_store(name), f"--store={name}"
    cluster.run("store", "create", name)
    store.call("/v1/schema/write", {"schema": "definition user {}\ndefinition document { relation view: user }"})

    def append(version: int, relationships: list[str], end: str) -> None:
        with (cluster.folder / name).open("a") as file:
            file.write(json.dumps({"key": "ann", "version": version, "relationships": relationships}) + end)

    def decision() -> bool | None:
        status, [answer] = store.try_call("/access/v1/evaluation", evaluation("d1", "view", "ann"))
        return answer["decision"] if status == 200 and "context" not in answer else None

    append(1, ["document:d1#view@user:ann"], "\n")
    mapping = cluster.write("feed.toml", 'source = "feed"\nrelations = ["document#view"]')
    cluster.run_beside("feed", "connect", "run", mapping, f"--source={name}", flag, f"--max-silence={LIMIT_SECONDS}s")
    eventually("the grant has arrived", decision)
    await_a_report(cluster, "feed", flag)
    append(2, [], "")
    outlast_the_limit()
    if decision():
        raise Violation("the node answers from a silent source", "the last line of a file has not ended")
    with (cluster.folder / name).open("a") as file:
        file.write("\n")
    eventually("the revocation has arrived", lambda: decision() is False)
    cluster.stop("feed")
    cluster.run("store", "delete", name, "--yes")
