"""The OpenFGA part of the differential tests: sets up OpenFGA and Quorate as a pair, and compares their answers to a
case.
"""

from pathlib import Path

from compare import Comparison, Pair

from .ask import ask
from .known_differences import excuse
from .generate import generate
from .servers import Openfga, Quorate
from .tuples import tuple_key


class OpenfgaPair(Pair):
    name = "OpenFGA"
    make = "make differential-openfga"
    regressions = Path(__file__).with_name("regressions")

    def __init__(self, binary, port, quorate, key):
        super().__init__(Openfga(binary, port), Quorate(quorate, key))

    def compare(self, case):
        return OpenfgaComparison(case, self)

    def generate(self, seed):
        return generate(seed)


class OpenfgaComparison(Comparison):
    changes = ("write", "schema")

    def ask(self, side, query):
        return ask(side, query)

    def excuse(self, query, expected, got):
        # Its strategies, chosen by the time that they took, do not always come to the same.
        if query["ask"] not in self.changes and self.same(self._again(query), got):
            return "another answer when OpenFGA is asked again"
        return excuse(query, expected, got, self.pair.real)

    def _again(self, query):
        answer = self.ask(self.pair.real, query)
        return _result(*answer["result"].values()) if isinstance(answer, dict) and "result" in answer else answer

    def gave_up(self, answer):
        return answer["reason"] in ("lost", "deadline_exceeded")

    def write(self, relationships):
        return {"ask": "write", "body": {"writes": {"tuple_keys": [tuple_key(text) for text in relationships]}}}

    def items(self, query, expected, got):
        """The results of a batch, each by its id."""
        if query["ask"] != "batch-check" or set(expected["result"]) != set(got["result"]):
            return None
        if not isinstance(query["body"]["checks"], list):
            return None
        checks = {check["correlation_id"]: check for check in query["body"]["checks"]}
        alone = {name: {**query["body"], "checks": [check]} for name, check in checks.items()}
        ids = [name for name in checks if name in expected["result"]]
        sides = [[_result(answer["result"][name]) for name in ids] for answer in (expected, got)]
        return [({"ask": query["ask"], "body": alone[name]}, *pair) for name, *pair in zip(ids, *sides, strict=True)]


def _result(result):
    """The answer to one check of a batch, in the form that it has alone."""
    if "error" not in result:
        return result["allowed"]
    error = result["error"]
    return {"refused": "error", "reason": error.get("input_error") or error.get("internal_error"), "message": error["message"]}
