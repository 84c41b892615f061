"""Rows for deletions and their undo, suspensions, queries about the past, and audit logs."""

import itertools
import time

import queries
from datasets import company
from grpc_client import Client, expect
from measurement import CONSTANT
from node import Node
from run import Group, Run

WRITES_AT_ONCE, CHECKS_AT_ONCE = 20, 100


def undos(run: Run) -> None:
    node, numbers = Node(run), range(run.size)
    node.load([
        *company(run.size * 2, run.random),
        *(f"doc:x{number}#viewer@user:leaver" for number in numbers),
        *(f"group:big#member@user:m{number}" for number in numbers),
        *(f"folder:f{number}#viewer@group:big#member" for number in range(1, 11)),
    ])
    node.command_row("delete-object", "relationship delete-object user:leaver --yes")
    node.command_row("undo of delete-object", f"{node.undo_command()} --yes")
    node.command_row("deletion by a filter", "relationship delete --resource-type group --resource-id big --yes")
    undo = node.undo_command()
    node.command_row("undo of that deletion, --dry-run", f"{undo} --dry-run")
    node.cli("relationship touch doc:later#viewer@user:later")
    node.command_row("undo of that deletion, after a later write", f"{undo} --yes")
    more = run.save("more.txt", (f"doc:y{number}#viewer@user:v{number % 100}" for number in numbers))
    node.command_row("import", f"relationship import {more}")
    node.command_row("undo of that import", f"{node.undo_command()} --yes")


def suspensions(run: Run) -> None:
    node, people = Node(run), run.save("people.txt", (f"user:m{number}" for number in range(run.size)))
    node.command_row("subject suspend --file", f"subject suspend --reason test --file {people}")
    node.command_row("subject list", "subject list")
    node.command_row("subject suspend, one beside n", "subject suspend user:ann --reason test", CONSTANT, times=3)
    node.command_row("subject suspend, one for a time", "subject suspend user:bo --reason test --until 1h", CONSTANT, times=3)
    node.command_row("subject resume, one of n", "subject resume user:ann", CONSTANT)


def past(run: Run) -> None:
    node = Node(run, f"--audit-file {run.folder}/audit.log --audit-types * --audit-changes {run.folder}/changes")
    node.cli("relationship touch doc:old#viewer@user:ann doc:kept#viewer@user:ann")
    node.cli("relationship delete --resource-type doc --resource-id old --yes")
    undo, zookie = node.undo_command(), node.zookie()
    # A whole second between those writes and the next ones.
    moment = time.strftime("%FT%TZ", time.gmtime(time.time() + 1))
    time.sleep(1.2)
    grants = [(f"doc:d{number}", f"u{number % 50}") for number in range(run.size)]
    with Client(node.port, "WriteRelationships") as writer, Client(node.port, "CheckBulkPermissions") as checker:
        for batch in itertools.batched(grants, WRITES_AT_ONCE, strict=False):
            responses = writer.call_together([queries.updates([(document, "viewer", user)]) for document, user in batch])
            expect("successful writes", sum(map(len, responses)), len(batch))
        for batch in itertools.batched(grants * 10, CHECKS_AT_ONCE, strict=False):
            queries.answered(checker, queries.bulk_check(batch))
    node.settle()
    node.command_row("check --at, before n writes", f"permission check doc:kept view user:ann --at {moment}", CONSTANT, times=3)
    node.command_row("review of one viewer, before n writes", "permission review doc:kept", CONSTANT, times=3)
    node.command_row("undo of one, before n writes", f"{undo} --dry-run", times=3)
    node.stream_row("watch, catching up with n writes", f"watch --zookie {zookie}", run.size)
    node.stream_row("watch --json, catching up with n writes", f"watch --zookie {zookie} --json", run.size)
    logs = " ".join(sorted((file.name for file in run.folder.glob("audit.log*")), reverse=True))
    run.offline("audit search for a few of 11 n lines", f"audit search {logs} --subject user:u7 --resource doc:d7")
    run.offline("audit search for all of 11 n lines", f"audit search {logs} --limit 1000000")
    run.offline("audit verify, 11 n lines", f"audit verify {logs}")
    node.command_row("audit verify --cluster, n changes", "audit verify changes --cluster")


GROUPS = [Group("cli-undo", undos, 5_000), Group("cli-suspensions", suspensions, 9_000), Group("cli-history", past, 1_000)]
