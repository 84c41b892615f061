"""Filters for Django.

class Note(models.Model):
    __quorate__ = Resource("note", columns={"owner": "owner"})

Note.objects.filter(permitted(quorate, Note, "view", "user:ann"))
"""

from collections.abc import Coroutine
from typing import Any, Unpack, overload

import django
from django.core.exceptions import FieldDoesNotExist
from django.db import connections, models, router
from django.db.models.expressions import NegatedExpression
from django.db.models.lookups import Exact, In, IsNull

from ._async import AsyncClient, Pending
from ._columns import ColumnType
from ._django_subclasses import returned_subclasses
from ._errors import InvalidRequest
from ._models import FilterOptions, Model, dialect_of, fill, filtered_rows, fits, require_dialect, require_fitting
from ._references import Name
from ._relationships import Context, ContextualRelationships
from ._results import Filter
from ._steps import Flow
from ._sync import Client

__all__ = ["Permitted", "assert_filter_matches_checks", "permitted"]

# In Django 4, the next conditions of a `filter()` would join a path to many rows again, and test forbidden rows.
if django.VERSION < (5, 2):
    raise ImportError(f"quorate_client.django needs Django 5.2 or later, and this is {django.__version__}")


class _Condition(models.Func):
    output_field = models.BooleanField()
    outer_queries: tuple[Any, ...] = ()
    """Those that the filter's query is a subquery of. The compiler of a subquery does not know them."""

    def __init__(self, model: type[models.Model], through: str, described: Model, result: Filter) -> None:
        super().__init__(*described.expressions)
        self.model, self.through, self.dialect, self.filter = model, through, described.dialect, result

    @property
    def is_resolved(self) -> bool:
        return not isinstance(self.source_expressions[0], models.F)

    def resolve_expression(self, query: Any = None, *args: Any, **kwargs: Any) -> Any:
        # Django resolves a subquery again, within the outer query.
        if self.is_resolved:
            resolved = super().resolve_expression(query, *args, **kwargs)
            resolved.outer_queries = (*self.outer_queries, query)
            return resolved
        self._require_path_from(query.model)
        # After `values()`, an annotation may have the name of a column, and Django would prefer the annotation.
        annotations, query.annotations = query.annotations, {}
        try:
            return super().resolve_expression(query, *args, **kwargs)
        finally:
            query.annotations = annotations

    def _require_path_from(self, queried: Any) -> None:
        """A name such as `id` would resolve in any model, and select its rows by another model's permissions."""
        reached = queried
        for name in filter(None, self.through.split("__")):
            reached = reached and reached._meta.get_field(name).related_model
        if not reached or not issubclass(reached, self.model._meta.concrete_model or self.model):
            raise InvalidRequest(
                f"this filter is for {self.model.__name__}, but the query is for {queried.__name__}: "
                f"pass the path from one to the other as `through`"
            )
        if not self.through:
            require_fitting(self.model, [queried], _key_names, f"call `permitted` with {queried.__name__}")

    def as_sql(self, compiler: Any, connection: Any, *_: Any, **__: Any) -> Any:
        require_dialect(self.dialect, connection.vendor)
        for query in filter(None, (compiler.query, *self.outer_queries)):
            _filtered_rows(query.where)
            for join in query.alias_map.values():
                if join.filtered_relation:
                    _filtered_rows(join.filtered_relation.resolved_condition)
        parameters: list[Any] = []

        def column(at: int) -> Any:
            sql, own_parameters = compiler.compile(self.source_expressions[at])
            parameters.extend(own_parameters)
            return sql

        def parameter(at: int) -> str:
            parameters.append(self.filter.parameters[at])
            return "%s"

        return fill(self.filter.condition, lambda text: text.replace("%", "%%"), column, parameter), parameters


def _filtered_rows(node: Any) -> set[Any]:
    """The id columns that `node` filters. Raises if it undoes a filter. A CASE or an aggregate is a value, and selects no rows."""
    if isinstance(node, _Condition):
        column: Any = node.source_expressions[0]
        return {(column.alias, column.target)}
    if isinstance(node, models.Exists | In):
        subquery = node.rhs if isinstance(node, In) else node
        return _filtered_rows(getattr(getattr(subquery, "query", subquery), "where", None))
    if isinstance(node, models.Case | models.Aggregate) or not hasattr(node, "get_source_expressions"):
        return set()
    is_not = (
        getattr(node, "negated", False)
        or isinstance(node, NegatedExpression)
        or (isinstance(node, Exact) and node.rhs is False)
        or (isinstance(node, IsNull) and node.rhs is True)
    )
    is_or = getattr(node, "connector", None) in ("OR", "XOR")
    return filtered_rows([_filtered_rows(it) for it in node.get_source_expressions()], is_or=is_or, is_not=is_not)


