"""Tests filters (database conditions that Quorate generates from permissions) in real databases, with random column
types. Each filter must select the rows that checks allow, and use indexes.
"""

import argparse
import itertools
import json
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import Any

from adapters import Adapter, Query, adapters
from checks import Node, WrongRows, query_of, require_rows
from drivers import Databases, Driver, Json, TooManyParameters
from harness import end_on_signals
from random_tables import PERMISSIONS, Table, long_table, tables


def compare(
    node: Node, table: Table, drivers: list[Driver], chance: random.Random, packages: Sequence[Adapter] = ()
) -> Counter[str]:
    """Runs the filters of all permissions and users, each through one driver of each dialect, through each ORM for plans, and
    through the next adapter of the packages.
    """
    turns = itertools.cycle(random.Random(table.name).sample(packages, len(packages)))
    columns = table.columns.values()
    others = {name: column.description for name, column in table.columns.items() if name != "id"}
    ways: list[tuple[Json, bool]] = [({"idType": table.columns["id"].description, "columnTypes": others}, True)]
    if all(it.undescribed_is_exact is not None for it in columns):
        is_exact = all(it.undescribed_is_exact for it in columns)
        # With native ids, a ban also excludes what the column's collation calls equal.
        ways += [({}, is_exact), ({"nativeIds": True}, is_exact and all(it.suits_plans for it in columns))]
    ran: Counter[str] = Counter()
    for query in (query_of(table.name, permission, user) for permission in PERMISSIONS for user in table.users):
        allowed = node.allowed(table, query)
        ran.update(allowed=len(allowed), denied=len(table.rows) - len(allowed))
        one_each = {it[1]: it for it in chance.sample(drivers, len(drivers)) if it[1] != "PLAN"}
        for name, dialect, options, run in [*one_each.values(), *(it for it in drivers if it[1] == "PLAN")]:
            for way, is_exact in ways[:1] if dialect == "PLAN" else ways:
                body = {**query, **options, **way, "columns": list(others), "idColumn": "id", "escapedIds": True}
                answer = node.filter(table.name, dialect, body)
                try:
                    require_rows(table, run(answer), allowed, is_exact)
                except Exception as error:
                    error.add_note(f"{name}, {dialect}, {[it.types for it in columns]}\n{body}\n{answer}")
                    raise
                ran[f"{name} ({dialect.lower()})"] += 1
        for name, select in itertools.islice(turns, 1):
            try:
                require_rows(table, select(Query.of(node.cluster.clients[0], query)), allowed, is_exact=True)
            except Exception as error:
                error.add_note(f"{name}, {table.name}, {[it.types for it in columns]}\n{query}")
                raise
            ran[name] += 1
    return ran


def long_lists_are_right_or_refused(node: Node, databases: Databases, table: Table, is_thorough: bool) -> None:
    """A long list of bans goes through each driver. A thorough run adds a list of grants, and the adapters of the packages."""
    dialects = databases.create(table)
    drivers, packages = list(databases.drivers(table)), list(adapters(databases, table, dialects)) if is_thorough else []
    others = {name: column.description for name, column in table.columns.items() if name != "id"}
    described = {"idColumn": "id", "idType": table.columns["id"].description, "columns": list(others), "columnTypes": others}
    ask = cache(lambda dialect, body: node.filter(table.name, dialect, json.loads(body)))
    for permission in ["elsewhere", "shared"] if is_thorough else ["elsewhere"]:
        query = query_of(table.name, permission, table.users[0])
        allowed = node.allowed(table, query)
        assert 0 < len(allowed) < len(table.rows)
        name = ""
        try:
            for name, dialect, options, run in drivers:
                with suppress(*[TooManyParameters] if name == "Prisma" else []):
                    answer = ask(dialect, json.dumps({**query, **options, **described, "escapedIds": True}))
                    require_rows(table, run(answer), allowed, is_exact=True)
            for name, select in packages:
                require_rows(table, select(Query.of(node.cluster.clients[0], query)), allowed, is_exact=True)
        except Exception as error:
            error.add_note(f"{name}, with the long list of {permission}")
            raise


