"""The client of Quorate, an authorization cluster.

    quorate = Client.from_env()
    zookie = quorate.grant("note:7", "viewer", "user:ann")
    quorate.authorize("note:7", "view", "user:ann", at_least=zookie)  # raises Denied
    quorate.revoke("note:7", "viewer", "user:ann")  # returns when every node and edge enforces it

The modules `sqlalchemy` and `django` filter queries by permission.
"""

from ._async import AsyncClient, AsyncItems
from ._base import Zookies
from ._columns import Column, ColumnType, Resource
from ._endpoints import File
from ._errors import (
    AlreadyExists,
    Denied,
    Effect,
    InvalidRequest,
    KeyRefused,
    NotEnforced,
    NotFound,
    PreconditionFailed,
    QuorateError,
    Unavailable,
    ZookieRefused,
)
from ._explanations import Explanation as Explanation
from ._explanations import Proof as Proof
from ._explanations import Step as Step
from ._explanations import Verdict as Verdict
from ._models import FilterOptions
from ._references import Id, Name, Reference, Value, everyone, members, value
from ._relationships import (
    Context,
    Match,
    Precondition,
    Relationship,
    Update,
    create,
    delete,
    matching,
    must_exist,
    must_not_exist,
    touch,
)
from ._relationships import ContextualRelationships as ContextualRelationships
from ._results import Change, Decision, Deleted, DeletedObject, Everyone, Filter, Resumed, Suspended, WriteResult, Written
from ._steps import Metadata
from ._sync import Client, Items

# Newer names are exported by `import X as X` instead. In this list, they would replace a program's own names after `import *`.
__all__ = [
    "AlreadyExists",
    "AsyncClient",
    "AsyncItems",
    "Change",
    "Client",
    "Column",
    "ColumnType",
    "Context",
    "Decision",
    "Deleted",
    "DeletedObject",
    "Denied",
    "Effect",
    "Everyone",
    "File",
    "Filter",
    "FilterOptions",
    "Id",
    "InvalidRequest",
    "Items",
    "KeyRefused",
    "Match",
    "Metadata",
    "Name",
    "NotEnforced",
    "NotFound",
    "Precondition",
    "PreconditionFailed",
    "QuorateError",
    "Reference",
    "Relationship",
    "Resource",
    "Resumed",
    "Suspended",
    "Unavailable",
    "Update",
    "Value",
    "WriteResult",
    "Written",
    "ZookieRefused",
    "Zookies",
    "create",
    "delete",
    "everyone",
    "matching",
    "members",
    "must_exist",
    "must_not_exist",
    "touch",
    "value",
]
