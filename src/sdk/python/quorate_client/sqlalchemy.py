"""Filters for SQLAlchemy 2.

class Note(Base):
    __quorate__ = Resource("note", columns={"owner": "owner_id"})

session.scalars(select(Note).where(permitted(quorate, session, Note, "view", "user:ann")))
"""

import re
from collections.abc import Coroutine, Iterator
from typing import Any, Unpack, overload

import sqlalchemy
from sqlalchemy import types
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.orm import Load, RelationshipProperty
from sqlalchemy.sql import operators, visitors
from sqlalchemy.sql.elements import GroupedElement
from sqlalchemy.sql.util import ClauseAdapter, _deep_annotate
from sqlalchemy.sql.visitors import InternalTraversal

from ._async import AsyncClient, Pending
from ._columns import ColumnType
from ._errors import InvalidRequest
from ._models import Dialect, FilterOptions, Model, dialect_of, fill, filtered_rows, fits, require_dialect, require_fitting
from ._references import Name
from ._relationships import Context, ContextualRelationships
from ._results import Filter
from ._steps import Flow
from ._sync import Client

__all__ = ["Permitted", "assert_filter_matches_checks", "permitted"]

_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|--.*|/\*[\s\S]*?\*/""")
_INNERMOST_PARENTHESES = re.compile(r"\([^()]*\)")


class Permitted(sqlalchemy.ColumnElement[bool]):
    """A condition for `where`. Combine it with others only by AND."""

    type = types.Boolean()
    inherit_cache = True
    _traverse_internals = [  # noqa: RUF012 (SQLAlchemy's attribute)
        ("dialect", InternalTraversal.dp_string),
        ("condition", InternalTraversal.dp_string),
        ("operands", InternalTraversal.dp_clauseelement_tuple),
        ("criteria", InternalTraversal.dp_clauseelement_tuple),
        ("parameters", InternalTraversal.dp_clauseelement_tuple),
    ]

    def __init__(self, model: Model, result: Filter, criteria: tuple[Any, ...] = ()) -> None:
        self.filter = result
        """The node's response, with its `zookie`, and whether it is `incomplete`."""
        self.dialect: Dialect = model.dialect
        self.condition, self.operands, self.criteria = result.condition, tuple(model.expressions), criteria
        # Without a name, each parameter gets a unique one, so that a query can have several filters.
        self.parameters = tuple(sqlalchemy.bindparam(None, text, types.String()) for text in result.parameters)

    @property
    def _from_objects(self) -> list[Any]:
        """None, so the database refuses a query that lacks the filter's table. A cross join with it would pass every row."""
        return []

    def self_group(self, against: Any = None) -> Permitted:
        """SQLAlchemy would append `= 1`, which keeps MySQL and SQLite from using indexes."""
        return self


@compiles(Permitted)
def _compile(element: Permitted, compiler: Any, **options: Any) -> str:
    # "default" is the dialect of str(query).
    if compiler.dialect.name != "default":
        require_dialect(element.dialect, compiler.dialect.name)
    # The stack has the queries around the filter, with the joins and criteria that the ORM has added.
    joins = [it for level in compiler.stack for it in level["asfrom_froms"] if isinstance(it, sqlalchemy.Join)]
    _refuse_loaders(element, compiler, joins)
    for join in joins:
        _filtered_rows(join.onclause, element.dialect)
    for level in compiler.stack:
        for clause in _where_and_having(level["selectable"]):
            _filtered_rows(clause, element.dialect)
    condition = fill(
        element.condition,
        compiler.post_process_text,
        lambda at: compiler.process(element.operands[at], **options),
        lambda at: compiler.process(element.parameters[at], **options),
    )
    return "(" + " AND ".join([condition, *(compiler.process(it, **options) for it in element.criteria)]) + ")"


def _refuse_loaders(element: Permitted, compiler: Any, joins: list[Any]) -> None:
    """SQLAlchemy reloads related rows without their criteria: after `merge`, and mostly after each commit too."""
    options = getattr(compiler.statement, "_with_options", ())
    loads = [load for option in options if isinstance(option, Load) for load in option.context]
    if (
        "for_loader_criteria" in element._annotations
        or any(_has_filter(criterion) for load in loads for criterion in load._extra_criteria)
        or any(_reloads_forbidden_rows(load, element, compiler, joins) for load in loads if "eager_from_alias" in load.local_opts)
    ):
        raise InvalidRequest(
            "SQLAlchemy can drop a filter that is in `with_loader_criteria`, in a loader's `and_()` or on the rows of "
            "`contains_eager`, and then loads forbidden rows: select the related rows in a query of their own, with the filter in "
            "its `where`"
        )


