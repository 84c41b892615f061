"""The limits of depth, and schemas, relationships and contexts that reach them."""

from collections.abc import Callable
from dataclasses import dataclass

# From docs/reference/limits.md and docs/reference/spicedb.md.
CHECK_LEVELS, PERMISSION_LEVELS, CAVEAT_LEVELS, CONTEXT_LEVELS, EXPAND_LEVELS, EXPLAIN_LEVELS = 4000, 128, 100, 32, 44, 40
# From the source: a check on a network thread, the type of a parameter, the expected relations of a validation file, and YAML.
INLINE_LEVELS, TYPE_LEVELS, EXPECTED_RELATION_LEVELS, YAML_LEVELS = 64, 16, 2000, 64
# The `regex` crate takes 250 levels, and a repeated group is two.
PATTERN_GROUPS = 125


def wrap(before: str, inner: str, after: str, count: int) -> str:
    return before * count + inner + after * count


def lists(levels: int) -> object:
    return [lists(levels - 1)] if levels else True


def maps(levels: int) -> object:
    return {"key": maps(levels - 1)} if levels else True


def pattern(groups: int) -> str:
    return wrap("(", "a", ")*", groups)


def alternating(levels: int) -> str:
    """Unions and intersections in turn. The innermost union decides for a member who is not banned."""
    text = "viewer + parent->view"
    for level in range(levels - 2):
        text = f"banned + ({text})" if level % 2 else f"member & ({text})"
    return text


def subtracting(levels: int) -> str:
    return "(viewer + parent->view)" + " - banned" * (levels - 2)


