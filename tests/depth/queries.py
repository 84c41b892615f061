"""The cases that query the node and the edge."""

import json
import sqlite3
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from typing import Any

from harness import wait_for
from inputs import (
    ALTERNATING,
    ARROWS,
    CAVEATS,
    CHAINS,
    CHECK_LEVELS,
    CONDITIONAL,
    CONTEXT,
    CONTEXT_LEVELS,
    EXPAND_LEVELS,
    EXPLAIN_LEVELS,
    EXPLAINED,
    INLINE_LEVELS,
    NAMES,
    PATTERN_GROUPS,
    REPEATED_CONTEXT,
    SCHEMA,
    SUBTRACTING,
    UNION_LINKS,
    UNIONS,
    USER,
    USERSETS,
    Chain,
    caveat,
    definition,
    lists,
    maps,
    pattern,
)
from servers import EDGE, NODE, WITH_CONTEXT, Answer, Servers

TOO_DEEP = f"nested more than {CHECK_LEVELS} levels deep"
ALLOWED = "PERMISSIONSHIP_HAS_PERMISSION"
# Enough checks to keep one thread of the edge alive while its stack is read.
BULK_CHECKS = 20


def reference(name: str) -> dict[str, str]:
    object_type, object_id = name.split(":")
    return {"objectType": object_type, "objectId": object_id}


def http_check(servers: Servers, resource: str, user: str, context: object = CONTEXT, **more: object) -> Answer:
    query = {"resource": reference(resource), "permission": "view", "subject": {"object": reference(f"user:{user}")}}
    return servers.http("/v1/permissions/check", query | {"context": context} | more)


def height(node: Any, below: Callable[[Any], list[Any]]) -> int:
    return 1 + max((height(each, below) for each in below(node)), default=0)


@contextmanager
def without_forwarding(servers: Servers) -> Iterator[None]:
    before = servers.forwarded()
    yield
    assert servers.forwarded() == before, "the edge has left a query to the node"


def check_in_bulk(servers: Servers, server: str, resource: str, user: str) -> None:
    """Also reads the stacks meanwhile, since the edge starts a thread for each query."""
    file = servers.file("checks.txt", f"{resource}#view@user:{user}\n" * BULK_CHECKS)
    with ThreadPoolExecutor(1) as threads:
        answer = threads.submit(servers.ask, server, "permission", "bulk", file, f"--context={json.dumps(REPEATED_CONTEXT)}")
        while server == EDGE and not answer.done() and not servers.ended():
            servers.sample_stacks(EDGE)
    answer.result().expect(0, f"{BULK_CHECKS} allowed, 0 denied")


def checks(chain: Chain, servers: Servers) -> None:
    deepest, beyond = chain.at(chain.deepest()), chain.at(chain.deepest() + 1)
    http_check(servers, deepest, "ann").expect(200, ALLOWED)
    http_check(servers, beyond, "ann").expect(400, "ERROR_REASON_MAXIMUM_DEPTH_EXCEEDED", TOO_DEEP)
    for server in (NODE, EDGE):
        with without_forwarding(servers):
            servers.check(server, deepest, "ann").expect(0, "allowed")
            servers.check(server, deepest, "nobody").expect(3, "denied")
            check_in_bulk(servers, server, deepest, "ann")
        servers.check(server, beyond, "ann").expect(1, TOO_DEEP)


def trace_levels(servers: Servers, resource: str) -> int:
    trace = http_check(servers, resource, "ann", withTracing=True).expect(200, ALLOWED).json()["debugTrace"]["check"]
    return height(trace, lambda step: (step.get("subProblems") or {}).get("traces", []))


def explanations(chain: Chain, servers: Servers) -> None:
    deepest = chain.at(chain.deepest())
    servers.check(NODE, deepest, "ann", "--explain").expect(0, f"yes {deepest}#view")
    servers.check(NODE, deepest, "nobody", "--explain").expect(3, f"no  {deepest}#view")
    assert 1 < trace_levels(servers, deepest) <= EXPLAIN_LEVELS
    http_check(servers, chain.at(chain.deepest() + 1), "ann", withTracing=True).expect(400, TOO_DEEP)


