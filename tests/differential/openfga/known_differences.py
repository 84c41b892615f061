"""The intended differences between Quorate and OpenFGA, as rules that excuse a mismatch, each with its reason. A rule
applies only where OpenFGA's answer is the weaker one.
"""

import itertools

from answer import is_refused

from .ask import ask
from .unresolved_conditions import Worlds

QUERIES = ("check", "batch-check", "list-objects", "streamed-list-objects", "list-users")


def _condition_that_decides_nothing(query, expected, got, real):
    """OpenFGA fails on a condition that lacks a parameter, or cannot be evaluated, wherever it meets it, unless another tuple of the
    same relation counts; then it takes it for one that does not hold. Quorate fails where the answer hangs on it, and only there.
    """
    refusals = [answer["message"] for answer in (expected, got) if is_refused(answer)]
    if query["ask"] not in QUERIES or not any("condition" in message for message in refusals):
        return False
    return _is_right(query, got, Worlds(real, query))


def _stored_with_another_condition(query, _expected, got, real):
    """A tuple that comes along replaces the stored one; in OpenFGA both may count."""
    if query["ask"] not in QUERIES:
        return False
    worlds = Worlds(real, query)
    return _is_right(query, got, worlds) and worlds.replaces


def _condition_without_parameters(query, _expected, got, real):
    """It means the same with every context; OpenFGA fails on it, or lists nothing, if the query has one."""
    if query["ask"] not in QUERIES:
        return False
    worlds = Worlds(real, query)
    return _is_right(query, got, worlds) and worlds.has_constants


def _is_right(query, got, worlds):
    answers = [_only_usersets(query, answer) for answer in worlds.answers()]
    return len(set(map(str, answers))) > 1 if is_refused(got) else all(answer == got for answer in answers)


def _objects_beside_usersets(query, expected, got, _real):
    """Whoever asks for usersets gets objects of the type as well in OpenFGA, where tuples name them."""
    if query["ask"] != "list-users" or is_refused(expected) or is_refused(got):
        return False
    return _only_usersets(query, expected) == got != expected


def _named_beside_everyone(query, expected, got, real):
    """Some of those for whom the wildcard stands are named as well, and each server has its own; all of them have the relation."""
    if query["ask"] != "list-users" or is_refused(expected) or is_refused(got):
        return False
    everyone = [user["wildcard"]["type"] for user in expected["users"] if "wildcard" in user and user in got["users"]]
    differing = _differing(expected, got)
    if not all("object" in user and user["object"]["type"] in everyone for user in differing):
        return False
    return all(_has(query, user, real) is True for user in differing)


def _differing(expected, got):
    """The users that only one of two lists has."""
    return [user for user in (*expected["users"], *got["users"]) if (user in expected["users"]) != (user in got["users"])]


def _has(query, user, real):
    """Whether OpenFGA's check allows what a list of users was asked about."""
    body = query["body"]
    contextual = {"tuple_keys": body["contextual_tuples"]} if body.get("contextual_tuples") else None
    terms = {name: body[name] for name in ("context", "authorization_model_id") if name in body}
    name = _text(user["object"]) if "object" in user else f"{_text(user['userset'])}#{user['userset']['relation']}"
    key = {"user": name, "relation": body["relation"], "object": _text(body["object"])}
    return ask(real, {"ask": "check", "body": {"tuple_key": key, "contextual_tuples": contextual, **terms}})


def _text(of):
    return f"{of['type']}:{of['id']}"


def _list_against_checks(query, expected, got, real):
    """OpenFGA's lists lack objects that its own checks allow, or fail on: some always, others now and then."""
    if query["ask"] not in ("list-objects", "streamed-list-objects") or is_refused(expected):
        return False
    body = query["body"]
    terms = {name: body[name] for name in ("context", "contextual_tuples", "authorization_model_id") if name in body}

    def check(of):
        key = {"user": body["user"], "relation": body["relation"], "object": of}
        return {"ask": "check", "body": {"tuple_key": key, **terms}}

    if is_refused(got):
        objects = {of for of in Worlds(real, query).objects() if of.startswith(f"{body['type']}:")}
        return "condition" in got["message"] and any(len(Worlds(real, check(of)).answers()) > 1 for of in objects)
    named, listed = _objects(expected), _objects(got)
    return all(ask(real, check(of)) is (of in listed) for of in named ^ listed)


def _objects(answer):
    """The names in a list, or in the parts of a stream."""
    return set(answer["objects"]) if isinstance(answer, dict) else {part["object"] for part in answer}


def _unknown_option(query, expected, got, _real):
    """A write with an unknown option and another fault: each server names one of them."""
    if query["ask"] != "write" or not is_refused(expected) or not is_refused(got):
        return False
    return expected["refused"] == got["refused"] and got["message"].startswith(("invalid on_duplicate", "invalid on_missing"))


def _faulty_write(query, expected, got, real):
    """Both a tuple to write and one to delete have a fault: OpenFGA names the first, and Quorate the second."""
    if query["ask"] != "write" or not is_refused(expected) or not is_refused(got) or not query["body"].get("writes"):
        return False
    if not got["message"].startswith("cannot delete a tuple"):
        return False
    deletions = {name: part for name, part in query["body"].items() if name != "writes"}
    return is_refused(ask(real, {**query, "body": deletions}))