def unions_of_exclusions(levels: int) -> str:
    return wrap("banned + ((", "viewer + parent->view", ") - banned)", (levels - 2) // 2)


def unions_of_intersections(inner: str, pairs: int) -> str:
    """The deeper operand of each intersection comes first, also in the plan, so an explanation shows it before it is cut."""
    return wrap("banned + ((", inner, ") & (member + banned))", pairs)


# Each way in which a caveat can nest: its parameters, and its expression of so many levels. At the limit, CONTEXT makes it true.
EXPRESSIONS: dict[str, tuple[str, Callable[[int], str]]] = {
    "parentheses": ("flag bool", lambda levels: wrap("(", "flag", ")", levels - 1)),
    "negations": ("closed bool", lambda levels: wrap("!(", "closed", ")", levels - 1)),
    "conjunctions": ("flag bool", lambda levels: wrap("flag && (", "flag", ")", levels - 1)),
    "choices": ("flag bool", lambda levels: "!flag ? false : " * (levels - 2) + "flag"),
    "sums": ("number int", lambda levels: "number" + " + 1" * (levels - 2) + " > 0"),
    "calls": ("flag bool", lambda levels: wrap("dyn(", "flag", ")", levels - 2) + " == true"),
    "list_literals": ("flag bool", lambda levels: " == ".join([wrap("[", "flag", "]", levels - 2)] * 2)),
    "map_literals": ("flag bool", lambda levels: " == ".join([wrap("{1: ", "flag", "}", levels - 2)] * 2)),
    "macros": ("flag bool", lambda levels: wrap("[flag].exists_one(each, ", "each", ")", levels - 2)),
    # The evaluation compiles this pattern, below all the macros.
    "computed_pattern": ("pattern string", lambda levels: wrap("[1].all(each, ", "'a'.matches(pattern)", ")", levels - 2)),
}
CAVEATS = {name: (parameters, expression(CAVEAT_LEVELS)) for name, (parameters, expression) in EXPRESSIONS.items()} | {
    "constant_pattern": ("word string", f"word.matches('{pattern(PATTERN_GROUPS)}')"),
    "context_lists": ("lists any", "lists == lists"),
    "context_maps": ("maps map<any>", "maps.isSubtreeOf(maps)"),
    "parameter_type": (f"typed {wrap('list<', 'bool', '>', TYPE_LEVELS)}", "typed" + "[0]" * TYPE_LEVELS),
}
CONTEXT = {
    "flag": True,
    "closed": False,
    "number": 1,
    "word": "a",
    "pattern": pattern(PATTERN_GROUPS),
    "lists": lists(CONTEXT_LEVELS),
    "maps": maps(CONTEXT_LEVELS),
    "typed": lists(TYPE_LEVELS),
}
# For answers that repeat the context. With the deepest maps, these would have more nested messages than a client decodes.
REPEATED_CONTEXT = {name: value for name, value in CONTEXT.items() if name != "maps"}


def caveat(name: str, parameters: str, expression: str) -> str:
    return f"caveat {name}({parameters}) {{\n{expression}\n}}\n"


def definition(name: str, *members: str) -> str:
    return "\n".join([f"definition {name} {{", *members, "}\n"])


def hierarchy(name: str, view: str, *members: str) -> str:
    relations = [f"relation parent: {name}", *(f"relation {each}: user" for each in ("viewer", "member", "banned"))]
    return definition(name, *relations, f"permission view = {view}", *members)


@dataclass(frozen=True)
class Chain:
    """Objects of the type `name`, numbered from 0, each linked to the one before it.

    Ann is a viewer of object 0, so her check of `deepest` is at the limit, and her check of the next and last object is beyond
    it. Eve is a viewer of object 1, so all her checks are within the limit.
    """

    name: str
    schema: str
    levels_per_link: int
    # The levels of a check of object 0.
    first_levels: int
    link: str = "{object}#parent@{before}"
    # A relation that Ann and Eve need on every object.
    everywhere: str = ""

    def deepest(self, levels: int = CHECK_LEVELS) -> int:
        return (levels - self.first_levels) // self.levels_per_link

    def at(self, number: int) -> str:
        return f"{self.name}:{number}"

    def relationships(self, last: int | None = None) -> list[str]:
        numbers = range((self.deepest() + 1 if last is None else last) + 1)
        found = [self.link.format(object=self.at(number), before=self.at(number - 1)) for number in numbers[1:]]
        if self.everywhere:
            found += [f"{self.at(number)}#{self.everywhere}@user:{user}" for number in numbers for user in ("ann", "eve")]
        return [*found, f"{self.at(0)}#viewer@user:ann", f"{self.at(1)}#viewer@user:eve"]


def chain(name: str, view: str, levels: int, everywhere: str = "") -> Chain:
    return Chain(name, hierarchy(name, view), levels, levels, everywhere=everywhere)


# Two chains with one level for each link. Their end is an exclusion, since plain unions are followed without recursion. There, a
# user with the name of a caveat is a viewer under that caveat.
END = (
    "relation viewer: " + " | ".join(["user", *(f"user with {name}" for name in CAVEATS)]),
    "relation banned: user",
    "permission allowed = viewer - banned",
)
ARROWS = Chain("arrows", definition("arrows", *END, "relation parent: arrows", "permission view = allowed + parent->view"), 1, 3)
USERSETS = Chain(
    "usersets",
    definition("usersets", *END, "relation view: usersets#view | usersets#allowed"),
    1,
    3,
    link="{object}#view@{before}#view",
)
ALTERNATING = chain("alternating", alternating(PERMISSION_LEVELS), PERMISSION_LEVELS, everywhere="member")
SUBTRACTING = chain("subtracting", subtracting(PERMISSION_LEVELS), PERMISSION_LEVELS)
CONDITIONAL = Chain(
    "conditional",
    hierarchy("conditional", subtracting(3)).replace("parent: conditional", "parent: conditional with parentheses"),
    3,
    3,
    link="{object}#parent@{before}[parentheses]",
)
CHAINS = [
    ARROWS,
    USERSETS,
    chain("all_parents", "viewer + parent.all(view)", 2),
    chain("intersections", "(viewer + parent->view) & (viewer + parent->view)", 3),
    chain("exclusions", subtracting(3), 3),
    chain("double_exclusions", "member - (member - (viewer + parent->view))", 4, everywhere="member"),
    CONDITIONAL,
    ALTERNATING,
    SUBTRACTING,
]
# Longer than the limit of a check, which plain unions do not have.
UNIONS, UNION_LINKS = chain("unions", "viewer + parent->view", 1), CHECK_LEVELS + 1000
# A check of a `detour` first goes down from the middle of one of these chains, and then from its top to the middle, whose result
# is known by then. The explanation shows only the second way, and follows it to its own limit: deeper than any check.
EXPLAINED = [
    chain("explained_exclusions", subtracting(PERMISSION_LEVELS), PERMISSION_LEVELS),
    chain("explained_unions", unions_of_exclusions(PERMISSION_LEVELS), PERMISSION_LEVELS),
]
DETOUR = definition(
    "detour",
    *(f"relation {name}: {' | '.join(each.name for each in EXPLAINED)}" for name in ("middle", "top")),
    "relation holder: user",
    "relation banned: user",
    "permission view = (middle->view - holder) + (top->view - banned)",
)
# The same detour, over the operators whose explanation takes the most stack, ends at a `bottom`. A check needs only to know
# whether Ann may be a viewer of its folder. The explanation asks whether she certainly is, and so begins the deepest check
# at its own limit.
STACKED_VIEW = unions_of_intersections("viewer + parent->view", (PERMISSION_LEVELS - 2) // 2)
STACKED_LINKS = EXPLAIN_LEVELS - 2
STACKED_SCHEMA = (
    hierarchy("stacked", STACKED_VIEW).replace("parent: stacked", "parent: stacked | bottom")
    + definition(
        "bottom", "relation holder: user", "relation folder: arrows", "permission view = holder - (folder->view - holder)"
    )
    + definition(
        "summit",
        "relation holder: user",
        "relation banned: user",
        "relation folder: arrows",
        "relation middle: stacked",
        "relation top: stacked",
        "permission view = (holder - folder->view) + (middle->view - holder) + (top->view - banned)",
    )
)
STACKED_RELATIONSHIPS = [
    *(f"{name}:one#holder@user:ann" for name in ("summit", "bottom")),
    *(f"{name}:one#folder@{ARROWS.at(ARROWS.deepest() - 3)}" for name in ("summit", "bottom")),
    f"summit:one#middle@stacked:{STACKED_LINKS // 2}",
    f"summit:one#top@stacked:{STACKED_LINKS - 1}",
    *(f"stacked:{number}#member@user:ann" for number in range(STACKED_LINKS)),
    *(f"stacked:{number + 1}#parent@stacked:{number}" for number in range(STACKED_LINKS - 1)),
    "stacked:0#parent@bottom:one",
]
# The check of a `ladder` decides one step after the other, and so stays on a network thread. Its explanation descends them all.
LADDER = definition(
    "ladder",
    "relation member: user",
    "relation banned: user",
    "permission step0 = member",
    *(
        f"permission step{number + 1} = {unions_of_intersections(f'step{number}', (INLINE_LEVELS - 5) // 2)}"
        for number in range(EXPLAIN_LEVELS)
    ),
    "permission view = "
    + "".join(f"(step{number} - member) + " for number in range(EXPLAIN_LEVELS))
    + f"(step{EXPLAIN_LEVELS} - banned)",
)
# Permissions that each name the one before, at two levels each.
NAMES = CHECK_LEVELS // 2

USER = "definition user {}\n"
ALL_CAVEATS = "".join(caveat(name, *parts) for name, parts in CAVEATS.items())
# Small enough for the prover, and for a node's validation.
NESTED_SCHEMA = USER + ALL_CAVEATS + ARROWS.schema + ALTERNATING.schema + SUBTRACTING.schema
SCHEMA = "".join(
    [
        USER,
        ALL_CAVEATS,
        *(each.schema for each in [*CHAINS, UNIONS, *EXPLAINED]),
        DETOUR,
        STACKED_SCHEMA,
        LADDER,
        # A lookup finds a document by its holder, and must then check the whole chain at once.
        definition("document", "relation holder: user", "relation folder: arrows", "permission view = holder & folder->view"),
        definition(
            "names",
            "relation step0: user",
            "relation banned: user",
            *(f"permission step{number + 1} = step{number} - banned" for number in range(NAMES + 1)),
        ),
        hierarchy(
            "expanded",
            "parent->view",
            "permission within = viewer" + " - banned" * (EXPAND_LEVELS - 1),
            "permission beyond = viewer" + " - banned" * EXPAND_LEVELS,
        ),
    ]
)
RELATIONSHIPS = [
    *(relationship for each in CHAINS for relationship in each.relationships()),
    *UNIONS.relationships(UNION_LINKS),
    *(f"usersets:{number}#view@usersets:{number}#allowed" for number in (0, 1)),
    *(f"{each.at(0)}#viewer@user:{name}[{name}]" for each in (ARROWS, USERSETS) for name in CAVEATS),
    *(relationship for each in EXPLAINED for relationship in each.relationships(EXPLAIN_LEVELS)),
    *(f"detour:{each.name}#middle@{each.at(EXPLAIN_LEVELS // 2)}" for each in EXPLAINED),
    *(f"detour:{each.name}#top@{each.at(EXPLAIN_LEVELS)}" for each in EXPLAINED),
    *(f"detour:{each.name}#holder@user:ann" for each in EXPLAINED),
    *STACKED_RELATIONSHIPS,
    "ladder:one#member@user:ann",
    "arrows:0#viewer@user:bob",
    "document:within#holder@user:ann",
    f"document:within#folder@{ARROWS.at(ARROWS.deepest() - 2)}",
    "document:beyond#holder@user:bob",
    f"document:beyond#folder@{ARROWS.at(ARROWS.deepest() + 1)}",
    "names:one#step0@user:ann",
    *(f"expanded:{number + 1}#parent@expanded:{number}" for number in range(EXPAND_LEVELS // 2)),
]


def openfga_model(levels: int) -> str:
    """Like `subtracting`. OpenFGA's language counts the parentheses around the whole as a level."""
    view = wrap("(", "(viewer or view from parent)", " but not banned)", levels - 2)
    relations = ["parent: [folder]", "viewer: [user]", "banned: [user]", f"view: {view}"]
    return "model\n  schema 1.1\ntype user\ntype folder\n  relations\n" + "".join(f"    define {each}\n" for each in relations)


def openfga_json(levels: int) -> dict[str, object]:
    """A model whose relation `view` has so many levels of exclusions."""
    view: object = {"computedUserset": {"relation": "viewer"}}
    for _ in range(levels - 1):
        view = {"difference": {"base": view, "subtract": {"computedUserset": {"relation": "banned"}}}}
    users = {"directly_related_user_types": [{"type": "user"}]}
    folder = {
        "type": "folder",
        "relations": {"viewer": {"this": {}}, "banned": {"this": {}}, "view": view},
        "metadata": {"relations": {"viewer": users, "banned": users}},
    }
    return {"schema_version": "1.1", "type_definitions": [{"type": "user"}, folder]}
