"""What the adapters of SQLAlchemy and Django share: a filter for a model, and its comparison with checks."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, TypedDict
from uuid import UUID

from . import _reads
from ._base import BaseClient, Zookies
from ._columns import Column, ColumnType, Resource, as_column
from ._errors import InvalidRequest
from ._references import Id, Name
from ._relationships import Context, ContextualRelationships
from ._results import Filter
from ._steps import Flow

type Dialect = Literal["postgresql", "mysql", "sqlite"]
# For an attribute of a model: the ORM's expression for it, its type if the adapter knows that, and whether it can be NULL.
type Inspect = Callable[[str], tuple[Any, ColumnType | None, bool]]

_DIALECTS: dict[str, Dialect] = {"postgresql": "postgresql", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}
# The node's SQL has these in place of the columns, whose names only the ORM knows: it may give their table an alias.
_SLOT = re.compile(r"""["`]quorate_column_(\d+)["`]|:p(\d+)\b""")


class FilterOptions(TypedDict, total=False):
    fixed: Mapping[str, Id | Name]
    at_least: Zookies
    context: Context | None
    relationships: ContextualRelationships
    timeout: float | None


def dialect_of(database: str) -> Dialect:
    if database not in _DIALECTS:
        raise InvalidRequest(f"filters work in PostgreSQL, MySQL, MariaDB and SQLite, but not in {database}")
    return _DIALECTS[database]


def require_dialect(made_for: Dialect, database: str) -> None:
    if _DIALECTS.get(database) != made_for:
        raise InvalidRequest(f"this filter was made for {made_for}, but the query runs in {database}")


def filtered_rows[Rows](operands: Sequence[set[Rows]], *, is_or: bool, is_not: bool) -> set[Rows]:
    """The rows that a condition keeps filtered, given those of its operands. Raises if the condition undoes a filter."""
    rows = set[Rows]().union(*operands)
    if rows and (is_not or is_or and any(it != rows for it in operands)):
        raise InvalidRequest(
            "a filter below OR or NOT could select forbidden rows: combine it only by AND, give each branch of the OR a filter "
            "for the same model, or fetch the ids of the inner query first"
        )
    return rows


def fits(model: type, other: type, key_names: Callable[[Any], list[str]]) -> bool:
    """Whether a filter for `model` is right for the rows of `other`, a class of the same hierarchy.

    key_names: a class's names for its primary key. If both classes share that key, each name means the default id.
    """
    ours, theirs = (getattr(it, "__quorate__", None) for it in (model, other))
    if ours is theirs or not isinstance(ours, Resource) or not isinstance(theirs, Resource):
        return True
    our_id, their_id = ours.id or "", theirs.id or ""
    our_keys, their_keys = key_names(model), key_names(other)
    if our_keys and their_keys and set(our_keys).isdisjoint(their_keys):
        our_id, their_id = our_id or our_keys[0], their_id or their_keys[0]
    elif our_id != their_id:
        our_id, their_id = "" if our_id in our_keys else our_id, "" if their_id in their_keys else their_id
    columns = [(our_id, their_id), *((it, theirs.columns.get(name, it)) for name, it in ours.columns.items())]
    return ours.type == theirs.type and all(as_column(one) == as_column(another) for one, another in columns)


def require_fitting(model: type, others: Iterable[type], key_names: Callable[[Any], list[str]], remedy: str) -> None:
    for other in others:
        if not fits(model, other, key_names):
            raise InvalidRequest(
                f"{other.__name__} declares another type, id or column than {model.__name__}, so a filter for {model.__name__} "
                f"could select forbidden rows of {other.__name__}: {remedy}"
            )


def fill(condition: str, text: Callable[[str], str], column: Callable[[int], str], parameter: Callable[[int], str]) -> str:
    """Renders a condition of `Model.filter` from left to right. Columns and parameters are numbered from 0."""
    # An outer join makes rows whose id is NULL, whatever the model says. Such a row is no object, so nobody may see it.
    parts, end = [column(0), " IS NOT NULL AND ("], 0
    for slot in _SLOT.finditer(condition):
        parts += [text(condition[end : slot.start()]), column(int(slot[1])) if slot[1] else parameter(int(slot[2]) - 1)]
        end = slot.end()
    return "(" + "".join([*parts, text(condition[end:])]) + "))"


@dataclass(eq=False)
class Model:
    """A model's `Resource`, completed by the ORM's types."""

    type: str
    dialect: Dialect
    id: Column
    columns: dict[str, Column]
    expressions: list[Any]
    """The ORM's expression for the id, and for each column."""

    @classmethod
    def of(cls, name: str, declared: object, primary_key: Sequence[str], dialect: Dialect, inspect: Inspect) -> Model:
        if not isinstance(declared, Resource):
            raise InvalidRequest(f'{name} must declare its type and columns: __quorate__ = Resource("TYPE", columns={{…}})')
        if declared.id is None and len(primary_key) != 1:
            raise InvalidRequest(f"the primary key of {name} is not one column: name the id with Resource(…, id=…)")
        expressions: list[Any] = []

        def complete(column: Column) -> Column:
            expression, implied, is_nullable = inspect(column.name)
            if not (column_type := column.type or implied):
                raise InvalidRequest(
                    f"{name}.{column.name} has a type whose stored form Quorate does not know, or that rounds, and a wrong guess "
                    f'could lose a ban: leave the column out, or state its type, as in Column("{column.name}", "text")'
                )
            expressions.append(expression)
            return replace(column, name=f"quorate_column_{len(expressions) - 1}", type=column_type, not_null=not is_nullable)

        id_column = complete(as_column(declared.id or primary_key[0]))
        columns = {relation: complete(as_column(column)) for relation, column in declared.columns.items()}
        return cls(declared.type, dialect, id_column, columns, expressions)

    def filter(self, client: BaseClient, permission: str, subject: Name, options: FilterOptions) -> Flow[Filter]:
        table: dict[str, Any] = {"dialect": self.dialect, "id": self.id, "columns": self.columns, "placeholder": ":p1"}
        return _reads.filter_resources(client, self.type, permission, subject, **table, **options)

    def compare(
        self, client: BaseClient, permission: str, subject: Name, options: FilterOptions, rows: Iterable[Sequence[Any]]
    ) -> Flow[None]:
        """Raises AssertionError unless checks allow exactly the selected rows. A row is its id, and whether it is selected."""
        found = [(self._id_in_cluster(cell), bool(is_selected)) for cell, is_selected in rows if cell is not None]
        if not found:
            raise AssertionError(f"the table of {self.type} has no row, so there is nothing to compare")
        checks = [((self.type, row_id), permission, subject) for row_id, _ in found]
        answers = yield from _reads.check_many(client, checks, context=options["context"], relationships=options["relationships"])
        differences = [
            f"{self.type}:{row_id}: the filter "
            + ("selects it, but a check denies" if is_selected else "omits it, but a check allows")
            for (row_id, is_selected), is_allowed in zip(found, answers, strict=True)
            if is_selected != is_allowed
        ]
        if differences:
            raise AssertionError(
                f"{len(differences)} of {len(found)} rows differ for {permission} of {subject}. Does each declared column "
                "have its relationship, with the id spelled as declared?\n" + "\n".join(differences[:20])
            )

    def _id_in_cluster(self, cell: Any) -> str:
        if self.id.type == "uuid-bytes" and not isinstance(cell, UUID):
            cell = UUID(bytes=bytes(cell))
        text = str(UUID(str(cell)) if self.id.type in ("uuid", "uuid-hex") else cell)
        text = text.strip(" ") if self.id.trim else text
        return self.id.prefix + (text.lower() if self.id.lower else text)
