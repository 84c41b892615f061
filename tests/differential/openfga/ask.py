"""Sends a request to one server (OpenFGA or Quorate) and normalizes the answer for comparison: sorts unordered lists,
drops ids, times and tokens, and reduces an error to its codes and message. This module does not judge answers.
"""

import json
import re
import urllib.parse

from answer import Refused

MOST_PAGES = 200
ID = re.compile(r"\b[0-9A-HJKMNP-TV-Z]{26}\b")
TIMES = ("timestamp", "created_at", "updated_at", "deleted_at")


def ask(side, query):
    """The answer in its comparable form."""
    try:
        return KINDS[query["ask"]](side, query)
    except Refused as refusal:
        return {**refusal.answer(), "message": ID.sub("<id>", refusal.message)}


def _filled(side, value):
    """The request with what only this side knows."""
    if isinstance(value, dict) and "<times>" in value:
        return [_filled(side, _numbered(value["<each>"], number)) for number in range(value["<times>"])]
    if isinstance(value, dict):
        return {name: _filled(side, part) for name, part in value.items()}
    if isinstance(value, list):
        return [_filled(side, part) for part in value]
    if value == "<token>":
        return side.token
    if found := re.fullmatch(r"<model (\d+)>", value) if isinstance(value, str) else None:
        return side.models[int(found[1])]
    return value


def _numbered(value, number):
    """One of many that are written once, with `<n>` for its number and `<n+1>` for the next."""
    return json.loads(json.dumps(value).replace("<n>", str(number)).replace("<n+1>", str(number + 1)))


def _call(side, verb, path, body=None):
    return side.call(verb, f"/stores/{side.store}/{path}", _filled(side, body))


def _clean(value):
    if isinstance(value, dict):
        return {name: "<time>" if name in TIMES and part else _clean(part) for name, part in value.items()}
    if isinstance(value, list):
        return [_clean(part) for part in value]
    return ID.sub("<id>", value) if isinstance(value, str) else value


def _sorted(values):
    return sorted(values, key=lambda value: json.dumps(value, sort_keys=True))


def _ask_schema(side, query):
    answer = _call(side, "POST", "authorization-models", json.loads(query["schema"]))
    side.models.append(answer["authorization_model_id"])
    return _clean(answer)


def _ask_query(side, query):
    return _clean(_call(side, "POST", query["ask"], query["body"]))


def _ask_check(side, query):
    answer = _ask_query(side, query)
    return answer["allowed"] if set(answer) == {"allowed", "resolution"} else answer


def _ask_list(side, query):
    """Objects or users, in any order."""
    answer = _ask_query(side, query)
    return {name: _sorted(part) for name, part in answer.items()} if isinstance(answer, dict) else _sorted(answer)


def _ask_expand(side, query):
    return _in_order(_ask_query(side, query))


def _in_order(tree):
    """Only the lists in leaves have no order."""
    if isinstance(tree, list):
        return [_in_order(part) for part in tree]
    if not isinstance(tree, dict):
        return tree
    return {name: _sorted(part) if name in ("users", "computed") and isinstance(part, list) else _in_order(part)
            for name, part in tree.items()}  # fmt: skip


def _pages(side, ask_page, body, items):
    """What all pages have together, and how many items each has."""
    found, sizes = [], []
    while len(sizes) < MOST_PAGES:
        answer = ask_page(body)
        page, side.token = answer[items], answer["continuation_token"]
        found += _clean(page)
        sizes.append(len(page))
        if not side.token or not page:
            return found, [size for size in sizes if size]
        body = {**body, "continuation_token": side.token}
    raise Refused(0, "the pages come to no end", "pages")


def _ask_read(side, query):
    found, sizes = _pages(side, lambda body: _call(side, "POST", "read", body), query["body"], "tuples")
    return [_sorted(found), sizes]


def _get(side, path, body):
    return _call(side, "GET", f"{path}?{_query_string(side, body)}")


def _query_string(side, body):
    return urllib.parse.urlencode({name: _query_value(value) for name, value in _filled(side, body).items()})


def _query_value(value):
    return value if isinstance(value, str) else json.dumps(value)


def _ask_changes(side, query):
    found, sizes = _pages(side, lambda body: _get(side, "changes", body), query["body"], "changes")
    return [found, sizes]


def _ask_models(side, query):
    found, sizes = _pages(side, lambda body: _get(side, "authorization-models", body), query["body"], "authorization_models")
    one = _call(side, "GET", f"authorization-models/{side.models[0]}")
    return [found, sizes, _clean(one)]


def _ask_assertions(side, query):
    """Written, and read again."""
    path = f"assertions/{side.models[-1]}"
    _call(side, "PUT", path, query["body"])
    return _clean(_call(side, "GET", path))


def _ask_stores(side, query):
    """Three of a name, which are listed by it, read, and deleted; then the same list again."""
    listed, made = query["body"], []

    def ask_page(body):
        return side.call("GET", f"/stores?{_query_string(side, body)}")

    try:
        for _ in range(3):
            made.append(side.call("POST", "/stores", {"name": listed["name"]})["id"])
        found, sizes = _pages(side, ask_page, listed, "stores")
        one = _clean(side.call("GET", f"/stores/{made[0]}"))
    finally:
        for store in made:
            side.call("DELETE", f"/stores/{store}")
    return [found, sizes, one, _clean(ask_page(listed))]


KINDS = {
    "schema": _ask_schema,
    "write": _ask_query,
    "check": _ask_check,
    "batch-check": _ask_query,
    "list-objects": _ask_list,
    "streamed-list-objects": _ask_list,
    "list-users": _ask_list,
    "expand": _ask_expand,
    "read": _ask_read,
    "changes": _ask_changes,
    "models": _ask_models,
    "assertions": _ask_assertions,
    "stores": _ask_stores,
}
