"""Filters in real databases: as SQL, and as plans through Cerbos' adapters for SQLAlchemy and Prisma. Each must select the rows
that checks allow. Texts that differ only in case or in a trailing blank stand in columns that do not tell them apart.

Usage: session.py QUORATE NODE-FOLDER. It starts a node and a PostgreSQL. With MYSQL_PORT, it also uses the database `filters` of
a MySQL or MariaDB at that port of 127.0.0.1, as root without a password.
"""

import json
import os
import random
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pymysql
import sqlalchemy
from cerbos.sdk.model import PlanResourcesFilter, PlanResourcesResponse
from cerbos_sqlalchemy import get_query

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "benches"))
from expiring import Voters
from failover import end_on_signals, wait_for
from spicedb import Postgres, postgres_programs

SCHEMA = r"""use attributes
caveat cleared(have int, need int) { have >= need }
caveat among(one string, all list<string>) { one in all }
caveat light(weight double) { weight < 1.5 || weight == 7.25 }
caveat over(now timestamp, ends timestamp) { now >= ends }
definition user { attribute clearance: int; attribute admin: bool }
definition folder { relation viewer: user }
definition document {
    relation parent: folder
    relation owner: user
    relation banned: user
    attribute level: int
    attribute label: string
    attribute weight: double
    attribute public: bool
    attribute ends: timestamp
    permission view = (owner + public + (parent->viewer & cleared(subject.clearance, level))) - banned
    permission manage = owner + subject.admin
    permission elsewhere = subject.admin - (parent->viewer + public + owner)
    permission labelled = among(label, ["a", "it's \"b\\"])
    permission unlabelled = subject.admin - among(label, ["a", "ü"])
    permission small = light(weight) - has(level)
    permission current = subject.admin - over(context.now, ends)
}"""
PERMISSIONS = ["view", "manage", "elsewhere", "labelled", "unlabelled", "small", "current"]
CONTEXT = {"now": "2030-01-01T00:00:00.5Z"}
# The type of each column's subjects, and its values.
COLUMNS = {
    "parent": ("folder", ["top", "TOP", "sub", "other"]),
    "owner": ("user", ["ann", "Ann", "root"]),
    "level": ("int", [1, 2, 3]),
    "label": ("string", ["a", "A", "a ", "it's \"b\\", "ü", "u"]),
    "weight": ("double", [0.1, 1.5, 7.25]),
    "public": ("bool", [True, False]),
    "ends": ("timestamp", [datetime(2030, 1, 1, 0, 0, 0, micros, UTC) for micros in (0, 500_000, 501_000)]),
}
OTHERS = ["folder:top#viewer@user:ann", "folder:sub#viewer@user:ann", "folder:top#viewer@user:root", "user:ann#clearance@int:2"]
OTHERS += ["user:root#admin@bool:true", *(f"document:d{number}#banned@user:ann" for number in range(10))]
CHOICE = random.Random(1).choice
ROWS = [(f"d{number}", *(CHOICE([*values, None]) for _, values in COLUMNS.values())) for number in range(120)]
ROWS.append(("D1", None, None, None, None, None, True, None))
INSERT = f"INSERT INTO documents VALUES (%s{', %s' * len(COLUMNS)})"


def load(node: Voters, folder: Path) -> None:
    def plain(of: str, value: object) -> str:
        return str(value) if of in ("folder", "user") else json.dumps(value, default=datetime.isoformat, ensure_ascii=False)

    (folder / "schema.zed").write_text(SCHEMA)
    node.command(0, "schema", "write", str(folder / "schema.zed"))
    cells = ((row[0], name, of, value) for row in ROWS for (name, (of, _)), value in zip(COLUMNS.items(), row[1:], strict=True))
    stored = [f"document:{row}#{name}@{of}:{plain(of, value)}" for row, name, of, value in cells if value is not None]
    node.command(0, "relationship", "touch", *OTHERS, *stored)


def ask(node: Voters, path: str, body: dict) -> dict:
    status, answer = node.ask(0, path, {**body, "consistency": {"fullyConsistent": True}}, 30)
    assert status == 200, answer
    return answer


