"""Starts the databases of the filter tests, and runs a filter (a condition that selects the rows that a user may see)
through each driver and ORM. The manual quotes these recipes.
"""

import asyncio
import getpass
import json
import operator
import os
import socket
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from typing import Any

import asyncpg
import django
import psycopg
import pymysql
import sqlalchemy
from cerbos.sdk.model import PlanResourcesFilter, PlanResourcesResponse
from cerbos_sqlalchemy import get_query
from django.conf import settings
from django.db import models
from django.db.models.expressions import RawSQL
from harness import Postgres, wait_for
from random_tables import DIALECTS, Table

Json = dict[str, Any]
# A driver's name, its dialect, what it adds to a request, and how it gets the numbers of the rows from a response.
Driver = tuple[str, str, Json, Callable[[Json], Any]]
# An application's own condition, which is true for every row. Beside a filter, without parentheses, it would select them all.
SEARCH = "n < 0 OR n >= 0"


class TooManyParameters(Exception):
    """A library has refused a query for its length."""


def sqlalchemy_by_sql(table: sqlalchemy.Table | sqlalchemy.Subquery, sql: Json) -> Any:
    parameters = [sqlalchemy.bindparam(*pair, unique=True) for pair in zip(sql["parameterNames"], sql["parameters"])]
    condition = sqlalchemy.text(sql["condition"]).bindparams(*parameters)
    return sqlalchemy.select(table).where(condition).subquery(table.name)


def sqlalchemy_by_plan(table: sqlalchemy.Table, answer: Json) -> Any:
    columns = {"request.resource.id": table.c.id} | {f"request.resource.attr.{it.name}": it for it in table.c}

    def typed(column: Any, value: Any) -> Any:
        if isinstance(value, datetime) and not column.type.timezone:
            return value.replace(tzinfo=None)
        return int(value) if value is not None and isinstance(column.type, sqlalchemy.Integer) else value

    operators = {op: lambda c, v, op=op: getattr(operator, op)(c, typed(c, v)) for op in ("eq", "lt", "le", "gt", "ge")}
    operators["in"] = lambda c, values: c.in_([typed(c, v) for v in values])
    plan = PlanResourcesResponse("", "view", "document", "", PlanResourcesFilter.from_dict(answer["filter"]))
    query = get_query(plan, table, columns, operator_override_fns=operators, null_attribute_representation="explicit")
    return query.subquery(table.name)


def django_by_sql(Document: Any, sql: Json) -> Any:
    return Document.objects.filter(RawSQL(sql["condition"], sql["parameters"], output_field=models.BooleanField()))


