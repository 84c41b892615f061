"""A step of the model-based test that freezes the replication stream of a source (the database that a connector reads).
Once the source's maximum silence (its staleness limit) has passed, queries that depend on its rows must be refused.
"""

import json
import os
import signal
import time
from collections.abc import Callable

from harness import KEY
from model import QUERIES, Model, Query
from queries import bulk_check, compare, compare_second_store, evaluation
from servers import Cluster, Json, Postgres, Violation, eventually, request

LIMIT_SECONDS = 5


def evaluations(port: int, queries: list[Query]) -> list[Json]:
    body = {"evaluations": [evaluation(*query) for query in queries]}
    status, [answer] = request(port, "POST", "/access/v1/evaluations", body, {"Authorization": f"Bearer {KEY}"})
    return answer["evaluations"] if status == 200 else [{"decision": False, "context": answer}] * len(queries)


def is_refused(answer: Json) -> bool:
    return not answer["decision"] and "the source hr" in json.dumps(answer)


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
        end = time.time() + LIMIT_SECONDS
        eventually("the limit has passed", lambda: time.time() > end)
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
    cluster.run("connect", "sources", "limit", "hr", "--off")