# A lookup, since Django compares any other expression with True in MySQL, which then uses no index.
class Permitted(models.Lookup):
    """A condition for `filter`. Combine it with others only by AND."""

    prepare_rhs = False

    def __bool__(self) -> bool:
        """`permitted(…) and Q(…)` would drop the filter. Django itself tests the copies that it has resolved."""
        if not self.lhs.is_resolved:
            raise TypeError(
                "a filter is neither true nor false: combine it by a comma, or as `Q(…) & Q(permitted(…))`, and not with `and`"
            )
        return True

    @property
    def filter(self) -> Filter:
        """The node's response, with its `zookie`, and whether it is `incomplete`."""
        return self.lhs.filter  # type: ignore[no-any-return]

    def as_sql(self, compiler: Any, connection: Any) -> Any:
        return compiler.compile(self.lhs)


@overload
def permitted(
    client: Client,
    model: type[models.Model],
    permission: str,
    subject: Name,
    *,
    through: str = "",
    using: str | None = None,
    **options: Unpack[FilterOptions],
) -> Permitted: ...
@overload
def permitted(
    client: AsyncClient,
    model: type[models.Model],
    permission: str,
    subject: Name,
    *,
    through: str = "",
    using: str | None = None,
    **options: Unpack[FilterOptions],
) -> Coroutine[Any, Any, Permitted]: ...
def permitted(
    client: Client | AsyncClient,
    model: type[models.Model],
    permission: str,
    subject: Name,
    *,
    through: str = "",
    using: str | None = None,
    **options: Unpack[FilterOptions],
) -> Any:
    """The condition that `subject` has `permission` on a row of `model`. With an AsyncClient, await it.

    through: in a query of another model, the path to `model`, such as "comment__note".
    using: the database of the query, if the routers choose another.
    """
    described = _describe(model, through, using)

    def flow() -> Flow[Permitted]:
        result = yield from described.filter(client, permission, subject, options)
        return Permitted(_Condition(model, through, described, result), True)

    return Pending(client._run(flow())) if isinstance(client, AsyncClient) else client._run(flow())


def assert_filter_matches_checks(
    client: Client,
    model: type[models.Model],
    permission: str,
    subject: Name,
    *,
    using: str | None = None,
    context: Context | None = None,
    relationships: ContextualRelationships = (),
) -> None:
    """For tests: checks every row of `model`, and raises AssertionError unless `permitted` selects exactly the allowed ones."""
    if not isinstance(client, Client):
        raise TypeError("this assertion queries the database synchronously, and needs a Client")
    described = _describe(model, "", using)
    options = FilterOptions(context=context, relationships=relationships)
    condition = permitted(client, model, permission, subject, using=using, **options)
    is_selected = models.Case(models.When(models.Q(condition), then=1), default=0)
    rows = model._base_manager.using(using).values_list(described.expressions[0], is_selected)
    client._run(described.compare(client, permission, subject, options, rows))


def _key_names(model: Any) -> list[str]:
    key = model._meta.pk
    is_parents = key and key.remote_field and key.remote_field.parent_link
    return [key.name, key.attname, *(_key_names(key.related_model) if is_parents else ())] if key else []


def _describe(model: Any, through: str, using: str | None) -> Model:
    remedy = f"the managers of {model.__name__} return subclasses, so query each subclass with a filter of its own"
    require_fitting(model, returned_subclasses(model, lambda it: not fits(model, it, _key_names)), _key_names, remedy)
    connection = connections[using or router.db_for_read(model)]

    def inspect(name: str) -> tuple[Any, ColumnType | None, bool]:
        try:
            field = model._meta.get_field(name)
        except FieldDoesNotExist as error:
            raise InvalidRequest(str(error)) from None
        if field not in model._meta.concrete_fields:
            raise InvalidRequest(f"{model.__name__}.{name} is not a column: leave it out, and the filter lists ids instead")
        return models.F(f"{through}__{field.attname}" if through else field.attname), _type_of(field, connection), field.null

    primary_key = [field.name for field in model._meta.concrete_fields if field is model._meta.pk]
    return Model.of(model.__name__, getattr(model, "__quorate__", None), primary_key, dialect_of(connection.vendor), inspect)


def _type_of(field: Any, connection: Any) -> ColumnType | None:
    """None for a field that changes values on their way to the database."""
    while field.is_relation:
        field = field.target_field
    hooks = ("get_prep_value", "get_db_prep_value", "get_db_prep_save", "db_type")
    if not all(getattr(type(field), hook).__module__.startswith("django.") for hook in hooks):
        return None
    if isinstance(field, models.UUIDField):
        return "uuid" if connection.features.has_native_uuid_field else "uuid-hex"
    if isinstance(field, models.BooleanField):
        return "boolean"
    if isinstance(field, models.IntegerField):
        return "integer"
    if isinstance(field, models.DecimalField):
        return "double" if field.decimal_places else "integer"
    if isinstance(field, models.FloatField):
        return "double"
    if isinstance(field, models.DateTimeField):
        if connection.vendor == "postgresql":
            return "timestamptz"
        return "timestamp" if connection.timezone_name == "UTC" else None
    return "text" if isinstance(field, models.CharField | models.TextField) else None