def _part_of_a_tuple(query, expected, got, _real):
    """OpenFGA's store in memory deletes some tuple where the name of its relation or object is missing; Quorate finds none."""
    if query["ask"] != "write" or is_refused(expected) or not is_refused(got):
        return False
    keys = query["body"].get("deletes", {}).get("tuple_keys", [])
    is_whole = all(key.get(part) for key in keys for part in ("user", "relation", "object"))
    return not is_whole and got["message"].startswith("cannot delete a tuple")


def _same_condition(query, expected, got, real):
    """To OpenFGA, a condition without a context differs from the same one when it is written again."""
    if query["ask"] != "write" or not is_refused(expected) or expected["refused"] != 409 or is_refused(got):
        return False

    def condition(key):
        given = key.get("condition") or {}
        return given.get("name"), given.get("context") or {}

    for key in query["body"]["writes"]["tuple_keys"]:
        names = {name: key[name] for name in ("user", "relation", "object")}
        stored, _ = ask(real, {"ask": "read", "body": {"tuple_key": names}})
        if any(condition(tuple_["key"]) != condition(key) for tuple_ in stored):
            return False
    return True


def _impossible_name(query, expected, got, _real):
    """Quorate refuses to look for a name that no tuple can have; OpenFGA finds nothing."""
    if query["ask"] != "read" or is_refused(expected) or not is_refused(got):
        return False
    return not expected[0] and got["reason"] == "validation_error" and got["message"].endswith("field is malformed")


def _users_against_checks(query, expected, got, real):
    """OpenFGA's lists have usersets to which its own checks deny the relation, where a wildcard meets another part."""
    if query["ask"] != "list-users" or is_refused(expected) or is_refused(got):
        return False
    differing = _differing(expected, got)
    return all("userset" in user and _has(query, user, real) is (user in got["users"]) for user in differing)


def _two_faults(query, expected, got, real):
    """A query with a fault that brings a faulty tuple along: in some lists, OpenFGA names the tuple, Quorate the query."""
    body = query.get("body")
    if not is_refused(expected) or not is_refused(got) or not isinstance(body, dict) or not body.get("contextual_tuples"):
        return False
    alone = {name: part for name, part in body.items() if name != "contextual_tuples"}
    answer = ask(real, {**query, "body": alone})
    return is_refused(answer) and answer["reason"] == got["reason"]


def _foreign_token(_query, expected, got, _real):
    """OpenFGA fails on a token that another list gave; Quorate says that it is not one of this list."""
    return is_refused(expected) and expected["refused"] == 500 and is_refused(got) and got["reason"] == "invalid_continuation_token"


def _control_characters(_query, expected, got, _real):
    """OpenFGA refuses line breaks and the like in values of conditions, since it makes keys of its cache of them."""
    return is_refused(expected) and "contains forbidden characters" in expected["message"] and not is_refused(got)


def _way_in(query, expected, got, _real):
    """OpenFGA does not see that somebody can have a relation where two parts of it lead to the same other one."""
    if query["ask"] != "schema" or not is_refused(expected) or is_refused(got):
        return False
    return expected["message"].endswith(("no entrypoints defined", "potential loop"))


def _excluded_from_itself(query, expected, got, real):
    """What is granted and excluded by the same tuples is nothing. Quorate judges both sides apart, so it fails on their conditions."""
    if query["ask"] not in QUERIES or is_refused(expected) or not is_refused(got) or "condition" not in got["message"]:
        return False
    relations = [of.get("relations") or {} for of in Worlds(real, query).model()["type_definitions"]]
    if not any(_cancels(rewrite) for one in relations for rewrite in one.values()):
        return False
    return Worlds(real, query).answers() == [expected]


def _cancels(rewrite):
    """Whether a difference has the same part on both sides."""
    if "difference" in rewrite:
        sides = [_parts(rewrite["difference"][side]) for side in ("base", "subtract")]
        return any(part in sides[1] for part in sides[0]) or any(map(_cancels, itertools.chain(*sides)))
    return any(map(_cancels, _parts(rewrite))) if {"union", "intersection"} & set(rewrite) else False


def _parts(rewrite):
    inner = rewrite.get("union") or rewrite.get("intersection")
    return inner["child"] if inner else [rewrite]


def _only_usersets(query, answer):
    """What was asked for, if that were usersets."""
    if query["ask"] != "list-users" or answer is None or is_refused(answer):
        return answer
    if not query["body"]["user_filters"][0].get("relation"):
        return answer
    return {"users": [user for user in answer["users"] if "userset" in user]}


RULES = {
    "a way into a relation": _way_in,
    "control characters in values": _control_characters,
    "named beside everyone": _named_beside_everyone,
    "a condition without parameters": _condition_without_parameters,
    "a list that contradicts checks": _list_against_checks,
    "an unknown option beside another fault": _unknown_option,
    "a faulty tuple beside another fault": _two_faults,
    "a faulty write beside a faulty deletion": _faulty_write,
    "a deletion of part of a tuple": _part_of_a_tuple,
    "the same condition without a context": _same_condition,
    "a name that no tuple can have": _impossible_name,
    "a list of usersets that contradicts checks": _users_against_checks,
    "a token of another list": _foreign_token,
    "a condition that decides nothing": _condition_that_decides_nothing,
    "a tuple that is stored with another condition": _stored_with_another_condition,
    "objects beside the usersets that were asked for": _objects_beside_usersets,
    "a relation that is excluded from itself": _excluded_from_itself,
}


def excuse(query, expected, got, real):
    """The name of the rule that allows this difference, or None."""
    return next((name for name, allows in RULES.items() if allows(query, expected, got, real)), None)
