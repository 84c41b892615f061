"""The node of the filter tests, whose checks say which rows a filter must select."""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import Cluster
from random_tables import CAVEATS, CONTEXT, SCHEMA, Table

Json = dict[str, Any]


class WrongRows(Exception):
    pass


class Node:
    def __init__(self, stack: ExitStack, binary: str, all_tables: list[Table], mutant: str = "") -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.cluster = stack.enter_context(Cluster(folder, binary, 1))
        if mutant:
            self.cluster.environment["QUORATE_MUTANT"] = mutant
        self.cluster.form()
        (folder / "schema.zed").write_text(CAVEATS + "".join(SCHEMA.replace("TABLE", it.name) for it in all_tables))
        self.cluster.command(0, "schema", "write", str(folder / "schema.zed"))
        (folder / "relationships").write_text("\n".join(dict.fromkeys(it for table in all_tables for it in table.relationships)))
        self.cluster.command(0, "relationship", "import", "--timeout=300s", str(folder / "relationships"))

    def ask(self, path: str, body: Json) -> Any:
        status, answer = self.cluster.post(0, path, {**body, "consistency": {"fullyConsistent": True}}, 60)
        assert status == 200, (body, answer)
        return answer

    def allowed(self, table: Table, query: Json) -> set[int]:
        items = [{**query, "resource": {"objectType": f"{table.name}/document", "objectId": it}} for it in table.ids.values()]
        pairs = zip(table.ids, self.ask("/v1/permissions/checkbulk", {"items": items})["pairs"], strict=True)
        return {row for row, pair in pairs if pair["item"]["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION"}

    def filter(self, table: str, dialect: str, body: Json) -> Any:
        body = {"resourceObjectType": f"{table}/document", "format": f"FILTER_FORMAT_{dialect}", **body}
        return self.ask("/quorate/v1/permissions/filter", body)


def query_of(table: str, permission: str, user: str) -> Json:
    return {
        "permission": permission,
        "subject": {"object": {"objectType": f"{table}/user", "objectId": user}},
        "context": CONTEXT,
    }


def require_rows(table: Table, rows: Any, allowed: set[int], is_exact: bool) -> None:
    selected = {row[0] for row in rows}
    missing = allowed - selected if is_exact and all(it.is_exact for it in table.columns.values()) else set()
    if selected - allowed or missing:
        extra, lacking = ([table.rows[at] for at in numbers] for numbers in (selected - allowed, missing))
        raise WrongRows(f"selected but denied: {extra}; allowed but missing: {lacking}")