def indexes_are_used(node: Node, databases: Databases) -> None:
    """A union of three columns reads few of 5,000 rows."""
    grants = ["folder:1#viewer", "folder:2#viewer", "document:300#viewer", "document:11#banned"]
    node.cluster.command(0, "relationship", "touch", *(f"indexed/{it}@indexed/user:7" for it in grants))
    query = {**query_of("indexed", "shared", "7"), "columns": ["parent", "owner"], "placeholder": "%s"}

    def described(**column: Any) -> Json:
        return {"idType": column, "columnTypes": {"parent": column, "owner": column}}

    native = {"nativeIds": True}
    for postgres, mysql, indexed, ways in [
        ("bigint", "bigint", "{}", [described(type="TYPE_INTEGER"), native]),
        ('text COLLATE "C"', "varchar(20)", "{}", [described(type="TYPE_TEXT"), native]),
        ("text", None, "lower({})", [described(lower=True)]),
    ]:
        for dialect, cursor, of in [("POSTGRESQL", databases.postgres.cursor(), postgres), ("MYSQL", databases.mysql, mysql)]:
            if not of:
                continue
            cursor.execute("DROP TABLE IF EXISTS big")
            cursor.execute(f"CREATE TABLE big (id {of}, parent {of}, owner {of}, title text)")
            cursor.execute("INSERT INTO big VALUES " + ", ".join(f"({n}, {n // 10}, {n % 1000}, '')" for n in range(5000)))
            for name in ("id", "parent", "owner"):
                cursor.execute(f"CREATE INDEX big_{name} ON big ({indexed.format(name)})")
            cursor.execute("ANALYZE TABLE big" if dialect == "MYSQL" else "ANALYZE big")
            for way in ways:
                sql = node.filter("indexed", dialect, {**query, **way})["sql"]
                explain = "EXPLAIN FORMAT=TRADITIONAL" if dialect == "MYSQL" else "EXPLAIN"
                cursor.execute(f"{explain} SELECT * FROM big WHERE {sql['condition']}", sql["parameters"])
                plan = str(cursor.fetchall())
                assert ("index_merge" in plan or "BitmapOr" in plan) and "SUBQUERY" not in plan, (of, sql, plan)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("node_folder", help="where the packages for Node are")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tables", type=int, default=26, help="how many random tables")
    parser.add_argument("--mysql-port", type=int, help="use the MySQL at this port of 127.0.0.1, as root without a password")
    parser.add_argument("--thorough", action="store_true", help="run long lists through the packages' adapters too")
    options = parser.parse_args()
    end_on_signals()
    print(f"filters: seed {options.seed}", flush=True)
    all_tables, chance = tables(options.seed, options.tables), random.Random(options.seed)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        databases = Databases(stack, folder, options.node_folder, options.mysql_port)
        long, indexed = long_table(options.seed), Table("indexed", {}, relationships=["indexed/user:7#admin@bool:true"])
        node = Node(stack, options.binary, [*all_tables, long, indexed])
        ran: Counter[str] = Counter()
        drivers = {}
        for table in all_tables:
            dialects = databases.create(table)
            drivers[table.name] = [it for it in databases.drivers(table) if it[1] in (*dialects, "PLAN")]
            ran += compare(node, table, drivers[table.name], chance, list(adapters(databases, table, dialects)))
        allowed, denied = ran.pop("allowed"), ran.pop("denied")
        assert min(allowed, denied) > (allowed + denied) / 5, (allowed, denied)
        print(f"filters: {ran.total()} agree with checks: {dict(ran)}", flush=True)
        long_lists_are_right_or_refused(node, databases, long, options.thorough)
        print("filters: long lists are right, or refused", flush=True)
        indexes_are_used(node, databases)
        numbered = [
            it for it in all_tables if any(column.description.get("type") == "TYPE_INTEGER" for column in it.columns.values())
        ]
        odd = [it for it in all_tables if it.name.startswith("odd")]
        for name, suspects in [("filter-reads-any-number", numbered), ("filter-reads-any-cell", odd)]:
            mutant = Node(stack, options.binary, suspects, name)
            with suppress(WrongRows):
                for table in suspects:
                    compare(mutant, table, drivers[table.name], chance)
                sys.exit(f"{name} is not caught; only a debug build of the tests has mutants")
        print("filters: indexes are used, and both mutants are caught")


if __name__ == "__main__":
    main()
