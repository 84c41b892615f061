"""The SpiceDB part of the differential tests: sets up SpiceDB and Quorate as a pair, and compares their answers to a
case.
"""

from pathlib import Path

from answer import is_refused
from case import Case
from compare import Comparison, Pair

from .ask import ask
from .cycles import has_cycle
from .expired import ExpiredRelationships
from .generate import generate
from .known_differences import excuse
from .servers import Quorate, Spicedb

LOST = ("DEADLINE_EXCEEDED", "UNAVAILABLE", "CANCELLED")


class SpicedbPair(Pair):
    name = "SpiceDB"
    make = "make differential"
    regressions = Path(__file__).with_name("regressions")

    def __init__(self, binary, port, quorate, key):
        super().__init__(Spicedb(binary, port), Quorate(quorate, key))

    def compare(self, case):
        return SpicedbComparison(case, self)

    def generate(self, seed):
        return generate(seed)


class SpicedbComparison(Comparison):
    def __init__(self, case: Case, pair: SpicedbPair):
        super().__init__(case, pair)
        self.cyclic = has_cycle(case)
        self.expired = ExpiredRelationships()

    def ask(self, side, query):
        return ask(side, query)

    def agree(self, query, expected, got):
        agrees = super().agree(query, expected, got)
        if query["ask"] in self.changes and not is_refused(expected) and not is_refused(got):
            self.apart |= query["ask"] == "delete" and self.expired.exceed_limit(query, got[1])
            self.expired.apply(query)
        return agrees

    def excuse(self, query, expected, got):
        is_deletion = query["ask"] == "delete" and not is_refused(expected) and not is_refused(got)
        if is_deletion and self.expired.explain(query, expected, got):
            return "expired relationships counted in a deletion"
        if query["ask"] == "bulk" and len(query["items"]) == 1:
            # An item may differ from SpiceDB as its single check may, but only if Quorate answers both alike.
            check = {"ask": "check", **query["items"][0]}
            query = check if self.same(ask(self.pair.quorate, check), got) else query
        return excuse(self.case, query, expected, got, self.pair.real)

    def gave_up(self, answer):
        if answer["refused"] not in LOST or not self.cyclic:
            return False
        self.pair.real.restart()
        return True

    def write(self, relationships):
        return {"ask": "write", "updates": [["touch", text] for text in relationships], "preconditions": []}

    def go_on(self, query):
        """Not every change of a schema can be taken back."""
        if query["ask"] != "schema_change":
            return True
        goes_back = {"ask": "schema", "schema": self.case.schema_text()}
        return all(self.ask(side, goes_back) == "written" for side in (self.pair.real, self.pair.quorate))

    def items(self, query, expected, got):
        if query["ask"] != "bulk":
            return None
        pairs = zip(query["items"], expected, got, strict=True)
        return [({"ask": "bulk", "items": [item]}, self._alone(item, *answers), answers[1]) for item, *answers in pairs]

    def _alone(self, item, expected, got):
        """In bulk SpiceDB lets the error of one item fail all those that it evaluates together with it."""
        if is_refused(expected) and not self.same(expected, got):
            return ask(self.pair.real, {"ask": "check", **item})
        return expected
