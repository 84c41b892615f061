"""Builds the SCIM requests of the model-based test, in the shapes of Okta, Entra and the RFCs, each with the change
that it means for the user.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass, field

from model import Account
from schema import PEOPLE, ROLES, TEAMS
from servers import Json

CORE = "urn:ietf:params:scim:schemas:core:2.0"


@dataclass
class Change:
    method: str
    path: str
    body: Json
    attributes: dict[str, str] = field(default_factory=dict)
    is_active: bool | None = None
    teams: set[str] | None = None
    roles: set[str] | None = None
    primary_role: str | None = None  # counts only with `roles`
    may_be_refused: bool = False  # a spelling that need not be understood, but must not be ignored


@dataclass
class Subject:
    """Whom a request is about. `choice` decides all that is left open."""

    account: Account
    groups: dict[str, str]  # the ids of the teams
    choice: int

    def choose(self, options: list[Json]) -> Json:
        option = options[self.choice % len(options)]
        self.choice //= len(options)
        return option

    def patch(self, *operations: Json, team: str | None = None) -> Change:
        path = f"/Groups/{self.groups[team]}" if team else f"/Users/{self.account.scim_id}"
        return Change("PATCH", path, {"schemas": ["urn:ietf:params:scim:api:messages:2.0:PatchOp"], "Operations": operations})


def user_document(attributes: dict[str, str], is_active: bool, roles: set[str]) -> Json:
    return {"schemas": [f"{CORE}:User"], **attributes, "active": is_active, "roles": [{"value": role} for role in sorted(roles)]}


def replace(path: str, value: Json) -> Json:
    return {"op": "Replace", "path": path, "value": value}


def switch(subject: Subject, is_active: bool) -> Change:
    usual = [{"op": "replace", "value": {"active": is_active}}, replace("active", str(is_active)), replace("active", is_active)]
    unusual = [replace("/active", is_active), {"op": "replace", "value": {f"{CORE}:User": {"active": is_active}}}]
    operation = subject.choose(usual + unusual)
    change = subject.patch(operation)
    change.is_active = is_active
    change.may_be_refused = operation in unusual
    return change


def rename(subject: Subject, attribute: str) -> Change:
    """A new login; or another person, whom the provider has found by the login."""
    name = subject.choose(PEOPLE)
    is_active = subject.choose([None, True, False])
    change = subject.patch(replace(attribute, name), *([] if is_active is None else [replace("active", str(is_active))]))
    change.attributes = {attribute: name}
    change.is_active = is_active
    return change


def put(subject: Subject) -> Change:
    account = subject.account
    is_active = subject.choose([True, False])
    attributes = subject.choose([account.attributes, {"userName": account.attributes["userName"]}])
    roles = set(subject.choose([[], ROLES[:1], ROLES]))
    return Change("PUT", f"/Users/{account.scim_id}", user_document(attributes, is_active, roles), {}, is_active, roles=roles)


def join(subject: Subject) -> Change:
    team = subject.choose(TEAMS)
    change = subject.patch({"op": "Add", "path": "members", "value": [{"value": subject.account.scim_id}]}, team=team)
    change.teams = subject.account.teams | {team}
    return change


def leave(subject: Subject) -> Change:
    team = subject.choose(sorted(subject.account.teams) or TEAMS)
    member = subject.account.scim_id
    usual = [{"path": f'members[value eq "{member}"]'}, {"path": "members", "value": [{"$ref": None, "value": member}]}]
    unusual = [
        {"path": f'{CORE}:Group:members[value eq "{member}" and type eq "User"]'},
        {"path": "members", "value": [{"$ref": f"https://idp.example.com/scim/v2/Users/{member}"}]},
        {"path": f'Members[Value EQ "{member}"]'},
    ]
    operation = subject.choose(usual + unusual)
    change = subject.patch({"op": "Remove", **operation}, team=team)
    change.teams = subject.account.teams - {team}
    change.may_be_refused = operation in unusual
    return change


def assign_role(subject: Subject) -> Change:
    role = subject.choose(ROLES)
    # Without its flag, Entra sends JSON within the text.
    value = subject.choose([role, json.dumps({"id": "06b07648", "value": role, "displayName": role.title()})])
    account = subject.account
    is_only_role = subject.choose([True, False]) or (value == role and role in account.roles)
    change = subject.patch({"op": "Replace" if is_only_role else "Add", "path": "roles", "value": [{"value": value}]})
    others = set() if is_only_role else account.roles - {role}
    change.primary_role = None if is_only_role else account.primary_role
    # Added in that spelling, a role replaces the primary one, unless the user has only roles that are not primary.
    if value != role and not is_only_role and (not others or account.primary_role in others):
        others -= {account.primary_role}
        change.primary_role = role
    change.roles = others | {role}
    return change


def remove_role(subject: Subject) -> Change:
    role = subject.choose(sorted(subject.account.roles) or ROLES)
    shapes = [{"path": f'roles[value eq "{role}"]'}, {"path": "roles", "value": [{"value": role.title()}]}]
    change = subject.patch({"op": "Remove", **subject.choose(shapes)})
    change.roles = subject.account.roles - {role}
    change.primary_role = None if subject.account.primary_role == role else subject.account.primary_role
    change.may_be_refused = role not in subject.account.roles
    return change


CHANGES: dict[str, Callable[[Subject], Change]] = {
    "activate": lambda subject: switch(subject, True),
    "deactivate": lambda subject: switch(subject, False),
    "change the login": lambda subject: rename(subject, "userName"),
    "change the external id": lambda subject: rename(subject, "externalId"),
    "put": put,
    "join": join,
    "leave": leave,
    "assign a role": assign_role,
    "remove a role": remove_role,
    "delete": lambda subject: Change("DELETE", f"/Users/{subject.account.scim_id}", None),
}
