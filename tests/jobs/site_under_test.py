"""A node, an edge and an output with permission tables, and what each of them allows in the states of a job.

The node is asked about each state afterwards, at an exact snapshot. The edge is asked all the time, and a trigger records each commit
of the output. Both get their changes through a slow link, so that they rest in the states in between.
"""

import http.client
import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from harness import KEY, Cluster, Postgres, call, free_ports, wait_for
from relationships import ASKED, PEOPLE, QUERIES, SCHEMA, Query, State, parts
from slow_link import Link

Json = Any
# `None` for a query that has failed.
Answers = dict[Query, bool | None]

PATIENCE = 90
FULL = {"fullyConsistent": True}
TABLES = ["doc#view", "folder#view", "team#member", "mark#maker"]
TABLE_QUERIES = [query for query in QUERIES if f"{query[0].partition(':')[0]}#{query[1]}" in TABLES]
IS_LISTED = "'{id}' IN (SELECT object_id FROM quorate_jobs.{type}_{permission}('user:{person}'))"
RECORDER = """
CREATE SCHEMA recorded; CREATE TABLE recorded.states (answers bool[]);
CREATE FUNCTION recorded.record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO recorded.states VALUES (ARRAY[{}]); RETURN NULL;
EXCEPTION WHEN object_not_in_prerequisite_state THEN
    INSERT INTO recorded.states VALUES (NULL); RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER record AFTER INSERT OR UPDATE ON quorate_jobs.position INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION recorded.record()"""


class Violation(Exception):
    def __init__(self, places: set[str], detail: str) -> None:
        super().__init__(detail)
        self.places = places


def is_listed(query: Query) -> str:
    object_type, object_id = query[0].split(":")
    return IS_LISTED.format(id=object_id, type=object_type, permission=query[1], person=query[2])


def message(relationship: str) -> Json:
    resource_type, resource, relation, subject_type, subject, subject_relation = parts(relationship)
    return {
        "resource": {"objectType": resource_type, "objectId": resource},
        "relation": relation,
        "subject": {"object": {"objectType": subject_type, "objectId": subject}, "optionalRelation": subject_relation},
    }


def text(given: Json) -> str:
    resource, subject = ("{objectType}:{objectId}".format_map(it) for it in (given["resource"], given["subject"]["object"]))
    return f"{resource}#{given['relation']}@{subject}#{given['subject'].get('optionalRelation', '')}".removesuffix("#")


def check(port: int, queries: list[Query], consistency: Json) -> Answers:
    items = [message(f"{resource}#{permission}@user:{person}") for resource, permission, person in queries]
    for item in items:
        item["permission"] = item.pop("relation")
    status, answer = call(port, "POST", "/v1/permissions/checkbulk", {"items": items, "consistency": consistency}, PATIENCE, KEY)
    if status != 200:
        assert status in (None, 503), (status, answer)
        return dict.fromkeys(queries)
    found = [pair.get("item", {}).get("permissionship") for pair in answer["pairs"]]
    return {query: it and it == "PERMISSIONSHIP_HAS_PERMISSION" for query, it in zip(queries, found, strict=True)}


def evaluate(port: int, queries: list[Query]) -> Answers:
    """The same by AuthZEN, from the state that an edge has now."""

    def evaluation(resource: str, permission: str, person: str) -> Json:
        named = dict(zip(["type", "id"], resource.split(":"), strict=True))
        return {"resource": named, "action": {"name": permission}, "subject": {"type": "user", "id": person}}

    body = {"evaluations": [evaluation(*query) for query in queries]}
    status, answer = call(port, "POST", "/access/v1/evaluations", body, PATIENCE, metadata={"quorate-consistency": "fast"})
    if status != 200:
        assert status in (None, 503), (status, answer)
        return dict.fromkeys(queries)
    found = zip(queries, answer["evaluations"], strict=True)
    return {query: None if "error" in it.get("context", {}) else it["decision"] for query, it in found}


