"""Rows for the PostgreSQL connector, and for outputs to PostgreSQL. The database's own CPU time is not counted."""

import itertools
import subprocess
from functools import partial

import queries
from datasets import company
from grpc_client import Client
from harness import Postgres, wait_for
from measurement import CONSTANT
from node import PATIENCE_S, Node
from run import Group, Run

MAPPING = 'source = "crm"\n[tables.docs]\nrelationships = ["doc:{id}#parent@folder:{folder}"]\n'


def start_database(run: Run) -> Postgres:
    return run.stack.enter_context(Postgres("wal_level=logical", "fsync=off", "shared_buffers=128MB"))


def connector(run: Run) -> None:
    node, database, size = Node(run), start_database(run), run.size
    database.sql("CREATE TABLE docs (id int PRIMARY KEY, folder int, title text)")
    database.sql(f"INSERT INTO docs SELECT id, id % 1000, 'a' FROM generate_series(1, {size}) id")
    source = f"{run.save('crm.toml', MAPPING)} --source {database.url}"
    node.command_row("first load", f"connect run {source} --once", with_background=True)
    process = node.start_client("connector", f"connect run {source} --no-comparison")

    def commit(*statements: str) -> None:
        """Runs each statement as a transaction, and waits until the cluster has all."""
        subprocess.run(database.psql(), input=";\n".join(statements), text=True, check=True)
        node.cli(f"connect wait crm --lsn {database.sql('SELECT pg_current_wal_insert_lsn()')}")

    def row(title: str, *statements: str) -> None:
        node.beside_row(title, process, lambda: commit(*statements))

    commit("UPDATE docs SET folder = 1001 WHERE id = 1")
    node.command_row("connect verify", f"connect verify {source}")
    update = "UPDATE docs SET folder = folder + 1 WHERE id"
    row("n/30 transactions of one row", *(f"{update} = {number + 1}" for number in range(size // 30)))
    row("one transaction of n/3 rows", f"{update} <= {size // 3}")
    row("n/3 rows, an unmapped column", f"UPDATE docs SET title = 'b' WHERE id <= {size // 3}")
    row("deletion of all rows but 10", "DELETE FROM docs WHERE id > 10")

    def revoke() -> None:
        for number in range(1, 11):
            commit(f"DELETE FROM docs WHERE id = {number}")

    node.beside_row("10 revocations right after that deletion", process, revoke, CONSTANT, settles=False)


def outputs(run: Run) -> None:
    node, database = Node(run), start_database(run)
    node.load(company(run.size, run.random))
    copy = run.save("copy.toml", 'name = "copy"\n')
    pages = run.save("pages.toml", 'name = "pages"\npermissions = ["doc#view"]\n')
    node.command_row("relationships, snapshot", f"connect out run {copy} --once --to {database.url}")
    node.command_row("permission tables, first load", f"connect out run {pages} --once --to {database.url}")
    process, serial = node.start_client("tables", f"connect out run {pages} --to {database.url}"), itertools.count()

    def write(count: int) -> None:
        """One after the other has reached the database, so that the output cannot merge them."""
        with Client(node.port, "WriteRelationships") as client:
            for number in itertools.islice(serial, count):
                written = [(f"doc:new{number}", "viewer", "newcomer"), (f"group:g{number % 2}", "member", f"n{number}")]
                queries.answered(client, queries.updates(written))
                query = f"SELECT 1 FROM quorate_pages.doc_view('user:newcomer') HAVING count(*) > {number}"
                wait_for("the output has the write", partial(database.sql, query), PATIENCE_S, pause=0.1)

    write(1)
    node.beside_row("permission tables, 10 small writes", process, lambda: write(10), CONSTANT)


GROUPS = [Group("postgres-connector", connector, 15_000), Group("postgres-output", outputs, 10_000)]
