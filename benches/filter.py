"""Benchmarks three ways to list the newest 20 documents that a user may see, of five million in PostgreSQL.

The ways are: a filter (an SQL condition that Quorate generates) and one query; a lookup and a query for its ids; and
pages of a query with bulk checks, until 20 documents have passed. All must find the same documents. The documents are
in the lowest of four levels of folders, 1,111 in all, and every user is banned from one that they could otherwise see.
For a filter that misses the goal, the report has PostgreSQL's plan.

One node and the database share this machine, and nothing leaves it. Queries go through the JSON gateway, fully consistent.

Usage: benches/run filter QUORATE [--documents 5000000] [--times 9] [--write FILE]. Standard library only.
"""

import argparse
import http.client
import json
import os
import platform
import statistics
import subprocess
import textwrap
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from connector import Client
from expiring import say
from harness import KEY, Cluster, Postgres, end_on_signals, scratch_folder
from tables import WIDTH, lines, time_text, write_into

SCHEMA = """definition user {}
definition folder {
    relation parent: folder
    relation viewer: user
    permission view = viewer + parent->view
}
definition document {
    relation parent: folder
    relation viewer: user
    relation banned: user
    permission view = (viewer + parent->view) - banned
}"""
LEAVES = 1000
PAGE = 20
CHECKS_PER_CALL = 1000
GOAL_S = 0.05
# A way that takes longer is given up, and one that takes a tenth of it is not repeated.
PATIENCE_S = 10
FULL = {"fullyConsistent": True}
NEWEST = "ORDER BY created DESC LIMIT"


class NoAnswer(Exception):
    """A way that did not come to an end; the text stands in the table."""


def relationships(documents: int) -> Iterator[str]:
    """A folder's name is that of its parent and one more digit. Document 0 is the oldest."""
    for digits in (1, 2, 3):
        for number in range(10**digits):
            name = f"f{number:0{digits}}"
            yield f"folder:{name}#parent@folder:{name[:-1]}"
    yield from ("folder:f#viewer@user:all", "folder:f00#viewer@user:many")
    yield from (f"document:d{number}#viewer@user:one" for number in (0, 1))
    yield from (f"document:d{number * (documents // 401)}#viewer@user:some" for number in range(401))
    yield from (f"document:d0#banned@user:{person}" for person in ("one", "some", "many"))
    yield f"document:d{documents - 1}#banned@user:all"
    yield from (f"document:d{number}#parent@folder:f{number % LEAVES:03}" for number in range(documents))


def load(node: Cluster, database: Client, folder: Path, documents: int) -> None:
    (folder / "schema.zed").write_text(SCHEMA)
    node.command(0, "schema", "write", str(folder / "schema.zed"))
    with (folder / "relationships.txt").open("w") as file:
        file.writelines(f"{line}\n" for line in relationships(documents))
    node.command(0, "relationship", "import", str(folder / "relationships.txt"))
    database.run(f"""SET maintenance_work_mem = '256MB';
        CREATE UNLOGGED TABLE documents AS SELECT 'd' || n AS id, 'f' || lpad((n % {LEAVES})::text, 3, '0') AS parent,
            timestamptz '2020-01-01Z' + n * interval '1 second' AS created FROM generate_series(0, {documents - 1}) AS n;
        ALTER TABLE documents ADD PRIMARY KEY (id);
        CREATE INDEX ON documents (parent);
        CREATE INDEX ON documents (created);
        VACUUM ANALYZE documents""")


