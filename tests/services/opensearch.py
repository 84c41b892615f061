"""Runs the filters of random tables in OpenSearch: each must select the documents that checks allow. Also tries the mapping
that the manual gives.

Usage: opensearch.py PATH-TO-QUORATE PREFIX-OF-OPENSEARCH
"""

import json
import os
import pwd
import re
import shutil
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack, suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from checks import Json, Node, WrongRows, query_of, require_rows
from harness import Processes, call, end_on_signals, free_ports, wait_for
from random_tables import PERMISSIONS, TEXTS, Column, Table, tables

SEED, TABLES = 1, 24
MANUAL = Path(__file__).parents[2] / "docs/develop/filters.md"
ATTRIBUTE_TYPES = {"level": "long", "label": "keyword", "weight": "double", "public": "boolean", "ends": "date_nanos"}


class Refused(Exception):
    """The search has failed, and selects nothing."""


class OpenSearch:
    """A server of one node, which `stack` ends."""

    def __init__(self, stack: ExitStack, prefix: str) -> None:
        # Where another user can reach it: the server refuses to run as root.
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-opensearch-", dir="/var/tmp")))
        server, home = stack.enter_context(Processes(folder, "opensearch")), Path(prefix, "libexec/opensearch")
        (home / "plugins").mkdir(exist_ok=True)
        self.port, transport_port = free_ports(2)
        settings = {
            "discovery.type": "single-node",
            "network.host": "127.0.0.1",
            "http.port": self.port,
            "transport.port": transport_port,
            "path.data": f"{folder}/data",
            "path.logs": f"{folder}/logs",
            "cluster.routing.allocation.disk.threshold_enabled": False,
        }
        config = shutil.copytree(home / "config", folder / "config")
        (config / "opensearch.yml").write_text(json.dumps(settings))
        # The default log of the garbage collector is in the installation.
        (config / "jvm.options").write_text(re.sub(r".*-Xlog.*", "", (config / "jvm.options").read_text()))
        options: Json = {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            for path in [folder, *folder.rglob("*")]:
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
            options = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        environment = server.environment | {
            "OPENSEARCH_JAVA_HOME": f"{prefix}/lib/jvm",
            "OPENSEARCH_JAVA_OPTS": "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1",
            "OPENSEARCH_PATH_CONF": str(config),
            "OPENSEARCH_TMPDIR": str(folder),
        }
        server.spawn("server", [f"{home}/bin/opensearch"], env=environment, cwd=folder, **options)
        server.await_output("server", "] started", 300)
        wait_for("OpenSearch is healthy", lambda: call(self.port, "GET", "/_cluster/health?wait_for_status=yellow")[0] == 200)

    def ask(self, method: str, path: str, body: Json | None = None) -> Any:
        status, answer = call(self.port, method, path, body, timeout=120)
        if status == 400:
            raise Refused(answer["error"]["root_cause"][0]["reason"])
        assert status in (200, 201), (path, status, answer)
        return answer

    def create(self, index: str, definition: Json, documents: list[Json]) -> None:
        """Each document has its position in the list as its `_id`."""
        settings = {"index.translog.durability": "async", "index.number_of_replicas": 0}
        self.ask("PUT", f"/{index}", definition | {"settings": settings})
        for number, document in enumerate(documents):
            self.ask("PUT", f"/{index}/_doc/{number}", document)
        self.ask("POST", f"/{index}/_refresh")

    def search(self, index: str, answer: Json) -> list[int]:
        """The documents that the filter in Quorate's `answer` selects."""
        query = {"bool": {"filter": [json.loads(answer["elasticsearchQuery"])]}}
        hits = self.ask("POST", f"/{index}/_search", {"query": query, "size": 1000, "_source": False})["hits"]["hits"]
        return sorted(int(hit["_id"]) for hit in hits)


def manual_index() -> Json:
    """The body with which the manual creates an index."""
    [block] = [it for it in re.findall(r"```json\n(.*?)```", MANUAL.read_text(), re.DOTALL) if '"mappings"' in it]
    return dict(json.loads(block))


def field_type(name: str, column: Column) -> str | None:
    """None for a column that only SQL can compare as the cluster does."""
    if name in ATTRIBUTE_TYPES:
        return ATTRIBUTE_TYPES[name]
    if column.description.get("type") == "TYPE_INTEGER":
        return "long" if max(column.values) < 2**63 else None
    # A keyword has no collation, so it can stand for every column of these texts.
    return "keyword" if column.suits_plans or column.values == TEXTS else None


def suitable_tables() -> list[Table]:
    """The first of the tables for SQL whose columns an index can hold."""
    regular = (it for it in tables(SEED, 10 * TABLES) if not it.name.startswith("odd"))
    found = [it for it in regular if all(field_type(name, column) for name, column in it.columns.items())]
    assert len(found) >= TABLES, len(found)
    return found[:TABLES]


def index_table(engine: OpenSearch, table: Table) -> None:
    definition = manual_index()
    definition["mappings"]["properties"] = {name: {"type": field_type(name, it)} for name, it in table.columns.items()}
    rows = json.loads(json.dumps(table.rows, default=datetime.isoformat))
    engine.create(table.name, definition, [dict(zip(table.columns, cells, strict=True)) for _, *cells in rows])


def has_number_beyond_a_long(query: str) -> bool:
    return any(not -(2**63) <= int(number) < 2**63 for number in re.findall(r'(?<=[\[,"])-?\d{19,}(?=[\],"])', query))


def compare(engine: OpenSearch, node: Node, table: Table) -> Counter[str]:
    """Runs the filters of all permissions and users."""
    others = {name: column.description for name, column in table.columns.items() if name != "id"}
    columns = {"idColumn": "id", "idType": table.columns["id"].description, "columns": list(others), "columnTypes": others}
    counts: Counter[str] = Counter()
    for query in (query_of(table.name, permission, user) for permission in PERMISSIONS for user in table.users):
        allowed = node.allowed(table, query)
        answer = node.filter(table.name, "ELASTICSEARCH", {**query, **columns, "escapedIds": True})
        try:
            require_rows(table, [[number] for number in engine.search(table.name, answer)], allowed, is_exact=True)
            counts.update(agree=1, allowed=len(allowed), denied=len(table.rows) - len(allowed))
        except (Refused, WrongRows) as error:
            if isinstance(error, WrongRows) or not has_number_beyond_a_long(answer["elasticsearchQuery"]):
                error.add_note(f"{table.name}\n{query}\n{columns}\n{answer}")
                raise
            counts.update(refused=1)
    return counts


def a_ban_holds_or_the_search_fails(engine: OpenSearch, node: Node) -> None:
    """Under the manual's mapping and the default one, with the right name of the banning field and with wrong ones."""
    documents = [{"team": "ops", "submitter": name} for name in ("ann", "bob")]
    engine.create("manual", manual_index(), documents)
    engine.create("default", {}, [*documents, {"submitter": "a" * 257}, {"team": "ops"}])
    node.cluster.command(0, "relationship", "touch", "optional/user:ann#admin@bool:true")

    def search(index: str, field: str) -> list[int]:
        query = query_of("optional", "elsewhere", "ann") | {"columns": ["owner"], "columnNames": {"owner": field}}
        return engine.search(index, node.filter("optional", "ELASTICSEARCH", query))

    assert search("manual", "submitter") == [1]
    assert search("default", "submitter.keyword") == [1, 3], "a value that is too long for the subfield does not pass as NULL"
    for index, field in [("manual", "submitter.keyword"), ("manual", "author"), ("default", "submitter"), ("default", "author")]:
        with suppress(Refused):
            sys.exit(f"with the field {field} under the {index} mapping, the search does not fail, and finds {search(index, field)}")


def main(binary: str, prefix: str) -> None:
    end_on_signals()
    all_tables = suitable_tables()
    with ExitStack() as stack:
        engine, node = OpenSearch(stack, prefix), Node(stack, binary, all_tables)
        counts: Counter[str] = Counter()
        for table in all_tables:
            index_table(engine, table)
            counts += compare(engine, node, table)
        assert min(counts["allowed"], counts["denied"]) > (counts["allowed"] + counts["denied"]) / 5, counts
        assert counts["refused"] < counts["agree"] / 5, counts
        print(f"opensearch: {counts['agree']} filters agree with checks; {counts['refused']} fail for large ids", flush=True)
        a_ban_holds_or_the_search_fails(engine, node)
        mutant = Node(stack, binary, all_tables, "filter-reads-any-number")
        with suppress(WrongRows):
            for table in all_tables:
                compare(engine, mutant, table)
            sys.exit("filter-reads-any-number is not caught; only a debug build of the tests has mutants")
    print("opensearch: unmapped fields and those of the type text fail the search, and the mutant is caught")


if __name__ == "__main__":
    main(*sys.argv[1:])
