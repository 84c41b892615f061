"""The schemas, connector mappings and object names of the model-based test."""

from collections.abc import Callable

PEOPLE = ["ann", "bob", "eve", "tom"]
STRANGER = "zoe"  # nothing ever names her
DOCUMENTS = ["d1", "d2", "d3"]
TEAMS = ["red", "blue"]
GROUPS = ["all", "few"]  # only the first can contain the second
ROLES = ["admin", "clerk"]
REGIONS = ["eu", "uk", "us"]
PERMISSIONS = ["view", "edit"]

AMOUNT = 500  # the context of all queries
CONTEXT = {"amount": AMOUNT}
# What can follow a grant or a ban of one person, and for which amounts and years it then holds.
QUALIFIERS: dict[str, Callable[[int, int], bool]] = {
    '[over:{"limit":100}]': lambda amount, _: amount > 100,
    '[over:{"limit":1000}]': lambda amount, _: amount > 1000,
    "[expiration:2800-01-01T00:00:00Z]": lambda _, year: year < 2800,
    "[expiration:2900-01-01T00:00:00Z]": lambda _, year: year < 2900,
}

# `allows` in `model.py` says the same in Python.
VIEWS = {
    "plain": "viewer",
    "cleared": "viewer & cleared(subject.clearance, level)",
    "regional": "viewer & among(region, subject.regions)",
    "embargoed": "viewer - among(region, subject.regions)",
    "defaulted": "(viewer & cleared(subject.clearance, level)) - among(region, subject.regions)",  # with `DEFAULTS`
    "unplaced": "viewer - has(region)",
    "private": "viewer",  # and no wildcard
    "unconditional": "viewer",  # and no ban with a caveat
    "unbanned": "viewer",  # and no permission reads the bans
}
DEFAULTS = {"clearance": "2", "level": "2", "regions": "[]", "region": '"eu"'}


def schema_text(variant: str) -> str:
    default = {name: f" = {value}" if variant == "defaulted" else "" for name, value in DEFAULTS.items()}
    wildcard = "" if variant == "private" else " | user:*"
    conditional = "" if variant == "unconditional" else " | user with over"
    banned = "nil" if variant == "unbanned" else "banned"
    return f"""use attributes
use expiration
caveat cleared(have int, need int) {{ have >= need }}
caveat over(amount int, limit int) {{ amount > limit }}
caveat among(one string, all list<string>) {{ one in all }}
definition user {{
    attribute clearance: int{default["clearance"]}
    attribute regions: set<string>{default["regions"]}
    attribute blocked: bool
    attribute title: string
}}
definition team {{ relation member: user }}
definition group {{ relation member: user | group#member }}
definition role {{ relation holder: user }}
definition document {{
    relation viewer: user | user with expiration | user with over | group#member | team#member | role#holder{wildcard}
    relation banned: user | user with expiration | group#member | team#member{conditional}
    relation owner: user
    relation barred: user
    attribute level: int{default["level"]}
    attribute region: string{default["region"]}
    permission view = ((({VIEWS[variant]}) + owner) - ({banned} + barred)) - subject.blocked
    permission edit = (viewer & among(subject.title, ["chief"])) - {banned}
}}
"""


# The permission `view` of the store for permission tables, and whether attributes have `DEFAULTS`.
TABLE_VIEWS = [
    ("viewer + owner", False),
    ("owner + (viewer - banned)", False),
    ("viewer - (banned - owner)", False),
    ("viewer - has(region)", True),
    *(
        (view, has_defaults)
        for view in ["viewer & cleared(2, level)", 'viewer - among(region, ["us"])', "(viewer + cleared(2, level)) - banned"]
        for has_defaults in [False, True]
    ),
]
UNFOLLOWABLE_VIEW = ("viewer - subject.blocked", False)


def table_schema_text(view: str, has_defaults: bool) -> str:
    relations = schema_text("defaulted" if has_defaults else "plain").partition("    permission view")[0]
    return f"{relations}    permission view = {view}\n    permission read = (viewer + owner) - (banned + barred)\n}}"


# That of the second store, where everybody may view `document:d1`.
OPEN_SCHEMA = "definition user {}\ndefinition document { relation view: user:* }"

TABLES = "CREATE TABLE people (id text PRIMARY KEY, blocked text, title text, owns text, barred_from text)"

ROWS_MAPPING = """source = "hr"
[tables.people]
relationships = [
    "user:{id}#blocked@bool:{blocked}",
    "user:{id}#title@string:{title}",
    "document:{owns}#owner@user:{id}",
    "document:{barred_from}#barred@user:{id}",
]
"""


def scim_mapping(port: int, naming: str) -> str:
    """`naming` is the attribute by which people are subjects."""
    roles = "".join(
        f"""{{ relationship = "role:{role}#holder@user:{{{naming}}}", when = "'{role}' in roles" }},""" for role in ROLES
    )
    return f"""source = "idp"
[scim]
listen = "127.0.0.1:{port}"
token_file = "scim.token"
suspend = "user:{{{naming}}}"
[tables.users]
relationships = [{roles}]
[tables.members]
relationships = ["team:{{id -> groups.externalId}}#member@user:{{{naming}}}"]
"""
