"""The cases that read schemas and validation files, on the node and on the command line."""

import json
from collections.abc import Callable

from inputs import (
    ALTERNATING,
    ARROWS,
    CAVEAT_LEVELS,
    CAVEATS,
    CHECK_LEVELS,
    CONTEXT,
    EXPECTED_RELATION_LEVELS,
    EXPRESSIONS,
    NESTED_SCHEMA,
    PATTERN_GROUPS,
    PERMISSION_LEVELS,
    SCHEMA,
    TYPE_LEVELS,
    USER,
    YAML_LEVELS,
    alternating,
    caveat,
    hierarchy,
    openfga_json,
    openfga_model,
    pattern,
    subtracting,
    wrap,
)
from servers import NODE, Answer, Servers

NESTED_TOO_DEEP = f"nested more than {PERMISSION_LEVELS}"
# A node decodes 100 nested messages. An exclusion takes two, and the request and the innermost relation take five.
OPENFGA_REQUEST_LEVELS = 48
# More than the 128 goals that the prover nests.
PROOF_LINKS = 130


def validate(servers: Servers, name: str, text: str) -> tuple[Answer, Answer]:
    """The reports of the command line and of the node."""
    on_node = servers.http("/quorate/v1/validate", {"files": [{"name": name, "text": text}]}).expect(200)
    return servers.run("validate", servers.file(name, text)), on_node


def expect_valid(servers: Servers, name: str, text: str) -> None:
    command, node = validate(servers, name, text)
    command.expect(0, ": ok (")
    assert not node.json().get("problems"), node.text[:400]


def expect_invalid(servers: Servers, name: str, text: str, problem: str) -> None:
    command, node = validate(servers, name, text)
    command.expect(1, problem)
    node.expect(200, problem)


def validation_file(schema: str, relationships: list[str], **sections: object) -> str:
    return json.dumps({"schema": schema, "relationships": "\n".join(relationships), **sections}, indent=1)


def deepest_schemas(servers: Servers) -> None:
    """The node has stored SCHEMA at its start."""
    parentheses = USER + hierarchy("folder", wrap("(", "viewer", ")", PERMISSION_LEVELS))
    expect_valid(servers, "parentheses.zed", parentheses)
    expect_valid(servers, "nested.zed", NESTED_SCHEMA)
    servers.ask(NODE, "schema", "read").expect(0, alternating(PERMISSION_LEVELS))
    servers.http("/v1/schema/reflectschema", {}).expect(200, ALTERNATING.name, *CAVEATS)
    changed = SCHEMA.replace("viewer + parent->view", "member + parent->view").replace("+ 1 > 0", "+ 1 > 1")
    servers.http("/v1/schema/diffschema", {"comparisonSchema": changed}).expect(200, "permissionExprChanged", "caveatExprChanged")
    servers.http("/quorate/v1/schema/plan", {"schema": changed}).expect(200, ALTERNATING.name)
    computable = {"definitionName": ALTERNATING.name, "relationName": "viewer"}
    servers.http("/v1/schema/permissions/computable", computable).expect(200, '"view"')
    dependent = {"definitionName": ALTERNATING.name, "permissionName": "view"}
    servers.http("/v1/schema/permissions/dependent", dependent).expect(200, '"viewer"')


def deeper_schemas(servers: Servers) -> None:
    levels = PERMISSION_LEVELS + 1
    views = [wrap("(", "viewer", ")", levels), alternating(levels), subtracting(levels)]
    schemas = [(USER + hierarchy("folder", view), NESTED_TOO_DEEP) for view in views]
    schemas += [
        (caveat(name, parameters, expression(CAVEAT_LEVELS + 1)), f"nested more than {CAVEAT_LEVELS} levels deep")
        for name, (parameters, expression) in EXPRESSIONS.items()
    ]
    schemas += [
        (caveat("typed", f"typed {wrap('list<', 'bool', '>', TYPE_LEVELS + 1)}", "typed == []"), "nested too deeply"),
        (caveat("matching", "word string", f"word.matches('{pattern(PATTERN_GROUPS + 1)}')"), "not a valid pattern"),
    ]
    for schema, problem in schemas:
        servers.http("/v1/schema/write", {"schema": schema}).expect(400, problem)
        expect_invalid(servers, "deeper.zed", schema, problem)


