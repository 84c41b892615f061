"""Sends calls with idempotency keys, and repeats them late, as a mesh or a slow network does."""

import uuid
from dataclasses import dataclass

from model import Model
from queries import compare_state
from servers import Cluster, Json, Violation

# These fields describe the state at the time of the repetition.
CURRENT_FIELDS = {"remaining", "longerSuspended", "unknownSubjects"}


@dataclass
class SentCall:
    path: str
    body: Json
    headers: dict[str, str]
    answer: Json
    cluster: Cluster


class KeyedCalls:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.sent: list[SentCall] = []

    def send(self, path: str, body: Json, headers: dict[str, str] | None = None) -> Json:
        headers = (headers or {}) | {"quorate-idempotency-key": str(uuid.uuid4())}
        [answer] = self.cluster.call(path, body, headers)
        self.sent.append(SentCall(path, body, headers, answer, self.cluster))
        return answer

    def repeat(self, age: int, model: Model) -> None:
        """The call that has `age` others after it must change nothing, and get its first answer. After a move, that answer
        has a zookie of the new cluster, and an undo is refused. The suspensions that a call has shortened are history, which
        stays behind."""
        if not self.sent:
            return
        call = self.sent[-1 - age % len(self.sent)]
        has_moved = call.cluster is not self.cluster
        if has_moved and call.path.endswith("/undo"):
            if "FOREIGN_ZOOKIE" not in str(refusal := self.cluster.try_call(call.path, call.body, call.headers)):
                raise Violation("an undo from before a move", f"{call}: {refusal}")
            return
        ignored = CURRENT_FIELDS | ({"zookie"} if has_moved else set())
        [answer] = self.cluster.call(call.path, call.body, call.headers)
        compare_state(self.cluster, model)
        expected = call.answer | ({"shortened": []} if has_moved and "shortened" in call.answer else {})
        if any(answer.get(name) != expected.get(name) for name in (answer | expected).keys() - ignored):
            raise Violation("the answer to a repetition", f"{call}: {answer}")
