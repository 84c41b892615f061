"""A step of the model-based test for `relationship move`: in a store of its own, `org#old` moves to other relations while an
application revokes and grants. The move is refused, or else it changes no check, loses nothing and restores nothing.
"""

import json
import random
from concurrent.futures import ThreadPoolExecutor

from queries import FULL, reference, relationship_message, stored_relationships
from servers import Cluster, Violation

ORGS = ["a", "b", "c"]
PEOPLE = [f"p{number}" for number in range(12)]
EXPIRATION = "[expiration:2900-01-01T00:00:00Z]"
STORE = "--store=renamed"
# The permissions `can` and `also`, the targets, and whether the move must be accepted.
LAYOUTS = [
    ("old + new", "guest", ["new"], True),
    ("guest - (old + new)", "(old + new) & guest", ["new"], True),
    ("guest - old - new", "old + guest + new", ["new"], True),
    ("old + new", "old + other", ["new", "other"], True),
    ("guest - old", "guest", ["new"], False),
    ("old + new", "new", ["new"], False),
    ("old + new", "old", ["new"], False),
    ("old + new", "other", ["new", "other"], False),
]


def schema(can: str, also: str) -> str:
    relations = "".join(f"relation {name}: user | user with expiration\n" for name in ["old", "new", "other", "guest"])
    return f"use expiration\ndefinition user {{}}\ndefinition org {{\n{relations}permission can = {can}\npermission also = {also}\n}}"


def write(store: Cluster, touches: list[str], deletions: list[str], reason: str = "application") -> None:
    operations = [("TOUCH", it) for it in touches] + [("DELETE", it) for it in deletions]
    updates = [{"operation": f"OPERATION_{kind}", "relationship": relationship_message(text)} for kind, text in operations]
    store.call("/v1/relationships/write", {"updates": updates}, {"quorate-reason": reason})


def answers(store: Cluster, pairs: list[tuple[str, str]]) -> list[str]:
    items = [
        {"resource": reference(f"org:{org}"), "permission": permission, "subject": {"object": reference(f"user:{person}")}}
        for org, person in pairs
        for permission in ["can", "also"]
    ]
    [answer] = store.call("/v1/permissions/checkbulk", {"items": items, "consistency": FULL})
    return [pair["item"]["permissionship"] for pair in answer["pairs"]]


def move_under_traffic(cluster: Cluster, layout: int, seed: int) -> None:
    can, also, targets, is_safe = LAYOUTS[layout % len(LAYOUTS)]
    choices = random.Random(seed)
    cluster.run("store", "create", "renamed")
    store = cluster.in_store("renamed")
    store.call("/v1/schema/write", {"schema": schema(can, also)})
    pairs = [(org, person) for org in ORGS for person in PEOPLE]
    members = {pair: choices.choice(["", EXPIRATION]) for pair in choices.sample(pairs, 24)}
    guests = {f"org:{org}#guest@user:{person}" for org, person in choices.sample(pairs, 24)}
    write(store, sorted(guests), [])
    for (org, person), qualifier in members.items():
        write(store, [f"org:{org}#old@user:{person}{qualifier}"], [], reason=f"{org}-{person}")
    revoked = choices.sample(sorted(members), 8)
    quiet = [pair for pair in pairs if pair not in revoked]
    before = answers(store, quiet)

    command = ["relationship", "move", "org", "old", *(f"--to={target}" for target in targets), STORE, "--json"]
    with ThreadPoolExecutor(1) as pool:
        moving = pool.submit(cluster.try_run, *command)
        for org, person in revoked:
            write(store, [], [f"org:{org}#{name}@user:{person}" for name in ["old", *targets]])
            if answers(store, quiet) != before:
                raise Violation("a move changes a check", f"{can}; {also}; meanwhile")
        ran = moving.result()
    if answers(store, quiet) != before:
        raise Violation("a move changes a check", f"{can}; {also}; {ran}")
    if (ran.returncode == 0) != is_safe:
        raise Violation("the verdict on a move", f"{can}; {also}; {ran}")

    kept = {pair: qualifier for pair, qualifier in members.items() if pair not in revoked}
    places = targets if is_safe else ["old"]
    expected = guests | {f"org:{org}#{name}@user:{person}{it}" for (org, person), it in kept.items() for name in places}
    if (stored := stored_relationships(store)) != expected:
        raise Violation("the relationships after a move", f"{sorted(stored ^ expected)}")
    for logged in cluster.run("relationship", "log", f"org:{ORGS[0]}", f"--relation={places[0]}", STORE):
        if logged["write"]["reason"] != f"{ORGS[0]}-{logged['subject'].removeprefix('user:')}":
            raise Violation("a move loses a write record", json.dumps(logged))
    cluster.run("store", "delete", "renamed", "--yes")
