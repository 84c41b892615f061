"""The intended differences between Quorate and SpiceDB, as rules that excuse a mismatch, each with its reason. A rule
applies only where SpiceDB's answer is the weaker one.
"""

import re

from answer import is_refused
from case import identity, parts

from .ask import ask
from .cycles import has_cycle
from .expired import is_expired


def _out_of_depth(case, _query, expected, got, _spicedb):
    """SpiceDB gives up on data that goes round in circles; Quorate has an answer."""
    if not is_refused(expected) or is_refused(got) or not has_cycle(case):
        return False
    return expected["reason"] == "ERROR_REASON_MAXIMUM_DEPTH_EXCEEDED" or "max depth exceeded" in expected["message"]


def _refusal_without_a_code(_case, _query, expected, got, _spicedb):
    """SpiceDB has no code for some refusals of a schema (a cycle of permissions)."""
    return is_refused(expected) and is_refused(got) and expected["refused"] == "UNKNOWN"


def _orphans_with_caveats(case, query, expected, got, _spicedb):
    """SpiceDB lets a schema drop relations and definitions whose relationships carry caveats, and so orphans these."""
    if query["ask"] != "schema_change" or expected != "written" or not is_refused(got):
        return False
    written = [update[1] for asked in case.queries for update in asked.get("updates", ())]
    carrying = [identity(text) for text in [*case.relationships, *written] if re.search(r"\[(?!expiration:)", text)]
    return "the schema was not changed" in got["message"] and any(f"`{text}`" in got["message"] for text in carrying)


def _resources_against_checks(case, query, _expected, got, spicedb):
    """SpiceDB's LookupResources contradicts its own checks: it fails on caveats of relationships that lead to nothing, breaks
    on `self` in some expressions, and does not see that a wildcard covers usersets. Then the checks count, of every object
    that the data knows.
    """
    if query["ask"] != "lookup_resources":
        return False
    asked = {key: query[key] for key in ("permission", "subject", "context")}
    checked = {}
    for name in _ids(case, query["kind"], query["subject"]):
        answer = ask(spicedb, {"ask": "check", "resource": f"{query['kind']}:{name}", **asked})
        if is_refused(answer):
            return is_refused(got) and got["reason"] == answer["reason"]
        if answer[0] != "NO_PERMISSION":
            checked[name] = answer
    return checked == got


def _subjects_against_checks(case, query, _expected, got, spicedb):
    """The same for LookupSubjects, which takes the resource of `self` for a subject of whatever type is asked for. A subject
    that the data does not know stands for all that a wildcard covers.
    """
    if query["ask"] != "lookup_subjects":
        return False
    relation = f"#{query['subject_relation']}" if query["subject_relation"] else ""
    asked = {key: query[key] for key in ("resource", "permission", "context")}
    known = [*_ids(case, query["subject_kind"], query["resource"]), "somebody-else"]
    if not is_refused(got) and not set(got) <= {*known, "*"}:
        return False
    for name in known:
        answer = ask(spicedb, {"ask": "check", "subject": f"{query['subject_kind']}:{name}{relation}", **asked})
        if is_refused(answer):
            return is_refused(got) and got["reason"] == answer["reason"]
        if is_refused(got):
            continue
        if answer[0] != _said_of(name, got) and (query["wildcards"] or name in got):
            return False
    return not is_refused(got)


def _wildcard_as_its_type(_case, query, expected, got, _spicedb):
    """SpiceDB takes a relationship of a wildcard for one of the type, and does not let the type go while it is there."""
    if query["ask"] != "schema_change" or got != "written" or not is_refused(expected):
        return False
    found = re.search(r"cannot remove allowed type `([^`]+)` .* exists with it: \S+@(\S+):\*", expected["message"])
    return found is not None and found[1].split(" ")[0] == found[2]


def _error_that_decides_nothing(_case, query, expected, got, _spicedb):
    """SpiceDB fails on a caveat that cannot be evaluated wherever it meets it; Quorate where the answer hangs on it."""
    if query["ask"] != "check" or not is_refused(expected) or is_refused(got) or got[1]:
        return False
    return re.search(r"type error for parameters for caveat|evaluation error", expected["message"]) is not None


def _wildcard_left_out(_case, query, expected, got, _spicedb):
    """SpiceDB does not look at the option that leaves wildcards out."""
    if query["ask"] != "lookup_subjects" or query["wildcards"] or is_refused(expected) or is_refused(got):
        return False
    return "*" in expected and {name: answer for name, answer in expected.items() if name != "*"} == got


def _created_over_expired(case, query, expected, got, _spicedb):
    """What has expired is in nobody's way; in SpiceDB it cannot be created again before it was collected."""
    if not is_refused(expected) or is_refused(got) or not expected["reason"].endswith("ATTEMPT_TO_RECREATE_RELATIONSHIP"):
        return False
    refused = re.search(r"`([^`]+)`", expected["message"])[1]
    return any(identity(text) == refused and is_expired(text) for text in case.relationships)


def _ids(case, kind, asked):
    """The ids of all objects of a type in the data, and in what is asked: a userset is in itself."""
    objects = {found[side] for found in map(parts, case.relationships) for side in ("resource", "subject")}
    objects.add(asked.split("#")[0])
    return sorted(name.split(":", 1)[1] for name in objects if name.startswith(f"{kind}:") and not name.endswith(":*"))


STRENGTH = ["NO_PERMISSION", "CONDITIONAL_PERMISSION", "HAS_PERMISSION"]


def _said_of(name, answers):
    """What found subjects say of one: its own entry, and the wildcard's unless it is excluded there."""
    own = STRENGTH.index(answers[name][0]) if name in answers else 0
    wildcard = 0
    if "*" in answers:
        permissionship, _, excluded = answers["*"]
        wildcard = STRENGTH.index(permissionship)
        for excluded_name, excluded_permissionship, _ in excluded:
            if excluded_name == name:
                wildcard = min(wildcard, 2 - STRENGTH.index(excluded_permissionship))
    return STRENGTH[max(own, wildcard)]


RULES = {
    "out of depth in SpiceDB": _out_of_depth,
    "without a code in SpiceDB": _refusal_without_a_code,
    "orphans in SpiceDB": _orphans_with_caveats,
    "a wildcard for its type in SpiceDB": _wildcard_as_its_type,
    "an error that decides nothing": _error_that_decides_nothing,
    "created over what has expired": _created_over_expired,
    "wildcards that were to be left out": _wildcard_left_out,
    "LookupResources against checks in SpiceDB": _resources_against_checks,
    "LookupSubjects against checks in SpiceDB": _subjects_against_checks,
}


def excuse(case, query, expected, got, spicedb):
    """The name of the rule that allows this difference, or None."""
    rules = RULES.items()
    return next((name for name, allows in rules if allows(case, query, expected, got, spicedb)), None)
