"""Sends random contextual relationships with checks, and compares the answers with those of a model that has them stored.

A list that has lost a part on its way must be refused, by the node and by the edge.
"""

import base64
import random
from dataclasses import replace

from model import QUERIES, Model, unqualified
from queries import FULL, check_item, compare, evaluation
from schema import DOCUMENTS, GROUPS, PEOPLE, STRANGER, TEAMS
from servers import Cluster, Violation, request

# Every variant of the schema accepts these.
RELATIONSHIPS = [
    *(f"document:{it}#{relation}@user:{person}" for it in DOCUMENTS for relation in ["viewer", "banned"] for person in PEOPLE),
    *(f"document:{it}#{relation}@group:{GROUPS[0]}#member" for it in DOCUMENTS for relation in ["viewer", "banned"]),
    *(f"group:{group}#member@user:{person}" for group in GROUPS for person in [*PEOPLE, STRANGER]),
    *(f"team:{team}#member@user:{person}" for team in TEAMS for person in PEOPLE),
]
COUNT = "x-quorate-relationship-count"


def message(*fields: bytes) -> bytes:
    """Protobuf, for fields that are numbered from 1, and shorter than 128 bytes."""
    return b"".join(bytes([number << 3 | 2, len(field)]) + field for number, field in enumerate(fields, 1))


def encode(relationship: str) -> str:
    left, _, right = relationship.encode().partition(b"@")
    resource, _, relation = left.partition(b"#")
    subject, _, subject_relation = right.partition(b"#")
    subject_message = message(message(*subject.split(b":")), subject_relation)
    return base64.b64encode(message(message(*resource.split(b":")), relation, subject_message)).decode()


def headers(arrived: list[str], announced: int) -> dict[str, str]:
    return {COUNT: str(announced)} | ({"quorate-relationship-bin": ", ".join(map(encode, arrived))} if arrived else {})


def compare_contextual(cluster: Cluster, model: Model, seed: int) -> None:
    choices = random.Random(seed)
    sent = choices.sample(RELATIONSHIPS, choices.randint(1, 6))
    body = {"items": [check_item(*query) for query in QUERIES], "consistency": FULL}
    [answer] = cluster.call("/v1/permissions/checkbulk", body, headers(sent, len(sent)))
    pairs = zip(QUERIES, answer["pairs"], strict=True)
    allowed = {query for query, pair in pairs if pair["item"]["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION"}
    written = {it for it in model.written if unqualified(it) not in sent} | set(sent)
    compare("checks with contextual relationships", allowed, replace(model, written=written).allowed())

    arrived = choices.sample(sent, choices.randrange(len(sent)))
    at_node = cluster.try_call("/v1/permissions/checkbulk", body, headers(arrived, len(sent)))
    at_edge = request(cluster.edge_port, "POST", "/access/v1/evaluation", evaluation(*QUERIES[0]), headers([], len(sent)))
    for status, documents in [at_node, at_edge]:
        if status != 400 or COUNT not in str(documents):
            raise Violation("a shortened list is answered", f"{arrived} of {sent}: {status} {documents}")
