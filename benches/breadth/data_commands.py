"""Rows for the commands that read, load, move and copy relationships."""

import json

from datasets import SCHEMA, company, parts
from grpc_client import MINIMIZE_LATENCY, Client
from measurement import CONSTANT, LINEAR, Cost, Usage, meter, peak_mib
from node import Node
from run import Group, Run

SHORT_COMMANDS = [
    "permission check doc:d1 view user:boss",
    "permission check doc:d1 view user:boss --explain",
    "relationship touch doc:d1#viewer@user:bo",
    "relationship set doc:d2 viewer user:bo user:cy",
    "relationship log doc:d1",
    "relationship log --subject user:u1",
    "relationship read --subject-type user --subject-id u1",
    "permission review doc:d1",
    "subject suspend user:u2 --reason test",
    "cluster status",
    "store show",
]
RENAMING = """definition user {}
definition org {
    relation member: user
    relation staff: user
    permission enter = member + staff
}
"""


def as_json(relationship: str) -> str:
    return json.dumps(dict(zip(("resource", "relation", "subject"), parts(relationship))))


def short_commands(run: Run) -> None:
    node = Node(run)
    node.load(company(run.size, run.random))
    run.offline("--version", "--version", CONSTANT, times=9)
    for words in SHORT_COMMANDS:
        node.command_row(words, words, CONSTANT, times=5)
    checks = run.save("checks.txt", (f"doc:d{number}#view@user:boss" for number in range(run.size // 10)))
    node.command_row("permission bulk, n/10 checks", f"permission bulk {checks}", times=3)


def formats(run: Run) -> None:
    node, data = Node(run), company(run.size, run.random)
    files = {
        run.save("data.csv", ["resource,relation,subject", *(",".join(parts(each)) for each in data)]): "CSV",
        run.save("data.jsonl", map(as_json, data)): "JSON lines",
        run.save("data.json", f"[{',\n'.join(map(as_json, data))}]"): "one JSON array",
        run.save("data.yaml", ("- user: {2}\n  relation: {1}\n  object: {0}".format(*parts(each)) for each in data)): "YAML",
    }
    for file, name in files.items():
        node.command_row(f"import --dry-run, {name}", f"relationship import --dry-run {file}")


def all_data(run: Run) -> None:
    node, size = Node(run), run.size
    empty = node.zookie()
    node.command_row("import", f"relationship import {run.save('data.txt', company(size, run.random))}", with_background=True)
    with Client(node.port, "ExportBulkRelationships") as client:
        node.call_row("ExportBulkRelationships", lambda: client.call(MINIMIZE_LATENCY)[0], times=1)
    for words in "relationship read --all", "relationship read --all --json":
        node.command_row(words, words, lines=size)
    node.command_row("migrate to-backup", "migrate to-backup zed.backup")
    node.stream_row("watch --existing", "watch --existing", size)
    node.stream_row("watch, catching up", f"watch --zookie {empty}", size)
    used = meter(node)
    edge, _ = node.start_edge()
    run.record(Cost("edge, first load", LINEAR, used(), Usage(edge.cpu_seconds(), peak_mib(edge))))
    edge.stop(0)
    output = run.save("search.toml", 'name = "search"\n')
    node.command_row("output to a file, snapshot", f"connect out run --once --to changes.jsonl {output}")
    node.command_row("backup create", "backup create --to backup")
    run.offline("backup verify", "backup verify backup")
    run.offline("restore", "restore --from backup --data-dir restored")
    narrower = SCHEMA.replace("user:* | ", "")
    for change, schema in {
        "adds a relation": SCHEMA.replace("relation banned", "relation unused: user\n    relation banned"),
        "drops an empty relation": SCHEMA,
        "drops an unused subject type": narrower,
    }.items():
        node.command_row(f"schema write, {change}", f"schema write {run.save('next.zed', schema)}", CONSTANT)
    run.save("next.zed", narrower.replace(" | user with below", ""))
    node.command_row("schema write, drops an unused caveat", "schema write next.zed")


def jobs(run: Run) -> None:
    """At the usual scale, both sizes are published in several writes."""
    node, documents = Node(run), range(run.size // 2)
    data = [f"doc:d{number}#{relation}@user:u{number % 100}" for number in documents for relation in ("viewer", "banned")]
    node.command_row("import of grants and bans", f"relationship import {run.save('data.txt', data)}", with_background=True)
    node.command_row("the same import again", "relationship import data.txt", with_background=True)
    node.command_row("their deletion in steps", "relationship delete --resource-type doc --yes --in-steps", with_background=True)
    node.command_row("undo of that deletion", f"{node.undo_command()} --yes")


def relations(run: Run) -> None:
    node = Node(run, schema=RENAMING)
    node.load(f"org:o{number // 100}#member@user:u{number}" for number in range(run.size))
    subjects = " ".join(f"user:s{number}" for number in range(min(run.size // 100, 1000)))
    node.command_row("relationship set, n/100 subjects", f"relationship set org:new staff user:first {subjects}".strip())
    node.command_row("relationship move --dry-run", "relationship move org member --to staff --dry-run")
    node.command_row("relationship move", "relationship move org member --to staff", with_background=True)


def reviews(run: Run) -> None:
    node, people, teams = Node(run), range(run.size), range(run.size // 20)
    node.load([
        "doc:wide#viewer@group:all#member",
        *(f"group:all#member@group:g{team}#member" for team in teams),
        *(f"group:g{number // 20}#member@user:u{number}" for number in people),
        *(f"doc:flat#viewer@user:u{number}" for number in people),
        *(f"doc:d{number}#parent@folder:f{number // 20}" for number in people),
        *(f"folder:f{team}#viewer@user:ann" for team in teams),
    ])
    for title, words in {
        "lookup-subjects, n in teams of 20": "lookup-subjects doc:wide view user",
        "lookup-resources, n in folders of 20": "lookup-resources doc view user:ann",
        "expand, n in teams of 20": "expand doc:wide view",
        "expand, n direct": "expand doc:flat view",
        "filter, n/20 folders": "filter doc view user:ann --columns parent --format postgresql",
    }.items():
        node.command_row(title, f"permission {words}", times=3)
    denied = "permission check doc:wide view user:nobody --explain"
    node.command_row("check --explain, denied, n/20 teams", denied, statuses=[3], times=3)
    node.command_row("relationship log, n direct", "relationship log doc:flat")
    for title, words in {
        "a resource, n direct": "doc:flat --format csv",
        "a resource, n in teams of 20": "doc:wide --format csv",
        "a subject, n documents": "--subject user:ann --format csv",
        "a subject, n documents, as a table": "--subject user:ann",
        "a type, 3 n rows": "doc --format csv",
    }.items():
        node.command_row(f"review of {title}", f"permission review {words} --permission view")


GROUPS = [
    Group("cli-short", short_commands, 10_000),
    Group("cli-formats", formats, 10_000),
    Group("cli-data", all_data, 50_000),
    Group("cli-jobs", jobs, 22_000),
    Group("cli-relations", relations, 5_000),
    Group("cli-review", reviews, 1_000),
]