def deepest_explanation(resource: str, servers: Servers) -> None:
    levels = trace_levels(servers, resource)
    assert levels == EXPLAIN_LEVELS, f"the trace has {levels} levels"
    servers.sample_stacks(NODE)
    with without_forwarding(servers):
        servers.check(EDGE, resource, "ann").expect(0, "allowed")
        check_in_bulk(servers, EDGE, resource, "ann")


def filtered(servers: Servers, query: list[str], rows: list[tuple[str, bool]]) -> set[str]:
    """The ids of the rows that pass the filter. Beside its id, a row has the column `flag`."""
    sql = servers.ask(NODE, "permission", "filter", *query, "--format=sqlite", "--json").expect(0).json()["sql"]
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE objects (id text, flag boolean)")
        database.executemany("INSERT INTO objects VALUES (?, ?)", rows)
        return {row[0] for row in database.execute(f"SELECT id FROM objects WHERE {sql['condition']}", sql["parameters"])}


def lookup(servers: Servers, server: str, kind: str, *words: str) -> Answer:
    return servers.ask(server, "permission", f"lookup-{kind}", *words, WITH_CONTEXT)


def lists_and_filters(chain: Chain, last: int, servers: Servers) -> None:
    of_eve = {str(number) for number in range(1, last + 1)}
    for server in (NODE, EDGE):
        with without_forwarding(servers):
            found = lookup(servers, server, "resources", chain.name, "view", "user:eve").expect(0).text.split()
            assert sorted(found) == sorted(f"{chain.name}:{each}" for each in of_eve), f"the {server} lists {len(found)} objects"
            subjects = lookup(servers, server, "subjects", chain.at(last - 1), "view", "user")
            subjects.expect(0, "user:ann\n", "user:eve\n")
    rows = [(str(number), True) for number in range(last + 2)]
    assert filtered(servers, [chain.name, "view", "user:eve", WITH_CONTEXT], rows) == of_eve


def checks_within_lookups(servers: Servers) -> None:
    for server in (NODE, EDGE):
        with without_forwarding(servers):
            assert lookup(servers, server, "resources", "document", "view", "user:ann").expect(0).text == "document:within\n"
            assert lookup(servers, server, "subjects", "document:within", "view", "user").expect(0).text == "user:ann\n"
        lookup(servers, server, "resources", "document", "view", "user:bob").expect(1, TOO_DEEP)
        lookup(servers, server, "subjects", "document:beyond", "view", "user").expect(1, TOO_DEEP)


def plain_unions(servers: Servers) -> None:
    for server in (NODE, EDGE):
        with without_forwarding(servers):
            servers.check(server, UNIONS.at(UNION_LINKS), "ann").expect(0, "allowed")
            servers.check(server, UNIONS.at(UNION_LINKS), "nobody").expect(3, "denied")
    servers.check(NODE, UNIONS.at(UNION_LINKS), "ann", "--explain").expect(0, "allowed")
    lists_and_filters(UNIONS, UNION_LINKS, servers)


def chain_of_names(servers: Servers) -> None:
    deepest = f"step{NAMES}"
    servers.ask(NODE, "permission", "check", "names:one", deepest, "user:ann", "--explain").expect(0, "allowed")
    servers.ask(NODE, "permission", "check", "names:one", f"step{NAMES + 1}", "user:ann").expect(1, TOO_DEEP)
    assert lookup(servers, NODE, "resources", "names", deepest, "user:ann").expect(0).text == "names:one\n"
    assert lookup(servers, NODE, "subjects", "names:one", deepest, "user").expect(0).text == "user:ann\n"
    assert filtered(servers, ["names", deepest, "user:ann"], [("one", True), ("two", True)]) == {"one"}


