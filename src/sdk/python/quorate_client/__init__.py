"""The client of Quorate, an authorization cluster.

    quorate = Client.from_env()
    zookie = quorate.grant("note:7", "viewer", "user:ann")
    quorate.authorize("note:7", "view", "user:ann", at_least=zookie)  # raises Denied
    quorate.revoke("note:7", "viewer", "user:ann")  # returns when every node and edge enforces it

The modules `sqlalchemy` and `django` filter queries by permission.
"""

from ._async import AsyncClient
from ._columns import Column, Resource
from ._errors import (
    AlreadyExists,
    Denied,
    InvalidRequest,
    KeyRefused,
    NotEnforced,
    NotFound,
    PreconditionFailed,
    QuorateError,
    Unavailable,
    ZookieRefused,
)
from ._references import Reference, everyone, members, value
from ._relationships import (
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
from ._results import Change, Decision, Deleted, DeletedObject, Everyone, Filter, Resumed, Suspended, Written
from ._sync import Client

__all__ = [
    "AlreadyExists",
    "AsyncClient",
    "Change",
    "Client",
    "Column",
    "Decision",
    "Deleted",
    "DeletedObject",
    "Denied",
    "Everyone",
    "Filter",
    "InvalidRequest",
    "KeyRefused",
    "Match",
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
    "Written",
    "ZookieRefused",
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