class Ways:
    """Each returns the ids of the page."""

    def __init__(self, port: int, database: Client, person: str) -> None:
        self.database = database
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=6 * PATIENCE_S)
        self.check = {"permission": "view", "subject": {"object": {"objectType": "user", "objectId": person}}}
        self.filter_s: list[float] = []

    def post(self, path: str, body: dict[str, Any]) -> Iterator[Any]:
        began = time.perf_counter()
        headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}"}
        self.connection.request("POST", path, json.dumps({**body, "consistency": FULL}), headers)
        answer = self.connection.getresponse()
        while line := answer.readline():
            message = json.loads(line)
            is_refused = answer.status != 200 or "error" in message
            if is_refused or time.perf_counter() - began > PATIENCE_S:
                self.connection.close()
                raise NoAnswer("refused" if is_refused else f"over {PATIENCE_S} s")
            yield message.get("result", message)
        answer.close()

    def select(self, condition: str, parameters: list[str], prefix: str = "") -> str:
        """Prepares the statement anew each time, as most drivers do."""
        quoted = ", ".join("'" + parameter.replace("'", "''") + "'" for parameter in parameters)
        query = f"SELECT array_to_string(ARRAY(SELECT id FROM documents WHERE {condition} {NEWEST} {PAGE}), ' ')"
        return f"DEALLOCATE ALL; PREPARE page AS {query}; {prefix} EXECUTE page{f'({quoted})' if quoted else ''}"

    def sql(self) -> dict[str, Any]:
        body = {**self.check, "resourceObjectType": "document", "columns": ["parent"], "format": "FILTER_FORMAT_POSTGRESQL"}
        [answer] = self.post("/quorate/v1/permissions/filter", body)
        return {name: answer["sql"][name] for name in ("condition", "parameters")}

    def filter_then_query(self) -> list[str]:
        began = time.perf_counter()
        sql = self.sql()
        self.filter_s.append(time.perf_counter() - began)
        return str(self.database.run(self.select(**sql))).split()

    def lookup_then_query(self) -> list[str]:
        found = self.post("/v1/permissions/resources", {**self.check, "resourceObjectType": "document"})
        ids = ",".join(one["resourceObjectId"] for one in found)
        return str(self.database.run(self.select("id = ANY($1::text[])", [f"{{{ids}}}"]))).split()

    def query_then_check(self) -> list[str]:
        began, size, older = time.perf_counter(), 2 * PAGE, "true"
        passed: list[str] = []
        while len(passed) < PAGE:
            if time.perf_counter() - began > PATIENCE_S:
                raise NoAnswer(f"over {PATIENCE_S} s")
            query = f"SELECT array_to_string(ARRAY(SELECT id FROM documents WHERE {older} {NEWEST} {size}), ' ')"
            if not (ids := self.database.run(query).split()):
                break
            items = [{**self.check, "resource": {"objectType": "document", "objectId": one}} for one in ids]
            [answer] = self.post("/v1/permissions/checkbulk", {"items": items})
            decisions = (pair["item"]["permissionship"] for pair in answer["pairs"])
            passed += [one for one, said in zip(ids, decisions, strict=True) if said == "PERMISSIONSHIP_HAS_PERMISSION"]
            size, older = CHECKS_PER_CALL, f"created < (SELECT created FROM documents WHERE id = '{ids[-1]}')"
        return passed[:PAGE]


def median(way: Callable[[], list[str]], times: int, expected: list[str]) -> float:
    taken: list[float] = []
    while len(taken) < times and max(taken, default=0) < PATIENCE_S / 10:
        began = time.perf_counter()
        found = way()
        taken.append(time.perf_counter() - began)
        if found != expected:
            raise SystemExit(f"{way.__name__} finds {found}, and the filter {expected}")
    return statistics.median(taken)


def row(ways: Ways, database: Postgres, times: int) -> list[str]:
    expected = ways.filter_then_query()
    if not expected:
        raise SystemExit("the filter finds nothing")
    whole = median(ways.filter_then_query, times, expected)
    cells = [time_text(statistics.median(ways.filter_s[1:]) * 1e6), time_text(whole * 1e6) + f" (over the goal of {GOAL_S * 1e3:.0f} ms)" * (whole > GOAL_S)]
    if whole > GOAL_S:
        explain = ways.select(**ways.sql(), prefix="EXPLAIN (ANALYZE, BUFFERS)")
        psql = database.psql()
        plan = subprocess.run(psql, input=explain, capture_output=True, text=True, check=True, cwd="/").stdout
        say("the plan of a row that misses the goal:\n" + "\n".join(line[:WIDTH] for line in plan.splitlines()))
    for way in (ways.lookup_then_query, ways.query_then_check):
        try:
            cells.append(time_text(median(way, times, expected) * 1e6))
        except NoAnswer as reason:
            cells.append(str(reason))
    return cells


def measure(node: Cluster, database: Postgres, folder: Path, documents: int, times: int) -> str:
    node.form()
    client = Client(database)
    try:
        say(f"loading {documents} documents")
        load(node, client, folder, documents)
        people = {"one": 1, "some": 400, "many": documents // 100 - 1, "all": documents - 1}
        rows = [[f"{seen:,}", *row(Ways(node.gateways[0], client, person), database, times)] for person, seen in people.items()]
        version = client.run("SHOW server_version").split()[0]
    finally:
        client.end()
    setting = (
        f"{documents:,} documents in PostgreSQL {version} and on one node, which share {os.cpu_count()} CPUs "
        f"({platform.machine()}). One client, medians of up to {times} runs."
    )
    heads = ["filter alone", "filter, then query", "lookup, then query", "query, then check"]
    return f"{textwrap.fill(setting, WIDTH)}\n\n{lines(heads, rows).replace('| |', '| documents that the user may see |', 1)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--documents", type=int, default=5_000_000, help="a multiple of 1,000")
    parser.add_argument("--times", type=int, default=9)
    parser.add_argument("--write", metavar="FILE.md", type=Path)
    arguments = parser.parse_args()
    if arguments.documents < LEAVES or arguments.documents % LEAVES:
        parser.error("--documents must be a multiple of 1,000")
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    with scratch_folder(binary) as folder, Cluster(folder, binary, 1) as node, Postgres() as database:
        text = measure(node, database, folder, arguments.documents, arguments.times)
    print(text)
    if arguments.write:
        write_into(arguments.write, text, "filter")


if __name__ == "__main__":
    main()