def generate(servers: Servers) -> None:
    deeper = USER + hierarchy("folder", alternating(PERMISSION_LEVELS + 1))
    for language in ("python", "typescript", "rust", "go"):
        command = ["schema", "generate", f"--language={language}"]
        servers.run(*command, servers.file("nested.zed", NESTED_SCHEMA)).expect(0, ALTERNATING.name)
        servers.run(*command, servers.file("deepest.fga", openfga_model(PERMISSION_LEVELS))).expect(0, "folder")
        servers.run(*command, servers.file("deeper.zed", deeper)).expect(1, NESTED_TOO_DEEP)
    servers.ask(NODE, "schema", "generate", "--language=python").expect(0, ALTERNATING.name)


def openfga(servers: Servers) -> None:
    store = servers.http("/stores", {"name": "deepest"}).expect(201).json()["id"]

    def command(*words: str) -> Answer:
        return servers.ask(NODE, *words, f"--store={store}")

    def check(number: int) -> Answer:
        query = {"user": "user:ann", "relation": "view", "object": f"folder:{number}"}
        return servers.http(f"/stores/{store}/check", {"tuple_key": query})

    servers.http(f"/stores/{store}/authorization-models", openfga_json(OPENFGA_REQUEST_LEVELS)).expect(201)
    servers.http(f"/stores/{store}/authorization-models", openfga_json(OPENFGA_REQUEST_LEVELS + 1)).expect(400, "nested more")
    forms: dict[str, Callable[[int], str]] = {"json": lambda levels: json.dumps(openfga_json(levels)), "fga": openfga_model}
    for ending, model in forms.items():
        expect_invalid(servers, f"deeper.{ending}", model(PERMISSION_LEVELS + 1), NESTED_TOO_DEEP)
        expect_valid(servers, f"deepest.{ending}", model(PERMISSION_LEVELS))
        command("schema", "write", servers.file(f"deepest.{ending}", model(PERMISSION_LEVELS))).expect(0)
        assert command("schema", "read").expect(0).text.count("but not") >= PERMISSION_LEVELS - 2
    beyond = CHECK_LEVELS // PERMISSION_LEVELS
    links = [f"folder:{number + 1}#parent@folder:{number}" for number in range(beyond)]
    command("relationship", "touch", "folder:0#viewer@user:ann", *links).expect(0)
    assert check(beyond - 1).expect(200).json()["allowed"] is True
    check(beyond).expect(400, "authorization_model_resolution_too_complex")
    users = {"object": {"type": "folder", "id": str(beyond - 1)}, "relation": "view", "user_filters": [{"type": "user"}]}
    servers.http(f"/stores/{store}/list-users", users).expect(200, '"ann"')


def assertions(servers: Servers) -> None:
    for chain, user in ((ARROWS, "computed_pattern"), (ALTERNATING, "ann")):
        relationships = [*chain.relationships(), "arrows:0#viewer@user:computed_pattern[computed_pattern]"]
        deepest, beyond = (
            f"{chain.at(number)}#view@user:{user} with {json.dumps(CONTEXT)}" for number in (chain.deepest(), chain.deepest() + 1)
        )
        expect_valid(servers, "true.yaml", validation_file(NESTED_SCHEMA, relationships, assertions={"assertTrue": [deepest]}))
        # An assertion that fails is explained.
        wrong = validation_file(NESTED_SCHEMA, relationships, assertions={"assertFalse": [deepest, beyond]})
        for report in validate(servers, "false.yaml", wrong):
            assert "allowed" in report.text and f"more than {CHECK_LEVELS} levels" in report.text, report.text[:400]


