"""Sends the same requests to Quorate and to a reference server (the two "sides"), and reports where the answers differ.
Known, intended differences are only counted.

A `Pair` is the two servers, with the code for their protocol. The packages `spicedb` and `openfga` define one each.
"""

import collections
import json
import re
from dataclasses import dataclass

from answer import is_refused


class Pair:
    """The two sides, each with `fresh()` for an empty store."""

    name = ""  # of the real server
    make = ""  # the target that runs the comparison
    regressions = None  # the folder of cases that once differed

    def __init__(self, real, quorate):
        self.real, self.quorate = real, quorate

    def compare(self, case):
        """A `Comparison` of what both say to a case."""
        raise NotImplementedError

    def generate(self, seed):
        """The random case of a seed."""
        raise NotImplementedError


@dataclass
class Difference:
    query: dict
    expected: object
    got: object

    def signature(self):
        """What kind of difference it is: of many alike only the first is worth a closer look."""
        return f"{self.query['ask']}: {_sort(self.expected)} / {_sort(self.got)}"

    def lines(self, name):
        width = max(len(name), len("Quorate")) + 2
        said = [("asked", self.query), (name, self.expected), ("Quorate", self.got)]
        return [f"{who:{width}}{json.dumps(what)}" for who, what in said]


def _sort(answer):
    if isinstance(answer, bool):
        return str(answer).lower()
    if not is_refused(answer):
        return "answer"
    # Without the names in it, a message says which rule refused.
    rule = re.sub(r"`[^`]*`|'[^']*'|\"[^\"]*\"|\d+", "_", answer["message"].split("\n")[0])[:60]
    return f"{answer['refused']} {answer['reason']} ({rule})"


class Comparison:
    """One case on both sides. A subclass knows how to ask and what is meant to differ."""

    changes = ("write", "import", "delete")
    """Kinds of queries after which the sides may hold different data."""

    def __init__(self, case, pair):
        self.case, self.pair = case, pair
        self.asked = 0
        self.excused = collections.Counter()
        self.lost = False  # the real server gave up in the middle
        self.apart = False  # one side changed its data, and the other was meant to refuse

    def ask(self, side, query):
        """The answer of a side in its comparable form."""
        raise NotImplementedError

    def excuse(self, query, expected, got):
        """The name of the rule that allows this difference, or None."""
        raise NotImplementedError

    def gave_up(self, answer):
        """Whether the real server has no answer, through no fault of the query."""
        raise NotImplementedError

    def write(self, relationships):
        """The query that writes these."""
        raise NotImplementedError

    def differences(self):
        self.pair.real.fresh()
        self.pair.quorate.fresh()
        found, written = self.both({"ask": "schema", "schema": self.case.schema_text()})
        if not written:
            return found
        found += self._relationships()
        if found:
            return found  # the sides hold different data: what follows would differ too
        for query in self.case.queries:
            if self.lost or self.apart:
                break
            differing, _ = self.both(query)
            found += differing
            if differing and query["ask"] in self.changes or not self.go_on(query):
                break
        return found

    def go_on(self, query):
        """Whether both sides still hold the same after a query."""
        return True

    def _relationships(self):
        """In one request, or, when that is refused, one by one."""
        if not self.case.relationships:
            return []
        found, written = self.both(self.write(self.case.relationships))
        if written:
            return []
        for text in self.case.relationships:
            found += self.both(self.write([text]))[0]
        return found

    def both(self, query):
        """The differences, and whether both sides answered (rather than refused)."""
        expected = self.ask(self.pair.real, query)
        got = self.ask(self.pair.quorate, query)
        if is_refused(expected) and self.gave_up(expected):
            self.lost = True
            return [], False
        answered = not is_refused(expected) and not is_refused(got)
        items = self.items(query, expected, got) if answered else None
        if items is None:
            self.asked += 1
            differing = [] if self.agree(query, expected, got) else [Difference(query, expected, got)]
        else:
            self.asked += len(items)
            differing = [Difference(*item) for item in items if not self.agree(*item)]
        return differing, answered

    def items(self, query, expected, got):
        """The queries that one request put together, each with both answers; None where it is one query."""
        return None

    @staticmethod
    def same(expected, got):
        if is_refused(expected) and is_refused(got):
            return (expected["refused"], expected["reason"]) == (got["refused"], got["reason"])
        return expected == got

    def agree(self, query, expected, got):
        if self.same(expected, got):
            return True
        rule = self.excuse(query, expected, got)
        self.excused[rule] += 1
        self.apart |= query["ask"] in self.changes and is_refused(expected) != is_refused(got)
        return rule is not None
