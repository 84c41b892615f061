"""Compares permission tables (permissions that are exported to PostgreSQL) with the cluster's checks, after each step
of the model-based test.

An output is the process that writes such tables. One output follows the model's store. That store's permissions read
attributes of the subject, which tables do not support, so the output exports two relations instead. A second store gets
the same relationships under schemas of its own, for a second output.
"""

import json
from dataclasses import dataclass
from datetime import UTC, datetime

from model import slot, unqualified
from queries import EVERYBODY, FULL, check_item, compare, relationship_message, stored_relationships
from schema import DOCUMENTS, TABLE_VIEWS, UNFOLLOWABLE_VIEW, table_schema_text
from servers import Cluster, Json, Postgres, Violation, eventually

Grant = tuple[str, str, str]  # document, permission, person
Row = tuple[str, str, str, str]  # the same, and "t" if conditional results are wanted


@dataclass
class Output:
    cluster: Cluster
    postgres: Postgres
    store: str
    permissions: list[str]

    def start(self) -> None:
        permissions = json.dumps([f"document#{permission}" for permission in self.permissions])
        file = self.cluster.write(f"{self.store}.toml", f'name = "{self.store}"\npermissions = {permissions}')
        is_current = f"SELECT {self.is_current_sql()}"
        flags = [f"--to={self.postgres.url}", f"--store={self.store}", "--max-silence=15m"]
        self.cluster.run_beside(f"out-{self.store}", "connect", "out", "run", file, *flags)
        eventually("the output follows", lambda: self.postgres.try_sql(is_current).stdout.strip() == "t")

    def is_current_sql(self) -> str:
        """A condition that holds once the tables claim to include all that has happened until now."""
        return f"(SELECT current_at > '{datetime.now(UTC)}' FROM quorate_{self.store}.position)"

    def checks(self) -> dict[Grant, str]:
        """Without a context, as the tables are."""
        # A row with an invalid id writes its restriction to the escaped id, which makes that a document too.
        documents = [*DOCUMENTS, "no=20id"]
        grants = [(document, name, person) for document in documents for name in self.permissions for person in EVERYBODY]
        items = [check_item(*grant) | {"context": {}} for grant in grants]
        [answer] = self.cluster.in_store(self.store).call("/v1/permissions/checkbulk", {"items": items, "consistency": FULL})
        return {grant: pair["item"]["permissionship"] for grant, pair in zip(grants, answer["pairs"], strict=True)}

    def query(self) -> str:
        lists = " UNION ALL ".join(
            f"SELECT object_id, '{name}', person, conditional FROM unnest(ARRAY{sorted(EVERYBODY)}) person, "
            f"unnest(ARRAY[false, true]) conditional, quorate_{self.store}.document_{name}('user:' || person, conditional)"
            for name in self.permissions
        )
        return f"SELECT {self.is_current_sql()}, string_agg(concat_ws(',', d, n, p, c), ' ') FROM ({lists}) lists (d, n, p, c)"

    def allowed(self) -> set[Row]:
        checks = self.checks()
        allowed = {(*grant, "f") for grant, answer in checks.items() if answer == "PERMISSIONSHIP_HAS_PERMISSION"}
        return allowed | {(*grant, "t") for grant, answer in checks.items() if answer != "PERMISSIONSHIP_NO_PERMISSION"}

    def compare(self, documents: dict[str, list[str]], allowed: set[Row]) -> None:
        """Waits until the tables equal `allowed`, or claim to be current. Only each permission's `documents` must be complete."""
        query = self.query()

        def agree() -> bool:
            result = self.postgres.try_sql(query)
            if result.returncode:
                return False
            is_current, _, rows = result.stdout.partition("|")
            listed = {tuple(row.split(",")) for row in rows.split()}
            expected = {row for row in allowed if row[0] in documents[row[1]] or row in listed}
            if is_current == "t":
                compare("the permission tables", listed, expected)
            return listed == expected

        eventually("the permission tables are open and current", agree)

    def expect_closed(self) -> None:
        try:
            eventually("the tables are closed", lambda: "are closed" in self.postgres.try_sql(self.query()).stderr)
        except Violation as timeout:
            raise Violation("permission tables stay open", str(timeout)) from timeout


