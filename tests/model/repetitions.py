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


class KeyedCalls:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.sent: list[SentCall] = []

    def send(self, path: str, body: Json, headers: dict[str, str] | None = None) -> Json:
        headers = (headers or {}) | {"quorate-idempotency-key": str(uuid.uuid4())}
        [answer] = self.cluster.call(path, body, headers)
        self.sent.append(SentCall(path, body, headers, answer))
        return answer

    def repeat(self, age: int, model: Model) -> None:
        """The call that has `age` others after it must change nothing, and get its first answer."""
        if not self.sent:
            return
        call = self.sent[-1 - age % len(self.sent)]
        [answer] = self.cluster.call(call.path, call.body, call.headers)
        compare_state(self.cluster, model)
        if any(answer.get(name) != call.answer.get(name) for name in (answer | call.answer).keys() - CURRENT_FIELDS):
            raise Violation("the answer to a repetition", f"{call}: {answer}")
