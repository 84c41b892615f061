"""Queries the cluster in every way that the model-based test covers, and compares each answer with the reference model.
"""

import json
import sqlite3
from contextlib import closing
from datetime import datetime

from harness import KEY
from model import FOREVER, QUERIES, Model, Query, unqualified
from schema import CONTEXT, DOCUMENTS, PEOPLE, STRANGER
from servers import Cluster, Json, Violation, request

FULL = {"fullyConsistent": True}
EVERYBODY = {*PEOPLE, STRANGER}
CONTEXT_FLAG = f"--context={json.dumps(CONTEXT)}"


def compare(way: str, actual: set[Json], expected: set[Json]) -> None:
    if actual != expected:
        raise Violation(way, f"too much: {sorted(actual - expected)}; missing: {sorted(expected - actual)}")


def reference(text: str) -> Json:
    object_type, _, object_id = text.partition(":")
    return {"objectType": object_type, "objectId": object_id}


def relationship_message(text: str) -> Json:
    relation, _, subject = unqualified(text).partition("@")
    resource, _, name = relation.partition("#")
    subject, _, subject_relation = subject.partition("#")
    subject_message = {"object": reference(subject), "optionalRelation": subject_relation}
    message = {"resource": reference(resource), "relation": name, "subject": subject_message}
    qualifier, _, value = text.removeprefix(unqualified(text))[1:-1].partition(":")
    if qualifier == "expiration":
        message["optionalExpiresAt"] = value
    elif qualifier:
        message["optionalCaveat"] = {"caveatName": qualifier, "context": json.loads(value)}
    return message


def check_item(document: str, permission: str, person: str) -> Json:
    subject = {"object": reference(f"user:{person}")}
    return {"resource": reference(f"document:{document}"), "permission": permission, "subject": subject, "context": CONTEXT}


def relationship_text(message: Json) -> str:
    resource = "{objectType}:{objectId}".format_map(message["resource"])
    subject = "{objectType}:{objectId}".format_map(message["subject"]["object"])
    plain = f"{resource}#{message['relation']}@{subject}#{message['subject']['optionalRelation']}".removesuffix("#")
    if caveat := message.get("optionalCaveat"):
        return f'{plain}[{caveat["caveatName"]}:{{"limit":{int(caveat["context"]["limit"])}}}]'
    return f"{plain}[expiration:{end}]" if (end := message.get("optionalExpiresAt")) else plain


def stored_relationships(cluster: Cluster) -> set[str]:
    batches = cluster.call("/v1/relationships/exportbulk", {"consistency": FULL})
    return {relationship_text(message) for batch in batches for message in batch["relationships"]}


