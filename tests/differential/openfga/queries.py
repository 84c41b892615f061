"""Generates random queries about an OpenFGA model and its tuples, as bodies for the HTTP API. `ask.py`
sends them.

In their texts, `<model N>` stands for the id of the model that was written as number N, and `<token>` for the server's
last continuation token. `{"<times>": N, "<each>": …}` is a list of N items, with their numbers in place of `<n>`.
Requests that change data come last, so that all others see the same data.
"""

import copy

from caveats import random_context

from .tuples import random_tuple, tuple_key

IDS = ["a", "b", "c", "zz"]
ODD_TEXTS = [
    "", " ", "a", "a:", ":a", "user:a", "user:zz", "user:*", "user:a#member", "team:a#nothing", "nowhere:a", "team:*#member", "a:b:c",
    "doc:a b", "doc:a#viewer", "team:a#member#member", "*", "#", "user", "doc", "nothing", "member", "viewer", "user:ä", "doc:a@b",
    "x" * 51, "user:" + "x" * 252, "user:" + "x" * 508, "01ARZ3NDEKTSV4RRFFQ69G5FAV", "<model 0>", "<token>", "cond0", "ignore", "\n",
]  # fmt: skip
ODD_VALUES = [None, 0, 1, -1, 1.5, True, "1", [], {}, [None], [{}], {"a": 1}, 100, 101]


class Universe:
    """The names that queries draw from."""

    def __init__(self, rng, model):
        self.rng, self.model = rng, model
        self.kinds = [one.name for one in model.types]
        self.relations = [(kind, name) for kind, name, _ in model.relations()]
        self.parameters = sorted({name for one in model.conditions for name in one.parameters})
        self.spoilt = 0.05  # the share of requests with something odd in them

    def object(self, kind):
        return f"{kind}:{self.rng.choice(IDS)}"

    def relation(self):
        return self.rng.choice(self.relations)

    def user(self):
        chance = self.rng.random()
        if chance < 0.65:
            return self.object("user")
        if chance < 0.75:
            return self.object(self.rng.choice(self.kinds))
        if chance < 0.8:
            return f"{self.rng.choice(self.kinds)}:*"
        kind, name = self.relation()
        return f"{self.object(kind)}#{name}"

    def context(self):
        if not self.parameters or self.rng.random() < 0.2:
            return {}
        return random_context(self.rng, self.parameters, self.rng.choice([0.3, 0.7, 1, 1]), mistakes=0.01)

    def terms(self, lists=False):
        """What may stand beside a query: tuples in a list, or in a list in an object."""
        made = {}
        if context := self.context():
            made["context"] = context
        if self.rng.random() < 0.15:
            tuples = [tuple_key(text) for text in self.tuples(self.rng.randint(1, 3))]
            made["contextual_tuples"] = tuples if lists else {"tuple_keys": tuples}
        return made

    def tuples(self, count):
        made = [random_tuple(self.rng, self.model, IDS[:3]) for _ in range(count)]
        return [text for text in made if text]

    def maybe_spoilt(self, query):
        """The query, or one with something odd in its body."""
        body = copy.deepcopy(query["body"])
        places = list(places_in(body))
        if not places or self.rng.random() >= self.spoilt:
            return query
        holder, name = self.rng.choice(places)
        choice = self.rng.random()
        if choice < 0.2:
            del holder[name]
        elif isinstance(holder[name], str) and choice < 0.9:
            holder[name] = self.rng.choice(ODD_TEXTS)
        else:
            holder[name] = self.rng.choice([*ODD_VALUES, *ODD_TEXTS[:6]])
        return {**query, "body": body}


def places_in(value):
    """Each part of a JSON value, as what holds it and its name or number there."""
    names = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    for name in list(names):
        yield value, name
        yield from places_in(value[name])


def random_queries(rng, model, relationships, other_model):
    universe = Universe(rng, model)
    if not universe.relations:
        return []

    def some(count, make):
        return [universe.maybe_spoilt(make(universe)) for _ in range(count)]

    queries = [random_batch(universe) for _ in range(8)]
    queries += some(25, lambda u: {"ask": "check", "body": random_check(u)})
    queries += some(15, random_list_objects)
    queries += some(5, lambda u: {**random_list_objects(u), "ask": "streamed-list-objects"})
    queries += some(20, random_list_users)
    queries += some(10, random_expand)
    queries += some(8, lambda u: random_read(u, relationships))
    queries += some(4, random_changes)
    queries += some(2, random_assertions)
    queries += some(1, lambda u: {"ask": "models", "body": {"page_size": rng.choice([1, 2, 50])}})
    queries.append({"ask": "stores", "body": random_stores(rng)})
    queries += some(12, lambda u: random_write(u, relationships))
    queries += some(2, random_changes)
    queries += some(1, lambda u: random_read(u, []))
    return queries + under_another_model(universe, other_model())