def caveats_at_the_end(levels: int, servers: Servers) -> None:
    for chain in (ARROWS, USERSETS):
        resource = chain.at(chain.deepest(levels))
        for name in CAVEATS:
            http_check(servers, resource, name).expect(200, ALLOWED)
    with without_forwarding(servers):
        for name in CAVEATS:
            for server in (NODE, EDGE):
                servers.check(server, resource, name).expect(0, "allowed")
        for name in ("macros", "computed_pattern"):
            check_in_bulk(servers, EDGE, ARROWS.at(ARROWS.deepest(levels)), name)
    servers.check(NODE, resource, "computed_pattern", "--explain").expect(0, "allowed")


def missing_context(servers: Servers) -> None:
    for chain, user in ((CONDITIONAL, "ann"), (ARROWS, "macros"), (USERSETS, "conjunctions")):
        words = ["permission", "check", chain.at(chain.deepest()), "view", f"user:{user}"]
        servers.ask(NODE, *words, "--explain").expect(3, "conditional on flag")
        with without_forwarding(servers):
            servers.ask(EDGE, *words).expect(3, "conditional on flag")


def contexts(servers: Servers) -> None:
    """The checks of the other cases send the deepest context."""
    too_deep = f"at most {CONTEXT_LEVELS} levels deep"
    http_check(servers, "arrows:0", "context_lists", {"lists": lists(CONTEXT_LEVELS + 1)}).expect(400, too_deep)
    http_check(servers, "arrows:0", "context_maps", {"maps": maps(CONTEXT_LEVELS + 1)}).expect(400, "nested more deeply")
    http_check(servers, "arrows:0", "computed_pattern", {"pattern": pattern(PATTERN_GROUPS + 1)}).expect(400, "valid pattern")

    def store(levels: int) -> Answer:
        relationship = {
            "resource": reference("arrows:stored"),
            "relation": "viewer",
            "subject": {"object": reference("user:tom")},
            "optionalCaveat": {"caveatName": "context_lists", "context": {"lists": lists(levels)}},
        }
        update = {"operation": "OPERATION_TOUCH", "relationship": relationship}
        return servers.http("/v1/relationships/write", {"updates": [update]})

    store(CONTEXT_LEVELS + 1).expect(400, too_deep)
    zookie = store(CONTEXT_LEVELS).expect(200).json()["writtenAt"]["token"]
    for server in (NODE, EDGE):
        servers.ask(server, "permission", "check", "arrows:stored", "view", "user:tom", f"--zookie={zookie}").expect(0, "allowed")


def authzen(servers: Servers) -> None:
    def evaluate(server: str, number: int, levels: int) -> Answer:
        subject, resource = {"type": "user", "id": "context_maps"}, {"type": "usersets", "id": str(number)}
        # The context itself becomes a value, which takes one level.
        body = {"subject": subject, "action": {"name": "view"}, "resource": resource, "context": {"maps": maps(levels - 1)}}
        return servers.http("/access/v1/evaluation", body, server)

    for server in (NODE, EDGE):
        with without_forwarding(servers):
            for levels in (INLINE_LEVELS, CHECK_LEVELS):
                assert evaluate(server, USERSETS.deepest(levels), CONTEXT_LEVELS).expect(200).json()["decision"] is True
        evaluate(server, USERSETS.deepest() + 1, CONTEXT_LEVELS).expect(503)
        evaluate(server, 0, CONTEXT_LEVELS + 1).expect(400)


def expansions(servers: Servers) -> None:
    def expand(resource: str, permission: str) -> Answer:
        return servers.http("/v1/permissions/expand", {"resource": reference(resource), "permission": permission})

    # An arrow counts as two levels.
    links = EXPAND_LEVELS // 2 - 1
    for resource, permission in ((f"expanded:{links}", "view"), ("expanded:0", "within")):
        tree = expand(resource, permission).expect(200).json()["treeRoot"]
        levels = height(tree, lambda node: (node.get("intermediate") or {}).get("children", []))
        assert levels == EXPAND_LEVELS, f"the tree has {levels} levels"
        servers.ask(NODE, "permission", "expand", resource, permission).expect(0, "expanded:0#")
    for resource, permission in ((f"expanded:{links + 1}", "view"), ("expanded:0", "beyond"), (ALTERNATING.at(1), "view")):
        expand(resource, permission).expect(400, "ERROR_REASON_MAXIMUM_DEPTH_EXCEEDED")