def bulk_check(cluster: Cluster, at: str | None = None, version: str | None = None) -> tuple[set[Query] | None, Json]:
    """What is allowed, now or at a time, and the whole answer; `None` if the call is refused."""
    items = [check_item(*query) for query in QUERIES]
    headers = {"quorate-at": at, "quorate-past": "true"} if at else {"quorate-schema-version": version} if version else {}
    status, [answer] = cluster.try_call("/v1/permissions/checkbulk", {"items": items}, headers)
    if status != 200 or any("item" not in pair for pair in answer["pairs"]):
        return None, answer
    decisions = zip(QUERIES, answer["pairs"], strict=True)
    return {query for query, pair in decisions if pair["item"]["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION"}, answer


def compare_state(cluster: Cluster, model: Model) -> str:
    """Compares relationships, suspensions, floors and checks. Returns the zookie of that state."""
    compare("relationships", stored_relationships(cluster), model.relationships())
    ends: dict[tuple[str, str], float] = {}
    for listed in cluster.call("/quorate/v1/subjects/suspensions", {"allStores": False})[0]["suspensions"]:
        until = datetime.fromisoformat(listed["until"]).timestamp() if "until" in listed else FOREVER
        suspension = (listed["subject"]["objectId"], listed["origin"])
        ends[suspension] = max(until, ends.get(suspension, 0))
    compare("suspensions", set(ends.items()), set(model.suspension_ends().items()))
    floors = cluster.call("/quorate/v1/floors/get", None)[0]["floors"]
    compare("floors", {floor["objectType"] for floor in floors}, model.floors)
    allowed, answer = bulk_check(cluster)
    if allowed is None:
        raise Violation("checks failed", str(answer))
    compare("checks", allowed, model.allowed())
    return str(answer["checkedAt"]["token"])


def compare_versions(cluster: Cluster, model: Model) -> None:
    for version, variant in model.released.items():
        allowed, answer = bulk_check(cluster, version=version)
        if allowed is None:
            raise Violation("checks under a released version failed", str(answer))
        compare("checks under a released version", allowed, model.allowed(variant))


def compare_second_store(cluster: Cluster, model: Model) -> None:
    body = {"items": [check_item("d1", "view", person) for person in PEOPLE], "consistency": FULL}
    pairs = zip(PEOPLE, cluster.call("/v1/permissions/checkbulk", body, {"quorate-store": "open"})[0]["pairs"], strict=True)
    denied = {person for person, pair in pairs if pair["item"]["permissionship"] != "PERMISSIONSHIP_HAS_PERMISSION"}
    compare("the denied of the second store", denied, {person for person, _, all_stores in model.suspensions if all_stores})


def ask_authzen(place: str, port: int, headers: dict[str, str], path: str, body: Json) -> Json:
    status, documents = request(port, "POST", f"/access/v1/{path}", body, headers)
    if status != 200:
        raise Violation(f"AuthZEN at the {place} failed", f"{path}: {status} {documents}")
    return documents[0]


def evaluation(document: str, permission: str, person: str) -> Json:
    resource = {"type": "document", "id": document}
    return {"resource": resource, "action": {"name": permission}, "subject": {"type": "user", "id": person}, "context": CONTEXT}


def compare_evaluations(place: str, port: int, headers: dict[str, str], expected: set[Query]) -> None:
    body = {"evaluations": [evaluation(*query) for query in QUERIES]}
    answers = zip(QUERIES, ask_authzen(place, port, headers, "evaluations", body)["evaluations"], strict=True)
    compare(f"AuthZEN at the {place}", {query for query, answer in answers if answer["decision"]}, expected)


class Lists:
    """The lists about one document and one person: `focus`."""

    def __init__(self, cluster: Cluster, model: Model, focus: Query) -> None:
        self.cluster = cluster
        self.allowed = model.allowed()
        self.stored = model.relationships()
        self.document, self.permission, self.person = focus
        self.documents = {document for document in DOCUMENTS if (document, self.permission, self.person) in self.allowed}
        self.people = {person for person in EVERYBODY if (self.document, self.permission, person) in self.allowed}

    def compare_at_node(self) -> None:
        subject = {"object": reference(f"user:{self.person}")}
        body = {"resourceObjectType": "document", "permission": self.permission, "subject": subject, "optionalLimit": 1}
        documents = set()
        while page := self.cluster.call("/v1/permissions/resources", {**body, "context": CONTEXT}):
            documents.add(page[0]["resourceObjectId"])
            body["optionalCursor"] = page[0]["afterResultCursor"]
        compare("resources at the node", documents, self.documents)
        query = {"resource": reference(f"document:{self.document}"), "subjectObjectType": "user", "context": CONTEXT}
        people: set[str] = set()
        paged: Json = {**query, "permission": self.permission, "optionalConcreteLimit": 2}
        while page := self.cluster.call("/v1/permissions/subjects", paged):
            for found in page:
                name = found["subject"]["subjectObjectId"]
                people |= EVERYBODY - {other["subjectObjectId"] for other in found["excludedSubjects"]} if name == "*" else {name}
            paged["optionalCursor"] = page[-1]["afterResultCursor"]
        compare("subjects at the node", people, self.people)
        self.compare_authzen("node", self.cluster.gateway_port, {"Authorization": f"Bearer {KEY}"})

    def compare_filter(self) -> None:
        """The documents are the rows of a real table, with their attributes as columns."""
        query = {"resourceObjectType": "document", "permission": self.permission, "context": CONTEXT}
        subject = {"object": reference(f"user:{self.person}")}
        body = {**query, "subject": subject, "columns": ["level", "region"], "format": "FILTER_FORMAT_SQLITE"}
        sql = self.cluster.call("/quorate/v1/permissions/filter", {**body, "consistency": FULL})[0]["sql"]
        values = {relation: value.partition(":")[2] for relation, _, value in (it.partition("@") for it in self.stored)}
        rows = [(it, values.get(f"document:{it}#level"), values.get(f"document:{it}#region")) for it in DOCUMENTS]
        with closing(sqlite3.connect(":memory:")) as table:
            table.execute("CREATE TABLE documents (id TEXT, level INTEGER, region TEXT)")
            table.executemany("INSERT INTO documents VALUES (?, ?, ?)", rows)
            found = table.execute(f"SELECT id FROM documents WHERE {sql['condition']}", sql["parameters"])
            compare("the filter", {document for (document,) in found}, self.documents)

    def compare_at_edge(self) -> None:
        self.compare_authzen("edge", self.cluster.edge_port, {})
        lookup = ["permission", "lookup-resources", "document", self.permission, f"user:{self.person}", "--limit=2"]
        lookup += [CONTEXT_FLAG, f"--endpoint=127.0.0.1:{self.cluster.edge_port}"]
        found = self.cluster.run(*lookup)
        if len(found) >= 2:
            found += self.cluster.run(*lookup, f"--cursor={found[-1]['cursor']}")
        compare("resources at the edge", {line["resource"].removeprefix("document:") for line in found}, self.documents)

    def compare_authzen(self, place: str, port: int, headers: dict[str, str]) -> None:
        compare_evaluations(place, port, headers, self.allowed)
        for searched, object_type, expected in [("resource", "document", self.documents), ("subject", "user", self.people)]:
            search = {**evaluation(self.document, self.permission, self.person), searched: {"type": object_type}}
            found: set[str] = set()
            page: Json = {"limit": 2}
            while page.get("token") != "":
                answer = ask_authzen(place, port, headers, f"search/{searched}", {**search, "page": page})
                found |= {result["id"] for result in answer["results"]}
                if answer.get("context", {}).get("everybody"):
                    found |= EVERYBODY - set(answer["context"].get("except", []))
                page["token"] = answer["page"]["next_token"]
            compare(f"AuthZEN's search for a {searched} at the {place}", found, expected)

    def compare_review(self) -> None:
        flags = [f"--subject=user:{self.person}", f"--permission={self.permission}", CONTEXT_FLAG]
        review = self.cluster.run("permission", "review", *flags)
        compare("review", {line["resource"].removeprefix("document:") for line in review}, self.documents)
