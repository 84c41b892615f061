"""Finds the right answer to an OpenFGA query when some tuples have conditions that cannot be evaluated.

OpenFGA itself is the reference, through queries that have only one possible answer. First, each tuple's condition is
evaluated under a model that has nothing else in it. A condition that lacks a parameter or fails is *open*: it may hold
or not. Then the query is repeated in *worlds* (copies of the data without conditions), where each open tuple is present
or absent. An answer is right if all worlds give it; no answer is right if the worlds differ.
"""

import copy
import itertools
import json
import random

from answer import is_refused

from .ask import ask
from .servers import Wire

MOST_WORLDS = 12


class Unwritable(Exception):
    """A tuple that no store takes."""


class Worlds:
    """Of what a server holds for a case, and of what its query brings along."""

    def __init__(self, side, query):
        self.side = side
        self.scratch = Wire(side.address, side.key)
        self.query, self.body = query, dict(query["body"])
        if "checks" in self.body:
            model = {name: part for name, part in self.body.items() if name == "authorization_model_id"}
            self.query, self.body = {"ask": "check"}, {**self.body["checks"][0], **model}
        self.context = self.body.pop("context", None) or {}
        contextual = self.body.pop("contextual_tuples", None) or []
        self.contextual = contextual if isinstance(contextual, list) else contextual.get("tuple_keys") or []
        # Whether a tuple comes along that is stored with another condition. It counts instead of the stored one.
        self.replaces = False
        # Whether a condition has no parameters. OpenFGA fails on it if the query has a context, whatever that is for.
        self.has_constants = False

    def answers(self):
        """The different answers; only None where a tuple comes along that cannot be written."""
        model = self.model()
        try:
            plain, unsettled = self._judged(model, self._that_fit(model))
            found = []
            for chosen in _choices(unsettled):
                answer = self._answer(without_conditions(model), [*plain, *chosen])
                if answer not in found:
                    found.append(answer)
            return found
        except Unwritable:
            return [None]
        finally:
            self.scratch.end()

    def model(self):
        """The model that the query names, or the latest."""
        wanted = self.body.pop("authorization_model_id", "")
        place = int(wanted[len("<model ") : -1]) if wanted.startswith("<model") else -1
        stored = self.side.call("GET", f"/stores/{self.side.store}/authorization-models/{self.side.models[place]}")
        return {name: part for name, part in stored["authorization_model"].items() if name != "id"}

    def objects(self):
        """All that a tuple says something about."""
        return {key["object"] for key in (*self._stored(), *self.contextual)}

    def _stored(self):
        keys, body = [], {"page_size": 100}
        while True:
            page = self.side.call("POST", f"/stores/{self.side.store}/read", body)
            keys += [one["key"] for one in page["tuples"]]
            body["continuation_token"] = page["continuation_token"]
            if not page["continuation_token"]:
                return keys

    def _begin(self, model):
        self.scratch.fresh()
        answer = ask(self.scratch, {"ask": "schema", "schema": json.dumps(model)})
        assert not is_refused(answer), answer

    def _write(self, key):
        key = {name: part for name, part in key.items() if part}
        return ask(self.scratch, {"ask": "write", "body": {"writes": {"tuple_keys": [key]}}})

    def _put(self, key):
        answer = self._write(key)
        if is_refused(answer):
            raise Unwritable(answer["message"])

    def _that_fit(self, model):
        """The tuples that the model accepts."""
        self._begin(model)
        stored = [key for key in self._stored() if not is_refused(self._write(key))]
        brought = {_identity(key): key.get("condition") for key in self.contextual}
        kept = [key for key in stored if brought.get(_identity(key), key.get("condition")) == key.get("condition")]
        self.replaces = len(kept) < len(stored)
        held = set(map(_identity, kept))
        # What is always so may come along, but not be written.
        is_new = lambda key: _identity(key) not in held and key["user"] != f"{key['object']}#{key['relation']}"  # noqa: E731
        added = {_identity(key): key for key in filter(is_new, self.contextual)}
        return [*kept, *added.values()]

    def _judged(self, model, tuples):
        """Those that count, and those of which nobody can say."""
        plain = [key for key in tuples if not key.get("condition")]
        carrying = [key for key in tuples if key.get("condition")]
        if not carrying:
            return plain, []
        names = model["conditions"]
        about = {name: {"directly_related_user_types": [{"type": "someone", "condition": name}]} for name in names}
        probe = {"type": "probe", "relations": {name: {"this": {}} for name in names}, "metadata": {"relations": about}}
        self._begin({**model, "type_definitions": [{"type": "someone"}, probe]})
        unsettled = []
        for place, key in enumerate(carrying):
            asked = {"user": "someone:a", "relation": key["condition"]["name"], "object": f"probe:{place}"}
            self._put({**asked, "condition": key["condition"]})
            is_constant = not names[key["condition"]["name"]].get("parameters")
            self.has_constants |= is_constant
            context = {} if is_constant else self.context
            holds = ask(self.scratch, {"ask": "check", "body": {"tuple_key": asked, "context": context}})
            if is_refused(holds):
                unsettled.append(key)
            elif holds:
                plain.append(key)
        return plain, unsettled

    def _answer(self, model, tuples):
        self._begin(model)
        for key in tuples:
            self._put({**key, "condition": None})
        return ask(self.scratch, {**self.query, "body": self.body})


def _identity(key):
    return tuple(key[name] for name in ("user", "relation", "object"))


def _choices(tuples):
    """All and none of them first, then any."""
    if 2 ** len(tuples) <= MOST_WORLDS:
        return [list(itertools.compress(tuples, chosen)) for chosen in itertools.product([0, 1], repeat=len(tuples))]
    rng = random.Random(0)
    return [tuples, [], *([one for one in tuples if rng.random() < 0.5] for _ in range(MOST_WORLDS - 2))]


def without_conditions(model):
    """The same model, whose tuples carry none."""
    changed = copy.deepcopy(model)
    changed.pop("conditions", None)
    for one in changed["type_definitions"]:
        for relation in ((one.get("metadata") or {}).get("relations") or {}).values():
            types = [{k: v for k, v in one.items() if k != "condition"} for one in relation["directly_related_user_types"]]
            relation["directly_related_user_types"] = [t for place, t in enumerate(types) if t not in types[:place]]
    return changed
