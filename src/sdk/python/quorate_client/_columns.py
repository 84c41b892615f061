"""How a table stores the id, the relations and the attributes of its objects."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Literal, get_args

from ._api import message
from ._errors import InvalidRequest

type ColumnType = Literal["text", "integer", "double", "boolean", "uuid", "uuid-hex", "uuid-bytes", "timestamp", "timestamptz"]
_COLUMN_TYPES = get_args(ColumnType.__value__)


@dataclass(frozen=True)
class Column:
    """A column. The cluster has `prefix`, followed by the column's value after `trim` and `lower`.

    In a model's `Resource`, `name` is the model's attribute, and the model supplies `type` and `not_null`.
    """

    name: str
    type: ColumnType | None = None
    _: KW_ONLY
    not_null: bool = False
    lower: bool = False
    trim: bool = False
    prefix: str = ""
    true_value: str = ""
    false_value: str = ""


@dataclass(frozen=True)
class Resource:
    """Declares a model's type in the schema, and which of its columns are relations or attributes:

    __quorate__ = Resource("note", columns={"org": "org_id", "owner": Column("email", lower=True)})
    """

    type: str
    _: KW_ONLY
    columns: Mapping[str, Column | str] = field(default_factory=dict)
    id: Column | str | None = None
    """The primary key by default."""


def as_column(column: Column | str) -> Column:
    return Column(column) if isinstance(column, str) else column


def encode_column(column: Column) -> Any:
    if column.type is not None and column.type not in _COLUMN_TYPES:
        raise InvalidRequest(f"the type of the column {column.name} is {column.type!r}, not one of {_COLUMN_TYPES}")
    fields = {name: getattr(column, name) for name in ("not_null", "lower", "trim", "prefix", "true_value", "false_value")}
    # A message, since older versions of protobuf take no dictionary as the value of a map.
    return message("quorate.v1.FilterColumn")(type="TYPE_" + (column.type or "unspecified").upper().replace("-", "_"), **fields)