class Databases:
    """Servers of its own, which `stack` ends. With `mysql_port`, it uses that server instead of a MariaDB."""

    def __init__(self, stack: ExitStack, folder: Path, node_folder: str, mysql_port: int | None) -> None:
        # A timestamp without a zone must not be read in the connection's zone.
        server = stack.enter_context(Postgres("timezone=Asia/Tokyo", "fsync=off", "shared_buffers=32MB"))
        self.postgres = psycopg.connect(server.url, autocommit=True)
        self.postgres.execute("CREATE EXTENSION citext")
        self.postgres.execute("CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false)")
        where: Json = {"host": "127.0.0.1", "port": mysql_port} if mysql_port else start_mariadb(stack, folder)
        self.mysql = pymysql.connect(user="root", autocommit=True, **where).cursor()
        # MySQL's default mode refuses the date 0000-00-00, which older tables have.
        self.mysql.execute("SET sql_mode = 'STRICT_TRANS_TABLES'")
        self.mysql.execute(f"CREATE DATABASE filters{os.getpid()}")
        stack.callback(self.mysql.execute, f"DROP DATABASE filters{os.getpid()}")
        self.mysql.execute(f"USE filters{os.getpid()}")
        sqlite3.register_adapter(datetime, datetime.isoformat)
        self.sqlite = sqlite3.connect(folder / "sqlite", isolation_level=None)
        self.sqlite.executescript("PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY")
        self.loop = stack.enter_context(asyncio.Runner())
        self.asyncpg = self.loop.run(asyncpg.connect(server.url))
        stack.callback(self.asyncpg.terminate)
        mysql = {"user": "root", "database": f"filters{os.getpid()}", **where}
        self.engines = {
            dialect: sqlalchemy.create_engine(url, connect_args=arguments, isolation_level="AUTOCOMMIT").connect()
            for dialect, url, arguments in [
                ("POSTGRESQL", server.url.replace("postgresql:", "postgresql+psycopg:"), {}),
                ("MYSQL", "mysql+pymysql://", mysql),
                ("SQLITE", f"sqlite:///{folder / 'sqlite'}", {}),
            ]
        }
        self.sqlalchemy = self.engines["POSTGRESQL"]
        login = {"NAME": "postgres", "USER": self.postgres.info.user, "HOST": "127.0.0.1", "PORT": server.port}
        postgres = {"ENGINE": "django.db.backends.postgresql", **login}
        pymysql.install_as_MySQLdb()
        settings.configure(
            DATABASES={
                "default": postgres,
                "POSTGRESQL": postgres,
                "MYSQL": {"ENGINE": "django.db.backends.mysql", "OPTIONS": mysql},
                "SQLITE": {"ENGINE": "django.db.backends.sqlite3", "NAME": folder / "sqlite"},
            }
        )
        django.setup()
        # Prisma's adapter expects UTC.
        environment = {**os.environ, "DATABASE_URL": f"{server.url}&options=-c%20timezone%3DUTC"}
        environment["SQLITE_FILE"] = str(folder / "sqlite")
        pipes: Json = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.node = stack.enter_context(subprocess.Popen(["node", "drivers.mjs"], cwd=node_folder, env=environment, **pipes))

    def create(self, table: Table) -> list[str]:
        """Creates the table in the databases that have its types, and returns these."""
        dialects = []
        for at, cursor in enumerate([self.postgres.cursor(), self.mysql, self.sqlite.cursor()]):
            if all(column.types[at] for column in table.columns.values()):
                columns = "".join(f", {name} {column.types[at]}" for name, column in table.columns.items())
                cursor.execute(f"CREATE TABLE {table.name} (n int PRIMARY KEY{columns})")
                marks = ", ".join(["?" if DIALECTS[at] == "SQLITE" else "%s"] * len(table.rows[0]))
                cursor.executemany(f"INSERT INTO {table.name} VALUES ({marks})", table.rows)
                for name in ("id", "parent", "owner"):
                    cursor.execute(f"CREATE INDEX {table.name}_{name} ON {table.name} ({name})")
                dialects.append(DIALECTS[at])
        return dialects

    def in_mysql(self, query: str, parameters: Any) -> list[Any]:
        self.mysql.execute(query, parameters)
        return list(self.mysql.fetchall())

    def prepared_in_mysql(self, query: str, parameters: list[str]) -> list[Any]:
        self.mysql.execute("PREPARE query FROM %s", [query])
        if not parameters:
            return self.in_mysql("EXECUTE query", None)
        names = [f"@p{at}" for at in range(len(parameters))]
        self.mysql.execute("SET " + ", ".join(f"{name} = %s" for name in names), parameters)
        return self.in_mysql(f"EXECUTE query USING {', '.join(names)}", None)

    def as_varchar(self, query: str, parameters: list[str]) -> list[Any]:
        """Declares the parameters as JDBC's setString does."""
        connection, varchar = self.postgres.pgconn, 1043
        result = connection.exec_params(query.encode(), [it.encode() for it in parameters], [varchar] * len(parameters))
        assert not result.error_message, result.error_message
        return [[int(result.get_value(at, 0) or b"")] for at in range(result.ntuples)]

    def in_node(self, query: Json) -> list[Any]:
        assert self.node.stdin and self.node.stdout
        print(json.dumps(query), file=self.node.stdin, flush=True)
        answer = json.loads(self.node.stdout.readline())
        if isinstance(answer, dict):
            raise TooManyParameters(answer["refused"])
        return [[number] for number in answer]

    def drivers(self, table: Table) -> Iterator[Driver]:
        """Those for SQL, and those for plans if the table suits them."""
        meta = type("Meta", (), {"app_label": "filters", "db_table": table.name})
        model = type(
            table.name, (models.Model,), {"__module__": __name__, "n": models.IntegerField(primary_key=True), "Meta": meta}
        )
        is_in_postgres = all(column.types[0] for column in table.columns.values())
        reflected = sqlalchemy.Table(table.name, sqlalchemy.MetaData(), autoload_with=self.sqlalchemy if is_in_postgres else None)

        def query(answer: Json, first: str = "") -> str:
            return f"SELECT n FROM {table.name} WHERE {first}{answer['sql']['condition']}"

        def listed(answer: Json) -> Any:
            return answer["sql"]["parameters"]

        def named(answer: Json) -> Json:
            return dict(zip(answer["sql"]["parameterNames"], listed(answer), strict=True))

        def beside_another_filter(answer: Json) -> Any:
            """The other filter has the same parameter names with other values, and selects every row."""
            names = answer["sql"]["parameterNames"]
            condition = " AND ".join(["1 = 1", *(f":{name} = 'other'" for name in names)])
            other = {"condition": condition, "parameterNames": names, "parameters": ["other"] * len(names)}
            return search_in_sqlalchemy(sqlalchemy_by_sql(sqlalchemy_by_sql(reflected, other), answer["sql"]))

        def search_in_sqlalchemy(permitted: Any) -> Any:
            return self.sqlalchemy.execute(sqlalchemy.select(permitted).where(sqlalchemy.text(SEARCH)))

        def search_in_django(answer: Json) -> Any:
            permitted = django_by_sql(model, answer["sql"])
            search = RawSQL(SEARCH, [], output_field=models.BooleanField())
            return permitted.filter(search).filter(models.Q(n__lt=0) | models.Q(n__gte=0)).extra(where=[SEARCH]).values_list("n")

        for name, options, run in [
            ("psycopg", {"placeholder": "%(p1)s"}, lambda it: self.postgres.execute(query(it), named(it))),
            ("JDBC's types", {}, lambda it: self.as_varchar(query(it), listed(it))),
            (
                "asyncpg",
                {"placeholderOffset": 1},
                lambda it: self.loop.run(self.asyncpg.fetch(query(it, "n >= $1 AND "), 0, *listed(it))),
            ),
            ("node-pg", {}, lambda it: self.in_node({"table": table.name, "sql": it["sql"]})),
            ("SQLAlchemy", {"placeholder": ":p1"}, beside_another_filter),
            ("Django", {"placeholder": "%s"}, search_in_django),
        ]:
            yield name, "POSTGRESQL", options, run
        yield "PyMySQL", "MYSQL", {"placeholder": "%s"}, lambda it: self.in_mysql(query(it), listed(it))
        yield "a prepared statement", "MYSQL", {}, lambda it: self.prepared_in_mysql(query(it), listed(it))
        yield "sqlite3", "SQLITE", {"placeholder": "@p1"}, lambda it: self.sqlite.execute(query(it), named(it))
        if all(column.suits_plans for column in table.columns.values()):
            yield "SQLAlchemy", "PLAN", {}, lambda it: search_in_sqlalchemy(sqlalchemy_by_plan(reflected, it))
        if table.name in ("optional", "required", "lengthy"):
            yield "Prisma", "PLAN", {}, lambda it: self.in_node({"table": table.name, "filter": it["filter"]})


def start_mariadb(stack: ExitStack, folder: Path) -> Json:
    data, path = folder / "mariadb", str(folder / "mariadb.sock")
    data.mkdir()
    command = ["mariadbd", "--no-defaults", f"--user={getpass.getuser()}", f"--datadir={data}", f"--socket={path}"]
    command += ["--skip-networking", "--skip-grant-tables", "--innodb-flush-log-at-trx-commit=0", "--debug-no-sync"]
    log = stack.enter_context((folder / "mariadb.log").open("w"))
    server = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    stack.callback(server.kill)

    def accepts() -> bool:
        assert server.poll() is None, (folder / "mariadb.log").read_text()
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(path) == 0

    wait_for("MariaDB", accepts)
    return {"unix_socket": path}