def caveats_in_a_filter(servers: Servers) -> None:
    """A filter evaluates a caveat partially where an attribute is a column."""
    names = ("negations", "conjunctions", "choices", "macros")
    permissions = [f"permission by_{name} = {name}(flag)" for name in names]
    schema = "use attributes\n" + USER + "".join(caveat(name, *CAVEATS[name]) for name in names)
    schema += definition("record", "attribute flag: bool", *permissions)
    store = "--store=attributes"
    servers.ask(NODE, "store", "create", "attributes").expect(0)
    servers.ask(NODE, "schema", "write", servers.file("attributes.zed", schema), store).expect(0)
    servers.ask(NODE, "relationship", "touch", "record:on#flag@bool:true", "record:off#flag@bool:false", store).expect(0)
    for name in names:
        query = ["record", f"by_{name}", "user:ann", "--columns=flag:boolean", store]
        assert filtered(servers, query, [("on", True), ("off", False)]) == {"off" if name == "negations" else "on"}, name


def review(servers: Servers) -> None:
    deepest = SUBTRACTING.at(SUBTRACTING.deepest())
    servers.ask(NODE, "permission", "review", deepest, "--permission=view").expect(0, "user:ann", "user:eve")


def shadow(servers: Servers) -> None:
    """The shadow denies what the active schema allows, so its thread also explains the checks."""
    other = SCHEMA.replace("allowed = viewer - banned", "allowed = viewer & banned")
    other = other.replace("viewer + parent->view", "parent->view")
    servers.ask(NODE, "schema", "shadow", "start", servers.file("shadow.zed", other), "--share=100%").expect(0)

    def differs(chain: Chain, user: str) -> bool:
        http_check(servers, chain.at(chain.deepest()), user, REPEATED_CONTEXT).expect(200, ALLOWED)
        differences = servers.ask(NODE, "schema", "shadow", "status", "--json").expect(0).json()["differences"]
        return any(each["type"] == chain.name for each in differences)

    for chain, user in ((ARROWS, "computed_pattern"), (ALTERNATING, "ann")):
        wait_for(f"the shadow has compared a check of {chain.name}", partial(differs, chain, user))
    servers.ask(NODE, "schema", "shadow", "differences").expect(0, f"yes {ALTERNATING.at(ALTERNATING.deepest())}#view")
    servers.sample_stacks()
    servers.ask(NODE, "schema", "shadow", "stop").expect(0)


CASES: dict[str, Callable[[Servers], None]] = {
    "caveats on network threads": partial(caveats_at_the_end, INLINE_LEVELS),
    **{f"checks of {each.name}": partial(checks, each) for each in CHAINS},
    "caveats at the end of the deepest chains": partial(caveats_at_the_end, CHECK_LEVELS),
    **{f"explanations of {each.name}": partial(explanations, each) for each in CHAINS},
    **{f"the deepest {each.name}": partial(deepest_explanation, f"detour:{each.name}") for each in EXPLAINED},
    **{f"lists and filters of {each.name}": partial(lists_and_filters, each, each.deepest() + 1) for each in CHAINS},
    "checks within lookups": checks_within_lookups,
    "plain unions": plain_unions,
    "a chain of permissions": chain_of_names,
    "missing context": missing_context,
    "contexts": contexts,
    "AuthZEN": authzen,
    "expansions": expansions,
    "caveats in a filter": caveats_in_a_filter,
    "a review": review,
    "a shadow": shadow,
}
# These need the most stack, so they come last: a process that dies ends the test.
LAST_CASES: dict[str, Callable[[Servers], None]] = {
    "the deepest check below the deepest explanation": partial(deepest_explanation, "summit:one"),
    "the deepest explanation on a network thread": partial(deepest_explanation, "ladder:one"),
}
