"""Generates and shrinks the random sequences of steps of the model-based test. A step is the name of a method of
`World` and its arguments. A step names an account or a write by a number, modulo how many there are, so that the step
is valid after any other steps.
"""

import random
from collections.abc import Callable
from typing import Any

from model import unqualified
from providers import CHANGES
from schema import DOCUMENTS, GROUPS, PEOPLE, QUALIFIERS, REGIONS, ROLES, TEAMS, VIEWS

Step = list[Any]
# How the objects that can be deleted begin: no wildcard, and no value of an attribute.
OBJECTS = ("document:", "group:", "team:", "role:", *(f"user:{person}" for person in PEOPLE))


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.recent: list[str] = []

    def relationship(self) -> str:
        """Often one of the last few: writes must meet for undo to be tried."""
        choose = self.random.choice
        if self.recent and self.random.random() < 0.5:
            return self.varied(choose(self.recent[-4:]))
        document = f"document:{choose(DOCUMENTS)}"
        person = f"user:{choose(PEOPLE)}"
        team = f"team:{choose(TEAMS)}#member"
        group = f"group:{choose(GROUPS)}#member"
        member = choose([f"{group}@{person}"] * 3 + [f"group:{GROUPS[0]}#member@group:{GROUPS[1]}#member"])
        viewer = f"{document}#viewer@{choose([person, person, group, group, team, f'role:{choose(ROLES)}#holder', 'user:*'])}"
        values = [
            f"{person}#clearance@int:{choose('123')}",
            f"{document}#level@int:{choose('12')}",
            f"{person}#regions@string:{choose(REGIONS)}",
            f"{document}#region@string:{choose(REGIONS)}",
        ]
        ban = f"{document}#banned@{choose([person, person, group, team])}"
        self.recent.append(choose([viewer] * 5 + [ban, member] * 2 + values))
        return self.varied(self.recent[-1])

    def varied(self, relationship: str) -> str:
        """The same with any qualifier, if it can have one; or another value of the same number."""
        plain = unqualified(relationship)
        if "@int:" in plain:
            return plain[:-1] + self.random.choice("123")
        is_personal = plain.startswith("document:") and plain.partition("@user:")[2] in PEOPLE
        return plain + self.random.choice(["", "", "", *QUALIFIERS]) if is_personal else plain

    def relationships(self, max_count: int) -> list[str]:
        return [self.relationship() for _ in range(self.random.randint(1, max_count))]

    def selector(self, relationship: str) -> dict[str, str]:
        """Names a relation, so that the filter meets nothing that a source owns."""
        relation, _, subject = unqualified(relationship).partition("@")
        resource, _, name = relation.partition("#")
        resource_type, _, resource_id = resource.partition(":")
        subject_type, _, subject_id = subject.partition("#")[0].partition(":")
        narrowings = [{}, {"resource-id": resource_id}, {"subject-type": subject_type, "subject-id": subject_id}]
        return {"resource-type": resource_type, "relation": name, **self.random.choice(narrowings)}

    def object_deletion(self) -> list[Step]:
        """An object of a recent write is deleted. That is undone, or else a deletion before it, which must not bring it back."""
        relationships = self.relationships(4)
        resource, _, subject = unqualified(relationships[0]).partition("@")
        names = [name.partition("#")[0] for name in [resource, subject]]
        deletion: Step = ["delete_object", self.random.choice([name for name in names if name.startswith(OBJECTS)])]
        if self.random.random() < 0.5:
            return [["write", relationships, []], deletion, ["undo", 0]]
        return [["write", relationships, []], ["write", [], relationships], deletion, ["undo", 1]]

    def assignment(self) -> list[Step]:
        """A relation is set. That is undone, or else a deletion before it, which must not bring back a subject."""
        relationships = self.relationships(6)
        relation = relationships[0].partition("@")[0]
        subjects = [it for it in [self.varied(relationships[0]), *self.relationships(12)] if it.startswith(f"{relation}@")]
        assignment: Step = ["set_relation", relation, subjects[self.random.randrange(2) :]]
        if self.random.random() < 0.5:
            return [["write", relationships, []], assignment, ["undo", 0]]
        return [["write", relationships, []], ["write", [], relationships], assignment, ["undo", 1]]

    def row(self) -> dict[str, str | None]:
        choose = self.random.choice
        return {
            "blocked": choose([None, None, "false", "false", "false", "true", "true", "true", "perhaps"]),
            "title": choose([None, "chief", "chief", "clerk", "ж" * 200]),
            "owns": choose([None, *DOCUMENTS, "no id"]),
            "barred_from": choose([None, None, None, *DOCUMENTS, "no id"]),
        }

    def silence(self, person: str, number: int) -> Step:
        steps: list[Step] = [["put_row_in_silence", person, self.row()], ["silence_provider"], ["silence_file"]]
        return steps[number % len(steps)]

    def repetition(self) -> list[Step]:
        """A write, a part of it again, which changes nothing, and the undo of the first. The repetition may be an undo."""
        relationships = self.relationships(4)
        part = relationships[:2]
        if self.random.random() < 0.4:
            return [["write", relationships, []], ["write", part, []], ["undo", 1]]
        if self.random.random() < 0.3:
            return [["write", relationships, []], ["write", [], part], ["undo", 1], ["undo", 1]]
        again: Step = ["write", [], part] if self.random.random() < 0.5 else ["delete_by_filter", self.selector(part[0])]
        return [["write", relationships, []], ["write", [], relationships], again, ["undo", 1]]

    def in_turn(self) -> list[Step]:
        """Several writes in the same places, perhaps repeated, and their undos, newest first."""
        places = self.relationships(3)
        writes: list[Step] = []
        for _ in range(self.random.randint(2, 3)):
            varied = [self.varied(place) for place in places]
            cut = self.random.randint(0, len(varied))
            writes += [["write", varied[:cut], varied[cut:]]] * self.random.choice([1, 1, 2])
        return writes + [["undo", 2 * turn] for turn in range(len(writes))]

    def outweighed(self) -> list[Step]:
        """A grant and the ban that outweighs it; one of them is changed by mistake, and the other one, or the schema, later."""
        choose = self.random.choice
        document, person, group = f"document:{choose(DOCUMENTS)}", f"user:{choose(PEOPLE)}", f"group:{choose(GROUPS)}#member"
        grant, ban = (self.varied(f"{document}#{name}@{choose([person, person, group])}") for name in ["viewer", "banned"])
        member = f"{group}@{person}"
        both: Step = ["write", [grant, ban, member], []]
        story: list[Step] = choose(
            [
                [both, ["write", [], [grant]], ["write", [], [ban]]],
                [both, ["write", [], [grant]], ["write", [self.varied(ban)], [member]]],
                [["write", [member], [grant, ban]], ["write", [ban], []], ["write", [grant], []]],
                [both, ["write", [], [grant, ban]], ["write_schema", "unconditional"], ["write", [member], []]],
                [both, ["write", [], [ban]], ["release"], ["write_schema", "unbanned"], both, both],
                [both, ["release"], ["write_schema", "unbanned"], ["write", [], [ban]], ["write", [], [ban]]],
                [both, ["write", [], [grant]], ["write_schema", "unbanned"], ["write", [member], []]],
                [both, ["write", [], [grant, ban]], ["write", [], [unqualified(ban)]], ["undo", 1], ["lapse", f"{document}#banned@{person}"]],
            ]
        )
        return [["write_schema", "plain"], *story, ["undo", 0 if story[-1][0] == "lapse" else 1]]

    def uncovered(self) -> list[Step]:
        """A value that keeps somebody out only since it is stored, a grant that comes later, and the undo of the value."""
        document, person = f"document:{self.random.choice(DOCUMENTS)}", f"user:{self.random.choice(PEOPLE)}"
        values = [("defaulted", f"{person}#clearance@int:1"), ("defaulted", f"{document}#level@int:3")]
        variant, value = self.random.choice([*values, ("unplaced", f"{document}#region@string:uk")])
        return [["write_schema", variant], ["write", [value], []], ["write", [f"{document}#viewer@{person}"], []], ["undo", 1]]

    def with_late_repetitions(self, sequence: list[Step]) -> list[Step]:
        """Gives half of the undos an idempotency key, and often repeats a recent call after a step that may contradict it."""
        steps: list[Step] = []
        for name, *arguments in sequence:
            steps.append(["undo_with_key" if name == "undo" and self.random.random() < 0.5 else name, *arguments])
            if name in ("suspend", "resume", "undo") and self.random.random() < 0.3:
                steps.append(["repeat_late", self.random.randrange(4)])
        return steps

    def with_store_moves(self, sequence: list[Step]) -> list[Step]:
        """Moves the store once or twice, so that each sequence continues at another cluster."""
        steps = list(sequence)
        for _ in range(self.random.randint(1, 2)):
            steps.insert(self.random.randint(len(steps) // 4, 3 * len(steps) // 4), ["move_store"])
        return steps

    def with_reused_keys(self, sequence: list[Step]) -> list[Step]:
        """Adds a run of OpenFGA's writes about two people, so that keys and contents both recur."""
        choose = self.random.choice
        people = [[PEOPLE[0]], [PEOPLE[0]], [PEOPLE[1]], list(PEOPLE[:2])]
        writes = [[choose(["a", "a", "a", "b", None]), choose(["writes", "deletes"]), choose(people)] for _ in range(60)]
        at = self.random.randint(0, len(sequence))
        return [*sequence[:at], ["reuse_keys", writes], *sequence[at:]]

    def steps(self) -> list[Step]:
        """One step, or the few of an accident, another write, and the undo of the accident."""
        choose = self.random.choice
        person = choose(PEOPLE)
        number = self.random.randrange(12)
        suspension = [person, choose(["", "", "audit"]), self.random.random() < 0.3]
        writes: list[Callable[[], Step]] = [
            lambda: ["write", self.relationships(4), []],
            lambda: ["write", [], self.relationships(2)],
            lambda: ["write", self.relationships(2), self.relationships(2)],
            lambda: ["delete_by_filter", self.selector(self.relationship())],
            lambda: ["import_lines", self.relationships(6)],
        ]
        kinds: list[tuple[int, Callable[[], list[Step]]]] = [
            (10, lambda: [choose(writes)()]),
            (6, lambda: [choose(writes)(), choose(writes)(), ["undo", 1]]),
            (6, self.repetition),
            (3, self.in_turn),
            (4, self.outweighed),
            (2, self.uncovered),
            (4, self.object_deletion),
            (4, self.assignment),
            (2, lambda: [["move_relation", number, self.random.randrange(1000)]]),
            (2, lambda: [["lapse", f"document:{choose(DOCUMENTS)}#{choose(['viewer', 'banned'])}@user:{person}"]]),
            (1, lambda: [["toggle_floor", choose(["document", "group"])]]),
            (4, lambda: [["undo", number]]),
            (4, lambda: [["suspend", suspension, choose([None, 1, 7]), choose(["operator", "alarm", "job"])] for _ in range(2)]),
            (8, lambda: [["resume", number]]),
            (8, lambda: [["put_row", person, self.row()]]),
            (1, lambda: [["delete_row", person]]),
            (2, lambda: [self.silence(person, number)]),
            (6, lambda: [["provision", person, choose(PEOPLE), self.random.sample(ROLES, choose([0, 1, 2]))]]),
            (22, lambda: [["change_account", number, choose(list(CHANGES)), self.random.randrange(60)]]),
            (3, lambda: [["write_schema", choose(list(VIEWS))]]),
            (2, lambda: [[choose(["release", "retire"])]]),
            (1, lambda: [["replace_key"]]),
            (1, lambda: [["back_up"]]),
            (1, lambda: [["restore"]]),
            (3, lambda: [["move"]]),
            (2, lambda: [["restore_store", 2 * number]]),
        ]
        return self.random.choices([make for _, make in kinds], [weight for weight, _ in kinds])[0]()


def generate(seed: int, length: int) -> list[Step]:
    generator = Generator(seed)
    sequence: list[Step] = []
    while len(sequence) < length:
        sequence += generator.steps()
    return generator.with_reused_keys(generator.with_store_moves(generator.with_late_repetitions(sequence)))


def shrink(sequence: list[Step], failing_prefix: Callable[[list[Step]], list[Step] | None]) -> list[Step]:
    """Leaves out halves, quarters, … and single steps, as long as the sequence fails in the same way."""
    size = len(sequence) // 2
    while size:
        start = 0
        while start < len(sequence) - 1:
            shorter = failing_prefix(sequence[:start] + sequence[min(start + size, len(sequence) - 1) :])
            if shorter is None:
                start += size
            else:
                sequence = shorter
        size //= 2
    return sequence
