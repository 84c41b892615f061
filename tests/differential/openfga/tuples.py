"""Converts tuples from text to the form that OpenFGA's API takes, and generates random tuples."""

import json

from case import parts, relationship_text
from caveats import random_context


def tuple_key(text):
    """A tuple in the form of the API."""
    found = parts(text)
    user = found["subject"] + (f"#{found['subject_relation']}" if found["subject_relation"] else "")
    key = {"user": user, "relation": found["relation"], "object": found["resource"]}
    if found["caveat"]:
        key["condition"] = {"name": found["caveat"], "context": json.loads(found["context"] or "{}")}
    return key


def random_tuple(rng, model, objects):
    """One that the model accepts, about some of these objects; None where there is none."""
    slots = [slot for slot in model.relations() if slot[2].allowed]
    if not slots:
        return None
    kind, name, relation = rng.choice(slots)
    allowed = rng.choice(relation.allowed)
    subject = f"{allowed.kind}:{rng.choice(objects)}"
    if allowed.relation:
        subject = f"{allowed.kind}:*" if allowed.relation == "*" else f"{subject}#{allowed.relation}"
    resource = f"{kind}:{rng.choice(objects)}"
    context = {}
    if condition := model.condition(allowed.condition):
        context = random_context(rng, condition.parameters, rng.choice([0, 0.3, 0.6, 1]), mistakes=0.01)
    return relationship_text(resource, name, subject, allowed.condition, context)
