"""Generates a random OpenFGA test case (model, tuples and requests) from a seed. The same seed gives the same case.
Some of the input is invalid on purpose.
"""

import random

from case import Case, identity
from caveats import NETWORKS, Writer, random_condition

from .model import Allowed, Condition, Model, Relation, Type, has_this, leaves_of
from .queries import IDS, random_queries
from .tuples import random_tuple

TYPES = ["user", "team", "folder", "doc"]
DIRECT = ["parent", "owner"]
"""Only objects are written to these, so that `from` may follow them."""
OTHERS = ["member", "editor", "viewer", "banned", "can_view", "can_edit"]
LONG_CHAIN = 32


class ConditionWriter(Writer):
    """What OpenFGA has of CEL: a `uint` is one, and there are no bytes, optional values or functions of SpiceDB's."""

    def numbers(self):
        text = super().numbers()
        if not text.startswith("u"):
            return text
        return f"{self.parameter('u')} {self.comparison()} {self.rng.choice(['0u', '1u', '6u', self.parameter('u')])}"

    def strings(self):
        name = self.parameter("s")
        return self.rng.choice(
            [
                f"{name} {self.comparison()} {self.string()}",
                f"{name}.{self.rng.choice(['startsWith', 'endsWith', 'contains'])}({self.string()})",
                f'{name}.matches("^[a-b]+")',
                f"size({name}) > 1",
                f"int({name}) > 3",
            ]
        )

    def maps(self):
        loose, strict = self.parameter("m"), self.parameter("q")
        return self.rng.choice(
            [
                f'{loose}.k == "x"',
                f"has({loose}.k)",
                f'{strict}["k"] == {self.string()}',
                f'"k" in {strict}',
                f"size({strict}) > 0",
                f"{loose}.o.p == true",
            ]
        )

    def addresses(self):
        network = self.rng.choice([self.parameter("s"), *(f'"{network}"' for network in NETWORKS)])
        address = self.rng.choice([self.parameter("p"), self.parameter("p"), 'ipaddress("10.1.2.3")'])
        return f"{address}.in_cidr({network})"


class Chances:
    """What kind of case this seed makes."""

    def __init__(self, rng):
        self.conditions = rng.random() < 0.5
        self.cycles = rng.random() < 0.3
        self.wild = rng.random() < 0.1  # references that models must not have
        self.chain = rng.random() < 0.04  # one that is longer than a check may go
        self.operators = rng.choice([0.2, 0.4, 0.6])
        self.wildcards = rng.choice([0, 0.15, 0.4])


def generate(seed):
    rng = random.Random(seed)
    chances = Chances(rng)
    model = random_model(rng, chances)
    relationships = random_relationships(rng, chances, model)
    if chances.chain:
        relationships += chain(rng, model)
    case = Case(model, relationships, [])
    case.queries = random_queries(rng, model, relationships, lambda: random_model(rng, Chances(rng)))
    return case


def random_model(rng, chances):
    conditions = []
    if chances.conditions:
        conditions = [Condition(f"cond{n}", *random_condition(rng, ConditionWriter)) for n in range(rng.randint(1, 3))]
    types = [Type(name) for name in TYPES[: rng.randint(2, 4)]]
    for of in types[1:] if rng.random() < 0.85 else types:
        names = [*rng.sample(DIRECT, rng.randint(0, 2)), *rng.sample(OTHERS, rng.randint(1, 5))]
        of.relations = {name: Relation(["this"]) for name in names}
    model = Model(types, conditions, rng.choice(["1.1", "1.1", "1.2"]))
    for of in types:
        earlier = []
        for name, relation in of.relations.items():
            if name in DIRECT:
                kinds = rng.sample([t.name for t in types], rng.randint(1, min(3, len(types))))
                relation.allowed = [Allowed(kind, "", random_name(rng, conditions, 0.2)) for kind in kinds]
            else:
                relation.expression = random_expression(rng, chances, model, of, earlier, 2)
                if has_this(relation.expression):
                    relation.allowed = random_allowed(rng, chances, model)
            earlier.append(name)
    return model


def random_name(rng, conditions, share):
    return rng.choice(conditions).name if conditions and rng.random() < share else ""


def random_allowed(rng, chances, model):
    """Mostly users in some form, so that there is a way in."""
    allowed = [Allowed("user", "", random_name(rng, model.conditions, 0.3))] if rng.random() < 0.8 else []
    if rng.random() < chances.wildcards:
        allowed.append(Allowed("user", "*", random_name(rng, model.conditions, 0.3)))
    relations = [(kind, name) for kind, name, _ in model.relations()]
    for _ in range(rng.randint(0 if allowed else 1, 3)):
        kind, name = rng.choice(relations)
        choices = [name, name, name, "", "*" if rng.random() < 2 * chances.wildcards else name]
        allowed.append(Allowed(kind, rng.choice(choices), random_name(rng, model.conditions, 0.3)))
    return list(dict.fromkeys(allowed))


def random_expression(rng, chances, model, of, earlier, depth):
    """Mostly one that says nothing twice: models with two ways to the same are often refused."""
    while True:
        expression = _expression(rng, chances, model, of, earlier, depth)
        leaves = leaves_of(expression)
        if chances.wild or len(leaves) == len(set(map(tuple, leaves))) or rng.random() < 0.02:
            return expression


def _expression(rng, chances, model, of, earlier, depth):
    if depth > 0 and rng.random() < chances.operators:
        operator = rng.choices(["union", "intersection", "difference"], [3, 2, 2])[0]
        count = 2 if operator == "difference" else rng.choice([2, 2, 3])
        return [operator, *(_expression(rng, chances, model, of, earlier, depth - 1) for _ in range(count))]
    tuplesets = [name for name in of.relations if name in DIRECT]
    kind = rng.choices(["this", "computed", "from"], [4, 3 if earlier else 0, 3 if tuplesets else 0])[0]
    if kind == "computed":
        return [kind, rng.choice([*of.relations, "nothing"] if chances.wild else earlier)]
    if kind == "from":
        tupleset = rng.choice(list(of.relations) if chances.wild else tuplesets)
        targets = [name for a in of.relations[tupleset].allowed for name in model.type(a.kind).relations]
        return [kind, rng.choice(targets or OTHERS), tupleset]
    return ["this"]


def random_relationships(rng, chances, model):
    made = {}
    for _ in range(rng.randint(5, 60)):
        text = random_tuple(rng, model, IDS[:3])
        if text is None:
            break
        resource, subject = text.split("#")[0], identity(text).split("@")[1]
        is_upwards = "#" in subject and subject.split("#")[0] <= resource
        if chances.cycles or not is_upwards:
            made[identity(text)] = text
    return list(made.values())


def chain(rng, model):
    """Objects that lead from one to the next: further than a check may go."""
    links = [
        (kind, name, allowed)
        for kind, name, relation in model.relations()
        for allowed in relation.allowed
        if allowed.kind == kind and allowed.relation in ("", name) and not allowed.condition
    ]
    if not links:
        return []
    kind, name, allowed = rng.choice(links)
    suffix = f"#{allowed.relation}" if allowed.relation else ""
    return [f"{kind}:n{at}#{name}@{kind}:n{at + 1}{suffix}" for at in range(LONG_CHAIN)]