def _reloads_forbidden_rows(load: Any, element: Permitted, compiler: Any, joins: list[Any]) -> bool:
    """For a `contains_eager`. A single related row is safe if the query drops its parent whenever the filter rejects it."""
    alias = load.local_opts["eager_from_alias"]
    target = alias if isinstance(alias, sqlalchemy.FromClause) else load.path[-1].selectable
    tables = set(target._from_objects)
    if tables.isdisjoint(element.operands[0]._from_objects) and not _has_filter(target):
        return False
    if any(isinstance(it, RelationshipProperty) and it.uselist for it in load.path.path):
        return True
    clauses = (clause for level in compiler.stack for clause in _where_and_having(level["selectable"]))
    required = {table for clause in clauses for it in _filtered_rows(clause, element.dialect) for table in it._from_objects}
    return tables.isdisjoint(required) and any(it.isouter and not tables.isdisjoint(it.right._from_objects) for it in joins)


def _has_filter(element: Any) -> bool:
    return any(isinstance(it, Permitted) for it in visitors.iterate(element))


def _where_and_having(statement: Any) -> list[Any]:
    clauses = (getattr(statement, name, ()) for name in ("_where_criteria", "_having_criteria"))
    return [sqlalchemy.and_(*criteria) for criteria in clauses if criteria]


def _filtered_rows(node: Any, dialect: Dialect) -> set[Any]:
    """The id columns that `node` filters. Raises if it undoes a filter. A CASE or an aggregate is a value, and selects no rows."""
    if isinstance(node, Permitted):
        return {node.operands[0]}
    if isinstance(node, sqlalchemy.Case | sqlalchemy.FunctionFilter | sqlalchemy.TableClause):
        return set()
    if isinstance(node, sqlalchemy.Select):
        return {rows for it in _restrictions(node) for rows in _filtered_rows(it, dialect)}
    is_or = _is_or(node)
    rows = filtered_rows([_filtered_rows(it, dialect) for it in node.get_children()], is_or=is_or, is_not=_may_negate(node))
    if rows and not is_or:
        _refuse_loose_or(_unparenthesized_text(node), dialect)
    return rows


def _restrictions(subquery: Any) -> Iterator[Any]:
    """What decides the rows of a subquery. A table that only its WHERE names may belong to the outer query."""
    yield from _where_and_having(subquery)
    yield from subquery._from_obj
    yield from {table for column in subquery._raw_columns for table in column._from_objects}
    for target, on, *_ in subquery._setup_joins:
        for it in target, on:
            yield from [it] if isinstance(it, sqlalchemy.ClauseElement) else getattr(it, "_extra_criteria", ())


def _is_or(node: Any) -> bool:
    return isinstance(node, sqlalchemy.BooleanClauseList) and node.operator is operators.or_ and len(node.clauses) > 1


def _may_negate(node: Any) -> bool:
    if isinstance(node, sqlalchemy.UnaryExpression):
        return node.operator in (operators.inv, operators.is_false)
    if not isinstance(node, sqlalchemy.BinaryExpression):
        return getattr(node, "__visit_name__", "") == "tstring"
    if node.operator in (operators.eq, operators.is_, operators.is_not_distinct_from):
        return isinstance(node.right, sqlalchemy.False_ | sqlalchemy.Null)
    if node.operator in (operators.ne, operators.is_not, operators.is_distinct_from):
        return isinstance(node.right, sqlalchemy.True_)
    return node.operator is operators.not_in_op


def _unparenthesized_text(node: Any) -> str:
    """The texts in `node` that SQLAlchemy does not enclose."""
    if isinstance(node, GroupedElement | sqlalchemy.Case | sqlalchemy.Cast | sqlalchemy.FunctionFilter | sqlalchemy.Selectable | Permitted):
        return ""
    if isinstance(node, sqlalchemy.ColumnClause):
        return node.name if node.is_literal else ""
    if node.__visit_name__ in ("textclause", "tstring_text"):
        return str(node.text)
    # An `or_` gets no parentheses in a lambda or a t-string.
    return "… OR …" if _is_or(node) else "\n".join(map(_unparenthesized_text, node.get_children()))