class PermissionTables:
    def __init__(self, cluster: Cluster, postgres: Postgres) -> None:
        self.mirror = cluster.in_store("mirror")
        self.view = ("", False)
        self.of_model = Output(cluster, postgres, "default", ["viewer", "banned"])
        self.of_mirror = Output(cluster, postgres, "mirror", ["view", "read"])

    def start(self) -> None:
        self.write_schema(TABLE_VIEWS[0])
        self.of_model.start()
        self.of_mirror.start()

    def write_schema(self, view: tuple[str, bool]) -> None:
        self.view = view
        self.mirror.call("/v1/schema/write", {"schema": table_schema_text(*view)})

    def copy(self, relationships: set[str]) -> None:
        wanted = {relationship for relationship in relationships if not relationship.startswith("user:")}
        stored = stored_relationships(self.mirror)
        slots = set(map(slot, wanted))
        operations = [("TOUCH", it) for it in wanted - stored]
        operations += [("DELETE", unqualified(it)) for it in stored if slot(it) not in slots]
        updates = [{"operation": f"OPERATION_{kind}", "relationship": relationship_message(text)} for kind, text in operations]
        if updates:
            self.mirror.call("/v1/relationships/write", {"updates": updates})

    def compare(self, relationships: set[str], choice: int) -> None:
        """By `choice`, the second store gets another schema first. The relationships may change while its tables are closed."""
        if choice % 29 == 0:
            self.write_schema(UNFOLLOWABLE_VIEW)
            self.of_mirror.expect_closed()
        self.copy(relationships)
        if choice % 29 == 0 or choice % 3 == 0:
            self.write_schema(TABLE_VIEWS[choice // 3 % len(TABLE_VIEWS)])
        self.of_model.compare(dict.fromkeys(self.of_model.permissions, DOCUMENTS), self.of_model.allowed())
        self.of_mirror.compare(self.known(relationships, self.view[0]), self.of_mirror.allowed())
        if choice % 23 == 0:
            others = [view for view in TABLE_VIEWS if view != self.view and view[1] == self.view[1]]
            self.compare_rollout(relationships, others[choice // 23 % len(others)], "subject" if choice % 2 else "resource")

    def compare_rollout(self, relationships: set[str], view: tuple[str, bool], by: str) -> None:
        """While both versions decide checks, the tables have what both allow."""

        def schema(*arguments: str) -> list[Json]:
            return self.mirror.run("schema", *arguments, "--store=mirror")

        by_active, known_by_active = self.of_mirror.allowed(), self.known(relationships, self.view[0])
        [candidate] = schema("write", "--candidate", self.mirror.write("candidate.zed", table_schema_text(*view)))
        schema("rollout", "start", candidate["version"], f"--by={by}", "--share=100%")
        by_new, known = self.of_mirror.allowed(), self.known(relationships, view[0])
        self.of_mirror.compare(known, by_new)
        schema("rollout", "step", "--share=50%")
        if not by_active & by_new <= self.of_mirror.allowed():
            raise Violation("the checks during a rollout", "they deny what both versions allow")
        known = {name: [it for it in documents if it in known_by_active[name]] for name, documents in known.items()}
        self.of_mirror.compare(known, by_active & by_new)
        schema("rollout", "back")

    def known(self, relationships: set[str], view: str) -> dict[str, list[str]]:
        # An object without a relationship that the permission reads may have no rows, even where a default allows it.
        stored = {it.partition("@")[0] for it in relationships}
        names = ["viewer", "owner", "banned", "barred"]
        reads = {"view": [name for name in names if name in view], "read": names}
        return {p: [d for d in DOCUMENTS if any(f"document:{d}#{name}" in stored for name in read)] for p, read in reads.items()}