def under_another_model(universe, other):
    """What was written under one model is judged by another, which may know neither its types nor its conditions."""
    rng = universe.rng
    smaller = list(universe.model.smaller())
    changed = rng.choice(smaller) if smaller and rng.random() < 0.8 else other
    queries = [{"ask": "schema", "schema": changed.text()}]
    beside = Universe(rng, changed)
    beside.spoilt = 0
    if not beside.relations:
        return queries
    queries.append(random_batch(beside))
    for _ in range(4):
        queries += [random_list_objects(beside), random_list_users(beside), random_expand(beside)]
    first = random_batch(universe)
    first["body"]["authorization_model_id"] = "<model 0>"
    return [*queries, first]


def random_check(universe):
    kind, name = universe.relation()
    return {"tuple_key": {"user": universe.user(), "relation": name, "object": universe.object(kind)}, **universe.terms()}


def random_batch(universe):
    """As many as fit in one request, each with an id of its own."""
    checks = []
    for place in range(50):
        query = {"body": random_check(universe)}
        spoilt, universe.spoilt = universe.spoilt, universe.spoilt / 5
        checks.append({**universe.maybe_spoilt(query)["body"], "correlation_id": str(place)})
        universe.spoilt = spoilt
    return {"ask": "batch-check", "body": {"checks": checks}}


def random_list_objects(universe):
    kind, name = universe.relation()
    body = {"type": kind, "relation": name, "user": universe.user(), **universe.terms()}
    return {"ask": "list-objects", "body": body}


def random_list_users(universe):
    kind, name = universe.relation()
    chosen = {"type": "user"}
    if universe.rng.random() < 0.3:
        other, relation = universe.relation()
        chosen = {"type": other, "relation": relation} if universe.rng.random() < 0.8 else {"type": other}
    object_of = {"type": kind, "id": universe.rng.choice(IDS)}
    body = {"object": object_of, "relation": name, "user_filters": [chosen], **universe.terms(lists=True)}
    return {"ask": "list-users", "body": body}


def random_expand(universe):
    kind, name = universe.relation()
    terms = universe.terms()
    terms.pop("context", None)
    return {"ask": "expand", "body": {"tuple_key": {"relation": name, "object": universe.object(kind)}, **terms}}


def random_read(universe, relationships):
    rng = universe.rng
    body = {"page_size": rng.choice([1, 2, 5, 50, 100])}
    if relationships and rng.random() < 0.85:
        key = tuple_key(rng.choice(relationships))
        key.pop("condition", None)
        for name in ("user", "relation", "object"):
            if rng.random() < 0.4:
                del key[name]
        if "object" in key and rng.random() < 0.4:
            key["object"] = key["object"].split(":")[0] + ":"
        body["tuple_key"] = key
    return {"ask": "read", "body": body}


def random_changes(universe):
    rng = universe.rng
    body = {"page_size": rng.choice([1, 3, 50, 100])}
    if rng.random() < 0.5:
        body["type"] = rng.choice([*universe.kinds, "nowhere"])
    return {"ask": "changes", "body": body}


def random_stores(rng):
    """A list of stores by their name. Without one, or with an empty one, it would have all of a server."""
    return {"name": rng.choice(["Listed", "a b/c", "x" * 64, "x" * 65, "ab", "café"]), "page_size": rng.choice([1, 2, 3, 50, 101])}


def random_assertions(universe):
    asserted = []
    for _ in range(universe.rng.randint(0, 3)):
        check = random_check(universe)
        check["contextual_tuples"] = check.get("contextual_tuples", {}).get("tuple_keys", [])
        asserted.append({**check, "expectation": universe.rng.random() < 0.5})
    return {"ask": "assertions", "body": {"assertions": asserted}}


def random_write(universe, relationships):
    """A write that may well be refused."""
    rng = universe.rng
    stored = [tuple_key(text) for text in relationships]
    new = [tuple_key(text) for text in universe.tuples(rng.randint(0, 2))]
    body = {}
    writes = [*new, *([rng.choice(stored)] if stored and rng.random() < 0.25 else [])]
    if writes:
        writes[0] = _twisted(rng, writes[0]) if rng.random() < 0.4 else writes[0]
        body["writes"] = {"tuple_keys": writes}
        if rng.random() < 0.4:
            body["writes"]["on_duplicate"] = rng.choice(["ignore", "ignore", "error", ""])
    deletes = [rng.choice(stored)] if stored and rng.random() < 0.5 else []
    deletes += [rng.choice(new)] if new and rng.random() < 0.15 else []
    if deletes:
        body["deletes"] = {"tuple_keys": [{name: key[name] for name in ("user", "relation", "object")} for key in deletes]}
        if rng.random() < 0.4:
            body["deletes"]["on_missing"] = rng.choice(["ignore", "ignore", "error", ""])
    return {"ask": "write", "body": body}


def _twisted(rng, key):
    """The same tuple with something in it that may be wrong."""
    kind = key["user"].split(":")[0]
    change = rng.choice(
        [
            {"user": f"{kind}:*"},
            {"user": f"{kind}:a#member"},
            {"user": f"{key['object']}#{key['relation']}"},
            {"object": "nowhere:a"},
            {"object": f"{key['object'].split(':')[0]}:*"},
            {"relation": "nothing"},
            {"relation": "can_view"},
            {"condition": {"name": "cond0"}},
            {"condition": {"name": "cond1", "context": {"i0": "x", "other": 1}}},
            {"condition": {"name": "nothing"}},
            {"condition": None},
        ]
    )
    return {**key, **change}