def _refuse_loose_or(text: str, dialect: Dialect) -> None:
    """SQLAlchemy puts no parentheses around a text, so `FILTER AND a OR b` would select every row with `b`."""
    outside, count = _QUOTED.sub(" ", text), 1
    while count:
        outside, count = _INNERMOST_PARENTHESES.subn(" ", outside)
    if re.search(r"\bx?or\b|\|\|" if dialect == "mysql" else r"\bor\b", outside, re.IGNORECASE):
        raise InvalidRequest(
            f"the OR in {' '.join(text.split())!r} would bypass the filter: put the whole text into parentheses, or use `or_` "
            "outside of a lambda or a t-string"
        )


@overload
def permitted(
    client: Client, session: Any, model: Any, permission: str, subject: Name, **options: Unpack[FilterOptions]
) -> Permitted: ...
@overload
def permitted(
    client: AsyncClient, session: Any, model: Any, permission: str, subject: Name, **options: Unpack[FilterOptions]
) -> Coroutine[Any, Any, Permitted]: ...
def permitted(
    client: Client | AsyncClient, session: Any, model: Any, permission: str, subject: Name, **options: Unpack[FilterOptions]
) -> Any:
    """The condition that `subject` has `permission` on a row of `model`. With an AsyncClient, await it.

    session: a session, connection or engine, sync or async. Only its dialect is used.
    model: a mapped class with `__quorate__`, a Table with `info={"quorate": Resource(…)}`, or an alias of either.
    """
    described = _describe(session, model)
    criteria = _own_rows(model, described.expressions[0])

    def flow() -> Flow[Permitted]:
        return Permitted(described, (yield from described.filter(client, permission, subject, options)), criteria)

    return Pending(client._run(flow())) if isinstance(client, AsyncClient) else client._run(flow())


@overload
def assert_filter_matches_checks(
    client: Client,
    session: Any,
    model: Any,
    permission: str,
    subject: Name,
    *,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
) -> None: ...
@overload
def assert_filter_matches_checks(
    client: AsyncClient,
    session: Any,
    model: Any,
    permission: str,
    subject: Name,
    *,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
) -> Coroutine[Any, Any, None]: ...
def assert_filter_matches_checks(
    client: Client | AsyncClient,
    session: Any,
    model: Any,
    permission: str,
    subject: Name,
    *,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
) -> Any:
    """For tests: checks every row of `model`, and raises AssertionError unless `permitted` selects exactly the allowed ones."""
    described, options = _describe(session, model), FilterOptions(context=context, relationships=relationships)

    def query(condition: Permitted) -> Any:
        return sqlalchemy.select(described.expressions[0], sqlalchemy.case((condition, 1), else_=0)).where(*condition.criteria)

    async def compare(client: AsyncClient) -> None:
        rows = await session.execute(query(await permitted(client, session, model, permission, subject, **options)))
        await client._run(described.compare(client, permission, subject, options, rows))

    if isinstance(client, AsyncClient):
        return Pending(compare(client))
    if hasattr(session, "run_sync"):
        raise TypeError("an async session needs an AsyncClient, such as the fixture async_quorate, and `await`")
    rows = session.execute(query(permitted(client, session, model, permission, subject, **options)))
    return client._run(described.compare(client, permission, subject, options, rows))


def _own_rows(model: Any, id_column: Any) -> tuple[Any, ...]:
    """The test of the discriminator, if a query could apply the filter for `model` to rows of other types.

    Those are the rows of subclasses; and in a query of the base class, all rows that share the table of `id_column`.
    """
    inspected = sqlalchemy.inspect(model)
    if isinstance(inspected, sqlalchemy.FromClause):
        return ()
    mapper = inspected.mapper
    if any(it.concrete for it in mapper.base_mapper.self_and_descendants):
        raise InvalidRequest(
            f"{mapper.class_.__name__} uses concrete inheritance, where SQLAlchemy applies one class's filter to the rows of the "
            "others: use single or joined table inheritance"
        )
    loaded = list(mapper.self_and_descendants)
    discriminator = _discriminator(inspected)
    if discriminator is None:
        remedy = "load the discriminator (`polymorphic_on`), or query each subclass with a filter of its own"
        require_fitting(mapper.class_, (it.class_ for it in loaded), _key_names, remedy)
        return ()
    # An UPDATE of a class with a table of its own lacks the discriminator, so the test is left out where it is not needed.
    shares_table = mapper.single or not any(map(id_column.shares_lineage, mapper.local_table.columns))
    reachable = mapper.base_mapper.self_and_descendants if shares_table else loaded
    others = [it for it in reachable if not fits(mapper.class_, it.class_, _key_names)]
    if not others:
        return ()
    own = [identity for identity, it in mapper.polymorphic_map.items() if it.isa(mapper) and it not in others]
    return (discriminator.in_(own),)


