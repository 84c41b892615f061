"""Shrinks a failing case of the differential tests: removes parts, and keeps each removal after which the two servers
still differ in the same way.
"""

import time

from case import Case

MOST_SECONDS = 25


def shrink(case, difference, pair):
    """A smaller case that differs in the same way, and its difference."""
    return _Shrinking(difference, pair).run(case)


class _Shrinking:
    def __init__(self, difference, pair):
        self.best = difference
        self.signature = difference.signature()
        self.pair = pair
        self.until = time.monotonic() + MOST_SECONDS

    def run(self, case):
        comparison = self.pair.compare(case)
        before = [{"ask": "schema", "schema": case.schema_text()}, *(comparison.write([text]) for text in case.relationships)]
        alone = [] if self.best.query in before else [self.best.query]
        smaller = Case(case.schema, case.relationships, alone)
        if self._still(smaller):
            case = smaller
        while time.monotonic() < self.until:
            smaller = next((c for c in self._candidates(case) if self._still(c)), None)
            if smaller is None:
                break
            case = smaller
        return case, self.best

    def _candidates(self, case):
        for relationships in _without_some(case.relationships):
            yield Case(case.schema, relationships, case.queries)
        for queries in _without_some(case.queries):
            if queries:
                yield Case(case.schema, case.relationships, queries)
        if not isinstance(case.schema, str):
            for schema in case.schema.smaller():
                yield Case(schema, case.relationships, case.queries)
        for place, query in enumerate(case.queries):
            for part in ("context", "body"):
                for smaller in _smaller_values(query.get(part)):
                    changed = {**query, part: smaller}
                    yield Case(case.schema, case.relationships, [*case.queries[:place], changed, *case.queries[place + 1 :]])

    def _still(self, case):
        if time.monotonic() > self.until:
            return False
        for difference in self.pair.compare(case).differences():
            if difference.signature() == self.signature:
                self.best = difference
                return True
        return False


def _smaller_values(value):
    """A JSON value without one of its parts, at whatever depth."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield {key: kept for key, kept in value.items() if key != name}
            yield from ({**value, name: smaller} for smaller in _smaller_values(inner))
    elif isinstance(value, list):
        yield from _without_some(value)
        for place, inner in enumerate(value):
            yield from ([*value[:place], smaller, *value[place + 1 :]] for smaller in _smaller_values(inner))


def _without_some(items):
    """The list without its halves, quarters, …, single items."""
    size = len(items) // 2
    while size >= 1:
        for start in range(0, len(items), size):
            yield items[:start] + items[start + size :]
        size //= 2
    if len(items) == 1:
        yield []
