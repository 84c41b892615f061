"""Rows for large schemas, validation files and the rules of gateways."""

import itertools

import queries
from datasets import MODEL, SCHEMA, company, parts
from grpc_client import Client, check_request, write
from measurement import CONSTANT
from node import Node
from run import Group, Run

SUBJECT_TYPES = """definition user {}
definition group { relation member: user | group#member }
definition org {
    relation admin: user | group#member
    relation member: user | group#member
}
"""
NESTED_TYPE = """definition type{number} {{
    relation org: org
    relation parent: type{parent}
    relation owner: user
    relation editor: user | group#member
    relation viewer: user | group#member
    relation banned: user
    permission edit = (owner + editor + org->admin + parent->edit) - banned
    permission view = (viewer + edit + parent->view) - banned
}}
"""
FLAT_TYPE = "definition type{number} {{\n relation viewer: user\n relation editor: user\n permission view = {view}\n}}"
RULE = '[[rule]]\npath = "/p{number}/{{doc}}"\nresource = "doc:{{doc}}"\npermission = "view"\nsubject = "user:{{header:x-user}}"'


def tree_of_types(run: Run) -> None:
    types = [NESTED_TYPE.format(number=number, parent=max(number - 1, 0) // 5) for number in range(run.size)]
    run.save("old.zed", [SUBJECT_TYPES, *types])
    run.save("leaf.zed", [SUBJECT_TYPES, *types[:-1], types[-1].replace("viewer + edit", "viewer + org->member + edit")])
    run.save("root.zed", [SUBJECT_TYPES, types[0].replace("owner + editor", "editor + owner"), *types[1:]])
    invariants = [f'  - "type{number}: edit => view"' for number in range(run.size)]
    run.save("claims.yaml", ["schemaFile: old.zed", "invariants:", *invariants])
    run.offline("validate", "validate old.zed")
    run.offline("validate, an invariant for each type", "validate claims.yaml", statuses=[0, 1])
    run.offline("schema diff, one change", "schema diff old.zed leaf.zed")
    run.offline("schema diff --same, a change at the root", "schema diff old.zed --same root.zed", statuses=[0, 1])
    run.offline("schema generate", "schema generate --language python old.zed")
    node = Node(run, schema="")
    node.command_row("schema write", "schema write old.zed")
    node.command_row("schema write --dry-run, one change", "schema write leaf.zed --dry-run")
    node.command_row("schema write, one change", "schema write leaf.zed")
    node.command_row("schema read", "schema read", times=3)
    node.cli("relationship touch type1:a#parent@type0:b type0:b#viewer@user:ann")
    node.check_row("check", check_request("type1:a", "ann"))
    node.check_row("explained check", check_request("type1:a", "ann") + queries.EXPLAINED)
    node.list_row("lookup", queries.resources("ann", kind="type1"), 1, growth=CONSTANT)
    with Client(node.port, "WriteRelationships") as client:
        serial = itertools.count()
        node.call_row("write", lambda: write(client, f"type1:w{next(serial)}", "bo"), CONSTANT, calls=50)
    node.command_row("relationship touch", "relationship touch type1:x#viewer@user:bo", CONSTANT, times=3)
    node.command_row("permission check", "permission check type1:a view user:ann", CONSTANT, times=3)
    node.command_row("permission review --subject", "permission review --subject user:ann")
    node.command_row("relationship delete-object", "relationship delete-object user:bo --yes")


def long_files(run: Run) -> None:
    for file, view in ("old.zed", "viewer"), ("new.zed", "viewer + editor"):
        run.save(file, ["definition user {}", *(FLAT_TYPE.format(number=number, view=view) for number in range(run.size))])
    run.offline("schema diff, n changed types", "schema diff old.zed new.zed")
    run.save("rules.toml", ['trusted_headers = ["x-user"]', *(RULE.format(number=number) for number in range(run.size))])
    run.offline("edge explain, n rules", "edge explain --rules rules.toml --header 'x-user: ann' 'GET /p1/a'")


def validation(run: Run) -> None:
    data, tenth = company(run.size, run.random), range(run.size // 10)
    head = [f"schemaFile: {run.save('schema.zed', SCHEMA)}", "relationships: |-", *(f"  {each}" for each in data)]

    def assertions(user: str) -> list[str]:
        return ["assertions:", "  assertTrue:", *(f"    - doc:d{number}#view@user:{user}" for number in tenth)]

    viewers = [parts(each) for each in data if each.startswith("doc:") and "#viewer@" in each][: len(tenth)]
    expected = ["validation:", *(f'  {doc}#viewer:\n    - "[{user}] is <{doc}#viewer>"' for doc, _, user in viewers)]
    for title, lines, status in [
        ("n relationships", [], 0),
        ("and n/10 assertions", assertions("boss"), 0),
        ("and n/10 failing assertions", assertions("nobody"), 1),
        ("and n/10 expected relations", expected, 0),
    ]:
        run.offline(f"validate, {title}", f"validate {run.save('test.yaml', head + lines)}", statuses=[status])

    def check(number: int) -> str:
        return f"      - user: user:nobody\n        object: doc:d{number}\n        assertions:\n          view: false"

    def tests(own: str) -> list[str]:
        return [f"  - name: t{number}\n{own}    check:\n{check(number)}" for number in range(max(run.size // 1000, 1))]

    tuples = ["  - user: {2}\n    relation: {1}\n    object: {0}".format(*parts(each)) for each in data[: run.size // 2]]
    head = [f"model_file: {run.save('model.fga', MODEL)}", "tuples:", *tuples, "tests:"]
    for title, lines in {
        "one test": ["  - name: all", "    check:", *map(check, range(max(run.size // 100, 1)))],
        "n/1000 tests": tests(""),
        "n/1000 tests with a tuple each": tests("    tuples:\n      - {user: 'user:x', relation: viewer, object: 'doc:x'}\n"),
    }.items():
        run.offline(f"validate OpenFGA, n/2 tuples, {title}", f"validate {run.save('test.fga.yaml', head + lines)}")


GROUPS = [
    Group("cli-schema", tree_of_types, 100),
    Group("cli-long-files", long_files, 2_000),
    Group("cli-validate", validation, 10_000),
]