def _discriminator(inspected: Any) -> Any:
    """None if the class has none, or if its alias is a subquery that leaves the discriminator out."""
    # A subclass with a table of its own does not inherit a discriminator that is an expression.
    declared = [it.polymorphic_on for it in (inspected, *inspected.mapper.iterate_to_root()) if it.polymorphic_on is not None]
    if not declared:
        return None
    adapted = ClauseAdapter(inspected.selectable).traverse(declared[0])
    if not set(adapted._from_objects) <= set(inspected.selectable._from_objects):
        return None
    # `joinedload` moves only the columns that name their class to the alias of its join.
    return _deep_annotate(adapted, {"parententity": inspected, "parentmapper": inspected.mapper})


def _key_names(model: Any) -> list[str]:
    """With joined tables, a subclass's own key refers to the key of its base class."""
    mapper = sqlalchemy.inspect(model)
    if len(mapper.primary_key) != 1:
        return []
    [key] = mapper.primary_key
    return [name for name, it in mapper.columns.items() if it is key or it.primary_key and it.references(key)]


def _describe(session: Any, model: Any) -> Model:
    inspected = sqlalchemy.inspect(model)
    if isinstance(inspected, sqlalchemy.FromClause):
        table = getattr(inspected, "original", inspected)
        name, declared = str(table.description), getattr(table, "info", {}).get("quorate")
        columns, attributes, bind = table.columns, inspected.columns, {"clause": table}
        key_columns = list(table.primary_key)
    else:
        mapper = inspected.mapper
        name, declared = mapper.class_.__name__, getattr(mapper.class_, "__quorate__", None)
        columns, attributes, bind = mapper.columns, None, {"mapper": mapper}
        key_columns = [mapper.columns[mapper.get_property_by_column(column).key] for column in mapper.primary_key]
    dialect = (session.get_bind(**bind) if hasattr(session, "get_bind") else session).dialect

    def inspect(attribute: str) -> tuple[Any, ColumnType | None, bool]:
        if attribute not in columns:
            raise InvalidRequest(f"{name} has no column {attribute!r}; it has {', '.join(columns.keys())}")
        column = columns[attribute]
        expression = getattr(model, attribute).expression if attributes is None else attributes[attribute]
        return expression.self_group(), _type_of(column.type, dialect), getattr(column, "nullable", True)

    primary_key = [key for key, column in columns.items() if any(column is it for it in key_columns)]
    return Model.of(name, declared, primary_key, dialect_of(dialect.name), inspect)


def _type_of(declared: Any, dialect: Any) -> ColumnType | None:
    """None for a type that changes values on their way to the database, or rounds them."""
    declared = declared._variant_mapping.get(dialect.name, declared)
    if isinstance(declared, types.TypeDecorator):
        hooks = ("process_bind_param", "bind_processor", "bind_expression")
        converts = any(getattr(type(declared), hook) is not getattr(types.TypeDecorator, hook) for hook in hooks)
        return None if converts else _type_of(declared.load_dialect_impl(dialect), dialect)
    if not type(declared).__module__.startswith("sqlalchemy.") or getattr(declared, "zerofill", False):
        return None
    if isinstance(declared, types.Uuid):
        return "uuid" if declared.native_uuid and dialect.supports_native_uuid else "uuid-hex"
    if isinstance(declared, types.Boolean):
        return "boolean"
    if isinstance(declared, types.Integer):
        return "integer"
    if isinstance(declared, types.Float):
        is_double_in_postgres = not isinstance(declared, types.REAL) and (declared.precision or 53) > 24
        is_double = isinstance(declared, types.Double) or dialect.name == "sqlite"
        return "double" if is_double or dialect.name == "postgresql" and is_double_in_postgres else None
    if isinstance(declared, types.Numeric):
        return "integer" if declared.precision and not declared.scale else "double"
    if isinstance(declared, types.DateTime):
        return "timestamptz" if declared.timezone and dialect.name == "postgresql" else "timestamp"
    # An Enum is a String too, but stores the names of its members, where an application may write their values.
    return "text" if isinstance(declared, types.String) and not isinstance(declared, types.Enum) else None