class Site(Cluster):
    def __init__(self, folder: Path, binary: str, postgres: Postgres) -> None:
        super().__init__(folder, binary, 1)
        self.postgres = postgres
        self.environment |= {"QUORATE_JOB_ENTRY_CHANGES": "3", "QUORATE_MAX_SILENCE": "off", "QUORATE_KEY": KEY}
        self.edge_port, self.scim_port = free_ports(2)
        self.followers, self.clients_link = Link(self.clients[0], is_slow=True), Link(self.clients[0], is_slow=False)
        self.marks = 0
        # By place: the states that were checked, and those of them in which a query has failed.
        self.states = {"node": 0, "edge": 0, "output": 0}
        self.failing = self.states.copy()

    def begin(self) -> None:
        self.form()
        self.command(0, "schema", "write", self.write("schema.zed", SCHEMA))
        types = {f"--permission={resource.partition(':')[0]}" for resource, _ in ASKED} | {"--permission=mark"}
        edge = ["edge", "run", "--local-only", f"--listen=127.0.0.1:{self.edge_port}", *types]
        edge.append("--rules=" + self.write("rules.toml", ""))
        self.spawn("edge", [self.binary, *edge, self.followers.endpoint])
        output = self.write("output.toml", f'name = "jobs"\npermissions = {json.dumps(TABLES)}')
        self.spawn("output", [self.binary, "connect", "out", "run", output, f"--to={self.postgres.url}", self.followers.endpoint])
        self.mark()
        self.postgres.sql(RECORDER.format(", ".join(map(is_listed, TABLE_QUERIES))))

    def end(self) -> None:
        super().end()
        self.followers.close()
        self.clients_link.close()

    def write(self, name: str, content: str) -> str:
        (self.folder / name).write_text(content)
        return str(self.folder / name)

    def restart_node(self, mutant: str = "") -> None:
        self.kill(0)
        healthy = self.environment
        self.environment = healthy | ({"QUORATE_MUTANT": mutant} if mutant else {})
        self.start(0)
        self.environment = healthy
        self.await_ready(0)

    def start_client(self, *words: str) -> subprocess.Popen[bytes]:
        """Starts a connector or a command, whose calls can be cut off."""
        self.spawn("client", [self.binary, *words, self.clients_link.endpoint], cwd=self.folder)
        return self.processes["client"]

    def stop_client(self) -> None:
        if "client" in self.processes:
            self.kill("client")

    def stream(self, path: str, body: Json) -> Iterator[Json]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.gateways[0], timeout=PATIENCE)) as node:
            node.request("POST", path, json.dumps(body), {"Authorization": f"Bearer {KEY}"})
            yield from (json.loads(line)["result"] for line in node.getresponse())

    def stored(self) -> State:
        batches = self.stream("/v1/relationships/exportbulk", {"consistency": FULL})
        return frozenset(text(it) for batch in batches for it in batch["relationships"] if it["relation"] != "maker")

    def change(self, touched: State, deleted: State = frozenset()) -> str:
        """One atomic write. Returns its zookie."""
        operations = [("OPERATION_TOUCH", it) for it in touched] + [("OPERATION_DELETE", it) for it in deleted - touched]
        updates = [{"operation": operation, "relationship": message(it)} for operation, it in operations]
        status, answer = self.post(0, "/v1/relationships/write", {"updates": updates}, PATIENCE)
        assert status == 200, answer
        return str(answer["writtenAt"]["token"])

    def mark(self) -> str:
        """Writes a relationship, and waits until the edge and the output have it. Returns its zookie."""
        self.marks += 1
        query = (f"mark:m{self.marks}", "maker", PEOPLE[0])
        zookie = self.change(frozenset(["{}#{}@user:{}".format(*query)]))
        wait_for("the edge has a mark", lambda: evaluate(self.edge_port, [query])[query], PATIENCE)
        wait_for("the output has a mark", lambda: self.postgres.try_sql(f"SELECT {is_listed(query)}").stdout == "t\n", PATIENCE)
        return zookie

    def at_node(self, zookie: str) -> Answers:
        return check(self.gateways[0], QUERIES, {"atExactSnapshot": {"token": zookie}})

    def states_of_node(self, first: str) -> list[Answers]:
        """The states after `first`, up to the last mark."""
        zookies = []
        for revision in self.stream("/v1/watch", {"optionalStartCursor": {"token": first}}):
            zookies.append(revision["changesThrough"]["token"])
            if any(it["relationship"]["resource"]["objectId"] == f"m{self.marks}" for it in revision["updates"]):
                break
        return [self.at_node(zookie) for zookie in zookies]

    def take_states_of_output(self) -> list[Answers]:
        rows = self.postgres.sql("DELETE FROM recorded.states RETURNING coalesce(array_to_string(answers, ''), '-')").split()
        return [
            dict.fromkeys(TABLE_QUERIES) if row == "-" else {query: it == "t" for query, it in zip(TABLE_QUERIES, row, strict=True)}
            for row in rows
        ]

    @contextmanager
    def states_of_edge(self) -> Iterator[list[Answers]]:
        states: list[Answers] = []
        is_over = threading.Event()

        def ask() -> None:
            while not is_over.wait(0.001):
                answers = evaluate(self.edge_port, QUERIES)
                states.extend([answers] if [answers] != states[-1:] else [])

        asking = threading.Thread(target=ask)
        asking.start()
        try:
            yield states
        finally:
            is_over.set()
            asking.join()

    def judge(self, job: Callable[[], None], wanted: State, is_idle: bool = False, ignored: Callable[[Query], bool] = lambda _: False) -> None:
        """Runs a job, which must end with the `wanted` relationships. One that `is_idle` must not even deny, or fail a query."""
        first = self.mark()
        self.take_states_of_output()
        with self.states_of_edge() as at_edge:
            job()
            last = self.mark()
        if (stored := self.stored()) != wanted:
            raise Violation({"result"}, f"too much: {sorted(stored - wanted)}; missing: {sorted(wanted - stored)}")
        before, after = self.at_node(first), self.at_node(last)
        assert None not in [*before.values(), *after.values()], "queries fail outside a job"
        wrong: dict[str, set[Query]] = {}
        for place, states in {"node": self.states_of_node(first), "edge": at_edge, "output": self.take_states_of_output()}.items():
            self.states[place] += len(states)
            self.failing[place] += sum(None in state.values() for state in states)
            for query, answer in (pair for state in states for pair in state.items() if not ignored(pair[0])):
                # On a busy machine, an edge may be too far behind to answer.
                is_outage = is_idle and answer != before[query] and (answer is not None or place != "edge")
                if is_outage or (answer and not (before[query] or after[query])):
                    wrong.setdefault(place, set()).add(query)
        if wrong:
            raise Violation(set(wrong), f"answers that neither the state before nor the state after the job gives: {wrong}")
