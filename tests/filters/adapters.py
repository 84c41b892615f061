"""Runs filters through the packages quorate-client, whose adapters take the types of columns from an ORM's model."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from typing import Any
from urllib.parse import unquote

import quorate_client.django
import quorate_client.sqlalchemy
import sqlalchemy
from django.db import connections, models
from drivers import Databases, Json
from harness import KEY
from quorate_client import Client, Column, Resource
from random_tables import Table

ATTRIBUTE_TYPES = {"level": "integer", "weight": "double", "public": "boolean", "ends": "timestamptz"}
DJANGO_FIELDS = {
    "text": models.TextField,
    "integer": models.BigIntegerField,
    "double": models.FloatField,
    "boolean": models.BooleanField,
    "uuid": models.UUIDField,
    "timestamptz": models.DateTimeField,
}


@dataclass
class Query:
    endpoint: str
    permission: str
    subject: tuple[str, str]
    context: Json

    @classmethod
    def of(cls, port: int, request: Json) -> Query:
        subject = request["subject"]["object"]
        plain_id = unquote(subject["objectId"].replace("=", "%"))
        return cls(f"127.0.0.1:{port}", request["permission"], (subject["objectType"], plain_id), request["context"])


# An adapter's name, and how it gets the numbers of the rows.
Adapter = tuple[str, Callable[[Query], Any]]


@cache
def client(endpoint: str) -> Client:
    return Client(endpoint, key=KEY, escape_ids=True, timeout=120)


def described(table: Table, name: str) -> Json:
    """The arguments of the packages' Column."""
    given = table.columns[name].description
    column_type = given.get("type", "").removeprefix("TYPE_").lower().replace("_", "-") or ATTRIBUTE_TYPES.get(name, "text")
    fields = {"not_null": "notNull", "true_value": "trueValue", "false_value": "falseValue"}
    fields |= {it: it for it in ("lower", "trim", "prefix")}
    return {"name": name, "type": column_type} | {field: given[key] for field, key in fields.items() if key in given}


def declaration(table: Table, model_knows: Callable[[str], bool]) -> Resource:
    """States a type only where the model cannot know it, and never states nullability."""

    def column(name: str) -> Column:
        fields = described(table, name) | {"not_null": False}
        is_known = not table.name.startswith("odd") and model_knows(fields["type"])
        return Column(**fields | ({"type": None} if is_known else {}))

    return Resource(f"{table.name}/document", id=column("id"), columns={it: column(it) for it in table.columns if it != "id"})


def through_sqlalchemy(table: Table, connection: Any) -> Callable[[Query], Any]:
    """The model is the reflected table, with the types that an application would add."""
    reflected = sqlalchemy.Table(table.name, sqlalchemy.MetaData(), autoload_with=connection)
    for name in table.columns:
        fields, column = described(table, name), reflected.c[name]
        column.nullable = not fields.get("not_null")
        if fields["type"] == "uuid-hex":
            column.type = sqlalchemy.Uuid(native_uuid=False)
        elif name == "ends" and connection.dialect.name == "sqlite":
            column.type = sqlalchemy.DateTime()
        elif isinstance(column.type, sqlalchemy.types.NullType):
            column.type = sqlalchemy.Text()
    reflected.info["quorate"] = declaration(table, lambda column_type: column_type != "uuid-bytes")
    # For the number -1, an outer join makes a row of NULLs, which no filter may select.
    numbers = sqlalchemy.select(reflected.c.n).union_all(sqlalchemy.select(sqlalchemy.literal_column("-1"))).subquery()

    def run(query: Query) -> Any:
        alias = reflected.alias()
        arguments = client(query.endpoint), connection, alias, query.permission, query.subject
        condition = quorate_client.sqlalchemy.permitted(*arguments, context=query.context)
        return connection.execute(sqlalchemy.select(numbers.c.n).outerjoin(alias, alias.c.n == numbers.c.n).where(condition))

    return run


def through_django(table: Table, database: str) -> Callable[[Query], Any]:
    # A UUIDField has hyphens only in a database with a type for UUIDs.
    stored_uuid = "uuid" if connections[database].features.has_native_uuid_field else "uuid-hex"
    known = {stored_uuid if name == "uuid" else name: field for name, field in DJANGO_FIELDS.items()}
    attributes: Json = {
        "__module__": __name__,
        "__quorate__": declaration(table, lambda column_type: column_type in known),
        "Meta": type("Meta", (), {"app_label": database, "db_table": table.name}),
        "n": models.IntegerField(primary_key=True),
    }
    for fields in map(partial(described, table), table.columns):
        attributes[fields["name"]] = known.get(fields["type"], models.TextField)(null=not fields.get("not_null"))
    model: Any = type(table.name, (models.Model,), attributes)

    def run(query: Query) -> Any:
        arguments = client(query.endpoint), model, query.permission, query.subject
        condition = quorate_client.django.permitted(*arguments, using=database, context=query.context)
        return model.objects.using(database).filter(condition).values_list("n")

    return run


def through_node(table: Table, databases: Databases, query: Query) -> Any:
    columns = {name: described(table, name) for name in table.columns}
    line = {"package": {"endpoint": query.endpoint, "key": KEY}, "table": table.name, "type": f"{table.name}/document"}
    line |= {"permission": query.permission, "subject": query.subject, "context": query.context}
    return databases.in_node(line | {"id": columns.pop("id"), "columns": columns})


def adapters(databases: Databases, table: Table, dialects: list[str]) -> Iterator[Adapter]:
    for dialect in dialects:
        yield f"the adapter of SQLAlchemy ({dialect.lower()})", through_sqlalchemy(table, databases.engines[dialect])
        yield f"the adapter of Django ({dialect.lower()})", through_django(table, dialect)
    if "POSTGRESQL" in dialects:
        yield "the package for Node (postgresql)", partial(through_node, table, databases)