def expected_relations(servers: Servers) -> None:
    def file(top: int, relationships: list[str]) -> str:
        expected = ["[user:ann] is <alternating:0#member>/<alternating:0#viewer>"]
        expected[0] += "".join(f"/<alternating:{number + 1}#member>" for number in range(top))
        without_eve = [each for each in relationships if "user:eve" not in each]
        return validation_file(USER + ALTERNATING.schema, without_eve, validation={f"{ALTERNATING.at(top)}#view": expected})

    # The relation at the end takes one level more.
    deepest = ALTERNATING.deepest(EXPECTED_RELATION_LEVELS - 1)
    too_deep = f"nested more than {EXPECTED_RELATION_LEVELS} levels deep"
    expect_valid(servers, "expected.yaml", file(deepest, ALTERNATING.relationships()))
    expect_invalid(servers, "expected.yaml", file(deepest + 1, ALTERNATING.relationships()), too_deep)
    # Each object on the way is checked. Ann is a viewer of the upper ones, so the deepest check comes at the deepest object.
    upper = range(ALTERNATING.deepest() + 1, ALTERNATING.deepest() + deepest + 2)
    relationships = [*ALTERNATING.relationships(upper[-1]), *(f"{ALTERNATING.at(number)}#viewer@user:ann" for number in upper)]
    expect_invalid(servers, "expected.yaml", file(upper[-1], relationships), too_deep)


def yaml(servers: Servers) -> None:
    def file(levels: int) -> str:
        return f"schema: {wrap('[', 'word', ']', levels - 1)}\n"

    too_deep = f"nested more than {YAML_LEVELS} levels deep"
    command, node = validate(servers, "lists.yaml", file(YAML_LEVELS))
    assert too_deep not in command.expect(1, "schema").text + node.text
    expect_invalid(servers, "lists.yaml", file(YAML_LEVELS + 1), too_deep)


def proofs(servers: Servers) -> None:
    schema = USER + ALTERNATING.schema

    def file(*invariants: str) -> str:
        return validation_file(schema, [], invariants=[f"alternating: {each}" for each in invariants])

    def judged(text: str) -> list[str]:
        # A node may leave an invariant unjudged, if it runs out of time.
        on_node = servers.http("/quorate/v1/validate", {"files": [{"name": "proofs.yaml", "text": text}]}).expect(200).json()
        report = servers.run("validate", "--json", servers.file("proofs.yaml", text)).json()
        assert len(on_node["invariants"]) == len(report["invariants"])
        return [each["answer"] for each in report["invariants"]]

    true = f"{alternating(PERMISSION_LEVELS)} => banned + member"
    answers = judged(file(true, "view => banned + member", "view => banned + viewer"))
    assert answers == ["proved", "proved", "example"], answers
    expect_invalid(servers, "proofs.yaml", file(f"{alternating(PERMISSION_LEVELS + 1)} => view"), NESTED_TOO_DEEP)
    narrower = schema.replace("viewer + parent->view", "viewer")
    files = servers.file("old.zed", schema), servers.file("new.zed", narrower)
    servers.run("schema", "diff", *files, "--no-gains").expect(0, "denies what is allowed now, for example")


def induction(servers: Servers) -> None:
    """If some parent has `some`, and all parents have `all`, then a parent has both: one goal for each link."""
    members = ["permission some0 = viewer", "permission all0 = member", "permission both0 = viewer & member"]
    for number in range(PROOF_LINKS):
        members += [f"permission {name}{number + 1} = parent->{name}{number}" for name in ("some", "both")]
        members += [f"permission all{number + 1} = parent.all(all{number})"]
    schema = USER + hierarchy("folder", "viewer", *members)
    for links, answers in ((PROOF_LINKS - 10, ["proved"]), (PROOF_LINKS, ["bounded", "not_judged"])):
        text = validation_file(schema, [], invariants=[f"folder: some{links} & all{links} => both{links}"])
        (invariant,) = servers.run("validate", "--json", servers.file("induction.yaml", text)).json()["invariants"]
        assert invariant["answer"] in answers, invariant


CASES: dict[str, Callable[[Servers], None]] = {
    "the deepest schemas": deepest_schemas,
    "deeper schemas": deeper_schemas,
    "schema generate": generate,
    "OpenFGA's models": openfga,
    "assertions": assertions,
    "expected relations": expected_relations,
    "YAML": yaml,
    "proofs": proofs,
    "proofs by induction": induction,
}
