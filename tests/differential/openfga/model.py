"""An OpenFGA authorization model as data, which the differential tests write as JSON and shrink piece by piece. This
module uses no server and no randomness.

An expression is a list: ["this"], ["computed", relation], ["from", target, tupleset], ["union", …], ["intersection", …] or
["difference", base, subtracted].
"""

import copy
import json
from dataclasses import dataclass, field

WIDTH = 110


@dataclass
class Condition:
    name: str
    parameters: dict  # name → type, such as `list<string>`
    expression: str

    def json(self):
        parameters = {name: _parameter_type(kind) for name, kind in self.parameters.items()}
        return {"name": self.name, "expression": self.expression, "parameters": parameters}


def _parameter_type(kind):
    outer, _, inner = kind.removesuffix(">").partition("<")
    made = {"type_name": f"TYPE_NAME_{outer.upper()}"}
    return {**made, "generic_types": [_parameter_type(inner)]} if inner else made


@dataclass(frozen=True)
class Allowed:
    """Whom tuples may name: a type, of it a relation or `*`, and the condition that they must carry."""

    kind: str
    relation: str = ""  # "" for the object itself, "*" for a wildcard
    condition: str = ""

    def json(self):
        made = {"type": self.kind}
        if self.relation == "*":
            made["wildcard"] = {}
        elif self.relation:
            made["relation"] = self.relation
        return {**made, "condition": self.condition} if self.condition else made


@dataclass
class Relation:
    expression: list
    allowed: list = field(default_factory=list)

    def become(self, expression):
        """Another expression; only `this` has types."""
        self.expression = expression
        self.allowed = self.allowed if has_this(expression) else []


@dataclass
class Type:
    name: str
    relations: dict = field(default_factory=dict)

    def json(self):
        made = {"type": self.name}
        if self.relations:
            made["relations"] = {name: expression_json(of.expression) for name, of in self.relations.items()}
            about = {name: {"directly_related_user_types": [a.json() for a in of.allowed]} for name, of in self.relations.items()}
            made["metadata"] = {"relations": about}
        return made


@dataclass
class Model:
    types: list
    conditions: list = field(default_factory=list)
    version: str = "1.1"

    def json(self):
        made = {"schema_version": self.version, "type_definitions": [one.json() for one in self.types]}
        return {**made, "conditions": {one.name: one.json() for one in self.conditions}} if self.conditions else made

    def text(self):
        return lines_of(self.json()) + "\n"

    def type(self, name):
        return next((one for one in self.types if one.name == name), None)

    def condition(self, name):
        return next((one for one in self.conditions if one.name == name), None)

    def relations(self):
        """All of them, as (type, name, relation)."""
        return [(one.name, name, relation) for one in self.types for name, relation in one.relations.items()]

    def smaller(self):
        """Every model that lacks one piece of this one; pieces that take much with them come first."""
        for place, one in enumerate(self.types):
            yield self._without(lambda m, p=place, n=one.name: m.drop_type(p, n))
        for place, one in enumerate(self.conditions):
            yield self._without(lambda m, p=place, n=one.name: m.drop_condition(p, n))
        for place, one in enumerate(self.types):
            for name in one.relations:
                yield self._without(lambda m, p=place, n=name: m.drop_relation(p, n))
        for place, one in enumerate(self.types):
            for name, relation in one.relations.items():
                for expression in smaller_expressions(relation.expression):
                    yield self._without(lambda m, p=place, n=name, e=expression: m.types[p].relations[n].become(e))
                for at in range(len(relation.allowed) if len(relation.allowed) > 1 else 0):
                    yield self._without(lambda m, p=place, n=name, a=at: m.types[p].relations[n].allowed.pop(a))

    def _without(self, change):
        changed = copy.deepcopy(self)
        change(changed)
        return changed

    def _keep_allowed(self, is_kept):
        for _, _, relation in self.relations():
            relation.allowed = [allowed for allowed in relation.allowed if is_kept(allowed)]

    def drop_type(self, place, name):
        self.types.pop(place)
        self._keep_allowed(lambda allowed: allowed.kind != name)

    def drop_condition(self, place, name):
        self.conditions.pop(place)
        self._keep_allowed(lambda allowed: allowed.condition != name)

    def drop_relation(self, place, name):
        one = self.types[place]
        one.relations.pop(name)
        self._keep_allowed(lambda allowed: (allowed.kind, allowed.relation) != (one.name, name))


def leaves_of(expression):
    """The parts that name something, from left to right."""
    if expression[0] not in ("union", "intersection", "difference"):
        return [expression]
    return [leaf for part in expression[1:] for leaf in leaves_of(part)]


def has_this(expression):
    return ["this"] in leaves_of(expression)


def expression_json(expression):
    kind, *parts = expression
    if kind == "this":
        return {"this": {}}
    if kind == "computed":
        return {"computedUserset": {"relation": parts[0]}}
    if kind == "from":
        target, tupleset = parts
        return {"tupleToUserset": {"tupleset": {"relation": tupleset}, "computedUserset": {"relation": target}}}
    if kind == "difference":
        return {"difference": {"base": expression_json(parts[0]), "subtract": expression_json(parts[1])}}
    assert kind in ("union", "intersection"), kind
    return {kind: {"child": [expression_json(part) for part in parts]}}


def smaller_expressions(expression):
    kind, *parts = expression
    if kind not in ("union", "intersection", "difference"):
        return
    yield from parts
    if len(parts) > 2:
        yield from ([kind, *parts[:place], *parts[place + 1 :]] for place in range(len(parts)))
    for place, part in enumerate(parts):
        yield from ([kind, *parts[:place], smaller, *parts[place + 1 :]] for smaller in smaller_expressions(part))


def lines_of(value, indent=""):
    """JSON with a line for each part that is short enough."""
    whole = json.dumps(value, ensure_ascii=False)
    if len(indent) + len(whole) <= WIDTH or not isinstance(value, dict | list) or not value:
        return whole
    inner = indent + " "
    if isinstance(value, dict):
        parts = [f"{json.dumps(name)}: {lines_of(part, inner)}" for name, part in value.items()]
        return "{\n" + ",\n".join(inner + part for part in parts) + "\n" + indent + "}"
    return "[\n" + ",\n".join(inner + lines_of(part, inner) for part in value) + "\n" + indent + "]"