def allowed(node: Voters, question: dict) -> set[str]:
    items = [{**question, "resource": {"objectType": "document", "objectId": row[0]}} for row in ROWS]
    pairs = zip(ROWS, ask(node, "/v1/permissions/checkbulk", {"items": items})["pairs"], strict=True)
    return {row[0] for row, pair in pairs if pair["item"]["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION"}


def compare(node: Voters, uri: str, node_folder: str) -> str:
    subjects = [{"object": {"objectType": "user", "objectId": person}} for person in ("ann", "root", "zoe")]
    questions = [{"permission": name, "subject": subject, "context": CONTEXT} for name in PERMISSIONS for subject in subjects]
    expected = [allowed(node, question) for question in questions]
    assert len({frozenset(ids) for ids in expected}) > len(PERMISSIONS)

    def filters(**options: object) -> list[dict]:
        body = {"resourceObjectType": "document", "columns": list(COLUMNS), **options}
        return [ask(node, "/quorate/v1/permissions/filter", {**question, **body}) for question in questions]

    def by_sql(cursor, **options: object) -> list[list[str]]:
        pages = []
        for answer in filters(**options):
            cursor.execute(f"SELECT id FROM documents WHERE {answer['sql']['condition']}", answer["sql"]["parameters"])
            pages.append([row[0] for row in cursor.fetchall()])
        return pages

    found = {}
    postgres = psycopg.connect(uri, autocommit=True)
    postgres.execute("""CREATE TABLE documents (id text PRIMARY KEY, parent text, owner text, level int, label text,
        weight float8, public boolean, ends timestamptz)""")
    postgres.cursor().executemany(INSERT, ROWS)
    plans = [answer["filter"] for answer in filters()]
    engine = sqlalchemy.create_engine(uri.replace("postgres://", "postgresql+psycopg://"))
    table = sqlalchemy.Table("documents", sqlalchemy.MetaData(), autoload_with=engine)
    columns = {"request.resource.id": table.c.id} | {f"request.resource.attr.{name}": table.c[name] for name in COLUMNS}

    def query(answer: dict) -> sqlalchemy.Select:
        plan = PlanResourcesResponse("", "view", "document", "", PlanResourcesFilter.from_dict(answer["filter"]))
        return get_query(plan, table, columns)

    with engine.connect() as connection:
        found["SQLAlchemy"] = [[row.id for row in connection.execute(query({"filter": plan}))] for plan in plans]
    environment = {**os.environ, "DATABASE_URL": uri}
    script = ["node", "prisma.mjs"]
    found["Prisma"] = json.loads(subprocess.check_output(script, input=json.dumps(plans).encode(), cwd=node_folder, env=environment))
    found["native ids"] = by_sql(postgres.cursor(), format="FILTER_FORMAT_POSTGRESQL", placeholder="%s", nativeIds=True)
    postgres.execute("CREATE EXTENSION citext; ALTER TABLE documents ALTER parent TYPE citext, ALTER label TYPE citext")
    found["PostgreSQL"] = by_sql(psycopg.RawCursor(postgres), format="FILTER_FORMAT_POSTGRESQL")
    if port := os.environ.get("MYSQL_PORT"):
        cursor = pymysql.connect(host="127.0.0.1", port=int(port), user="root", database="filters").cursor()
        cursor.execute("""CREATE TEMPORARY TABLE documents (id varchar(20), parent varchar(20), owner varchar(20), level int,
            label varchar(20) CHARACTER SET latin1, weight double, public boolean, ends datetime(6), KEY (id), KEY (parent))""")
        cursor.executemany(INSERT, ROWS)
        found["MySQL"] = by_sql(cursor, format="FILTER_FORMAT_MYSQL", placeholder="%s")
        found["MySQL, native ids"] = by_sql(cursor, format="FILTER_FORMAT_MYSQL", placeholder="%s", nativeIds=True)
    for way, pages in found.items():
        for question, ids, page in zip(questions, expected, pages, strict=True):
            assert set(page) == ids, f"{way}: {question}: too much: {set(page) - ids}; missing: {ids - set(page)}"
    return f"filters: {len(questions)} questions, each by {'; '.join(found)}"


def main() -> None:
    end_on_signals()
    with tempfile.TemporaryDirectory() as folder:
        node, database = Voters(Path(folder), sys.argv[1], 1, 60_000), Postgres(postgres_programs())
        try:
            node.form()
            load(node, Path(folder))
            database.start()
            ready = [f"{database.programs}/pg_isready", "-qd", database.uri()]
            wait_for("a database", lambda: subprocess.run(ready, check=False).returncode == 0)
            print(compare(node, database.uri(), sys.argv[2]))
        finally:
            node.end()
            database.end()


if __name__ == "__main__":
    main()
