"""The schema of the tests of jobs, and random pairs of states before and after a job."""

from random import Random

SCHEMA = """
definition user {}
definition mark { relation maker: user }
definition team { relation member: user | team#member }
definition crew { relation member: user | crew#member }
definition folder {
    relation viewer: user | team#member | crew#member
    permission view = viewer
}
definition doc {
    relation parent: folder
    relation reader: user | team#member | user:*
    relation cleared: user | crew#member
    relation banned: user | team#member
    permission view = ((reader & cleared) + parent->view) - banned
}"""

State = frozenset[str]
# A resource, a permission or relation, and a user's id.
Query = tuple[str, str, str]

PEOPLE = "abc"
USERS = [f"user:{name}" for name in PEOPLE]
TEAMS = ["team:a#member", "team:b#member"]
CREWS = ["crew:a#member", "crew:b#member"]
# Teams can be banned, so their members both grant and restrict. Crews only grant.
SUBJECTS = {
    "team:a#member": [*USERS, TEAMS[1]],
    "team:b#member": USERS,
    "crew:a#member": [*USERS, CREWS[1]],
    "crew:b#member": USERS,
    "folder:a#viewer": [*USERS, *TEAMS, *CREWS],
    **{f"doc:{doc}#parent": ["folder:a"] for doc in "ab"},
    **{f"doc:{doc}#reader": [*USERS, *TEAMS, "user:*"] for doc in "ab"},
    **{f"doc:{doc}#cleared": [*USERS, *CREWS] for doc in "ab"},
    **{f"doc:{doc}#banned": [*USERS, *TEAMS] for doc in "ab"},
}
ALL = [f"{relation}@{subject}" for relation, subjects in SUBJECTS.items() for subject in subjects]
ASKED = [("doc:a", "view"), ("doc:b", "view"), ("folder:a", "view"), ("doc:a", "banned"), ("team:a", "member"), ("crew:a", "member")]
QUERIES: list[Query] = [(resource, permission, person) for resource, permission in ASKED for person in PEOPLE]


def parts(relationship: str) -> tuple[str, str, str, str, str, str]:
    """The type, the id and the relation of the resource, and those of the subject."""
    resource, subject = (side.replace(":", "#").split("#") for side in relationship.split("@"))
    return resource[0], resource[1], resource[2], subject[0], subject[1], "".join(subject[2:])


def restricts(relationship: str) -> bool:
    return relationship.startswith("team:") or "#banned@" in relationship


def random_job(random: Random) -> tuple[State, State]:
    """In half of all jobs, only restrictions of single users change, so that no query need fail."""
    before = frozenset(it for it in ALL if random.random() < (0.2 if "#banned@" in it else 0.45))
    pool = random.choice([ALL, [it for it in ALL if not restricts(it) or it.partition("@")[2] in USERS]])
    changed = random.sample([it for it in pool if restricts(it)], 8) + random.sample([it for it in pool if not restricts(it)], 10)
    return before, before ^ frozenset(changed)
