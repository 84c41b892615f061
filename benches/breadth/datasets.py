"""The schemas and relationships that several groups of rows use."""

from collections.abc import Callable
from random import Random

SCHEMA = """use expiration
caveat below(amount int, most int) { amount <= most }
definition user {}
definition group { relation member: user | group#member | user with below | user with expiration }
definition folder {
    relation parent: folder
    relation viewer: user | group#member
    permission view = viewer + parent->view
}
definition doc {
    relation parent: folder
    relation viewer: user | user:* | group#member | user with below | user with expiration
    relation banned: user | group#member
    permission read = viewer + parent->view
    permission view = read - banned
}
"""
MODEL = """model
  schema 1.1
type user
type group
  relations
    define member: [user, group#member]
type folder
  relations
    define parent: [folder]
    define viewer: [user, group#member]
    define view: viewer or view from parent
type doc
  relations
    define parent: [folder]
    define viewer: [user, user:*, group#member, user with below]
    define banned: [user, group#member]
    define read: viewer or view from parent
    define view: read but not banned
condition below(amount: int, most: int) {
  amount <= most
}
"""


def short_id(kind: str, number: int) -> str:
    return f"{kind[0]}{number}"


def company(size: int, random: Random, identifier: Callable[[str, int], str] = short_id) -> list[str]:
    """Exactly `size` relationships, in random order: documents in a tree of folders, shared with people and groups. The user
    `boss` sees all documents that have a folder."""
    counts = {"user": max(size // 20, 4), "group": max(size // 200, 2), "folder": max(size // 100, 2)}

    def named(kind: str, number: int) -> str:
        return f"{kind}:{identifier(kind, number)}"

    def some(kind: str) -> str:
        return named(kind, random.randrange(counts[kind]))

    found = [f"{named('folder', 0)}#viewer@user:boss"]
    for number in range(1, counts["folder"]):
        folder = named("folder", number)
        found += [f"{folder}#parent@{named('folder', (number - 1) // 10)}", f"{folder}#viewer@{some('group')}#member"]
    for user in range(counts["user"]):
        found += [f"{named('group', group)}#member@{named('user', user)}" for group in random.sample(range(counts["group"]), 2)]
    for number in range((size - len(found) + 1) // 2):
        found += [f"{named('doc', number)}#parent@{some('folder')}", f"{named('doc', number)}#viewer@{some('user')}"]
    return random.sample(found[:size], size)


def folder_and_group(size: int) -> list[str]:
    """Ann sees `size` documents through one folder, and as many users see `doc:all` through one group."""
    found = ["folder:top#viewer@user:ann", "doc:all#viewer@group:all#member"]
    found += [f"doc:d{number}#parent@folder:top" for number in range(size)]
    return found + [f"group:all#member@user:u{number}" for number in range(size)]


def parts(relationship: str) -> tuple[str, str, str]:
    """The resource, the relation and the subject."""
    resource, _, rest = relationship.partition("#")
    relation, _, subject = rest.partition("@")
    return resource, relation, subject
