"""Generates random tables for the tests of SQL filters: how each database declares and stores a column, and which ids
in Quorate correspond to the column's values.
"""

import json
import random
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

DIALECTS = ("POSTGRESQL", "MYSQL", "SQLITE")
SCHEMA = r"""
definition TABLE/user { attribute clearance: int; attribute admin: bool }
definition TABLE/folder { relation viewer: TABLE/user }
definition TABLE/document {
    relation parent: TABLE/folder
    relation owner: TABLE/user
    relation viewer: TABLE/user
    relation banned: TABLE/user
    attribute level: int
    attribute label: string
    attribute weight: double
    attribute public: bool
    attribute ends: timestamp
    permission view = (viewer + owner + public + (parent->viewer & cleared(subject.clearance, level))) - banned
    permission shared = viewer + owner + parent->viewer
    permission elsewhere = subject.admin - (parent->viewer + owner + banned)
    permission labelled = among(label, ["a", "it's \"b\\", ""]) + (light(weight) - has(level))
    permission unlabelled = subject.admin - (among(label, ["a", "ü"]) + public)
    permission current = subject.admin - over(context.now, ends)
    permission senior = cleared(level, subject.clearance) + (over(context.now, ends) - light(weight))
}"""
CAVEATS = """use attributes
caveat cleared(have int, need int) { have >= need }
caveat among(one string, all list<string>) { one in all }
caveat light(weight double) { weight < 1.5 || weight == 7.25 || (weight > 50.0 && weight < 77.002834) || weight > 99.0 }
caveat over(now timestamp, ends timestamp) { now >= ends }"""
PERMISSIONS = ["view", "shared", "elsewhere", "labelled", "unlabelled", "current", "senior"]
CONTEXT = {"now": "2030-01-01T00:00:00.5Z"}


@dataclass(frozen=True)
class Column:
    # For each of DIALECTS; None where the database has no such type.
    types: Sequence[str | None]
    description: dict[str, Any]
    # The cluster's values, before the prefix and escapes.
    values: Sequence[Any]
    # The cells that have a value.
    cells: Callable[[Any], list[Any]] = lambda value: [value]
    # Ids that no cell has.
    absent_ids: Sequence[str] = ()
    # Without the description: whether a filter selects the allowed rows, or at least no others. None if not even that.
    undescribed_is_exact: bool | None = True
    # Whether the database compares cells as the cluster compares ids, which query plans need.
    suits_plans: bool = True
    # If not, allowed rows may be missing: those with a rare capital, or with a cell that is not of the described type.
    is_exact: bool = True

    def id(self, value: Any) -> str:
        escaped = (chr(it) if chr(it).isalnum() and it < 128 or it in b"/_|-+" else f"={it:02X}" for it in str(value).encode())
        return str(self.description.get("prefix", "")) + "".join(escaped)


LONG = 1790000000000000001
TEXTS = ["ann", "Ann", "ann ", "ü", "u", "a,b", "it's \"b\\", "7", "07", "NULL", "%s"]
NUMBERS = [0, 7, -7, 10, LONG, LONG + 1, 2**63 - 1, -(2**63)]
NO_NUMBERS = ["007", "+7", "-0", "7x", "7.0", "1e1", " 7", "ann"]
UUIDS = [str(uuid.UUID(int=random.Random(seed).getrandbits(128), version=4)) for seed in range(8)]
NO_UUIDS = ["legacy-7", UUIDS[0][:-1], UUIDS[1] + "0"]
SPELLINGS = [" Ann ", "ANN", "ann", "ann\t", "Bob@Example.com", "bob@example.com ", "Ivo", "Kim", "7", "eve"]
CAPITALS = ["Émile", "émile", "ÉMILE", "İvo", "Ivo", "ΟΔΟΣ", "οδοσ", "\u212aim", "kim", "Ирина", "Ⱥb"]


def uuids(name: str, types: Sequence[str], cell: Callable[[str], Any], **others: Any) -> Column:
    return Column(types, {"type": f"TYPE_{name}"}, UUIDS, lambda value: [cell(value)], NO_UUIDS, **others)


def normalised(cells: list[str], trim: bool, lower: bool, is_exact: bool = True) -> Column:
    def value(cell: str) -> str:
        cell = cell.strip(" ") if trim else cell
        return cell.lower() if lower else cell

    def spellings(wanted: str) -> list[str]:
        return [cell for cell in cells if value(cell) == wanted]

    types, values = ["text", "varchar(40) CHARACTER SET utf8mb4", "TEXT"], sorted({value(cell) for cell in cells})
    return Column(
        types,
        {"trim": trim, "lower": lower},
        values,
        cells=spellings,
        absent_ids=["EVE", " Eve"],
        undescribed_is_exact=None,
        suits_plans=False,
        is_exact=is_exact,
    )


TEXT = Column(
    ['text COLLATE "C"', "varchar(40) COLLATE utf8mb4_bin", "TEXT"], {"type": "TYPE_TEXT"}, TEXTS, absent_ids=["ANN", "日"]
)
INTEGER = Column(["bigint", "bigint", "INTEGER"], {"type": "TYPE_INTEGER"}, NUMBERS, absent_ids=NO_NUMBERS)
UUID = uuids("UUID", ["uuid", "char(36)", "TEXT"], str)
IDS = [
    TEXT,
    replace(TEXT, types=["citext", "varchar(40) CHARACTER SET latin1", "TEXT COLLATE NOCASE"], suits_plans=False),
    replace(TEXT, types=["text COLLATE any_case", "varchar(40) CHARACTER SET utf16", "COLLATE RTRIM"], suits_plans=False),
    INTEGER,
    replace(INTEGER, absent_ids=[*NO_NUMBERS, str(2**63), str(2**64 + 7), "9" * 70], suits_plans=False),
    replace(
        INTEGER,
        types=["numeric(20)", "bigint unsigned", None],
        values=[0, 7, LONG, LONG + 1, 2**64 - 2, 2**64 - 1],
        suits_plans=False,
    ),
    UUID,
    uuids("UUID_HEX", ["char(32)"] * 3, lambda it: uuid.UUID(it).hex, undescribed_is_exact=False),
    uuids("UUID_HEX", ["char(32)"] * 3, lambda it: uuid.UUID(it).hex.upper(), undescribed_is_exact=False, suits_plans=False),
    uuids(
        "UUID_BYTES",
        ["bytea", "binary(16)", "BLOB"],
        lambda it: uuid.UUID(it).bytes,
        undescribed_is_exact=False,
        suits_plans=False,
    ),
    normalised(SPELLINGS, trim=True, lower=True),
    normalised(SPELLINGS, trim=True, lower=False),
    normalised(CAPITALS, trim=False, lower=True, is_exact=False),
]
TIMES = [datetime(2030, 1, 1, 0, 0, 0, micros, UTC) for micros in (0, 500_000, 501_000)]
ZONED = Column(["timestamptz", "datetime(6)", "TEXT"], {}, TIMES)
UNZONED = Column(
    ["timestamp", "datetime(6)", "TEXT"], {"type": "TYPE_TIMESTAMP"}, TIMES, lambda it: [it.replace(tzinfo=None)], (), None
)
ATTRIBUTES = {
    "level": Column(["bigint", "bigint", "INTEGER"], {}, [1, 2, LONG, LONG + 1]),
    "label": Column(
        ["text", "varchar(20) CHARACTER SET latin1", "TEXT COLLATE NOCASE"], {}, ["a", "A", "a ", "it's \"b\\", "ü", "u"]
    ),
    # SQLite 3.40 reads the last number with an error in the last bit.
    "weight": Column(["float8", "double", "REAL"], {}, [0.1, 1.5, 7.25, 77.002834]),
    "public": Column(["boolean"] * 3, {}, [True, False, False]),
}


def flag(types: Sequence[str | None], yes: Any, no: Any, description: dict[str, Any], **others: Any) -> Column:
    return Column(types, description, [True, False], lambda it: [yes if it else no], **{"suits_plans": False, **others})


def with_invalid_cells(column: Column, types: Sequence[str | None], *cells: Any) -> Column:
    """Some rows have one of `cells`, whatever value the cluster has for them."""
    spellings = column.cells
    return replace(column, types=types, cells=lambda it: [*spellings(it), *cells], suits_plans=False, is_exact=False)


def loose(types: Sequence[str | None], name: str, values: Sequence[Any], **others: Any) -> Column:
    """Ids that are not all of the described type, or not in its spelling."""
    return Column(types, {"type": f"TYPE_{name}"}, values, absent_ids=["eve"], suits_plans=False, is_exact=False, **others)


YES_NO = {"type": "TYPE_TEXT", "trueValue": "Y", "falseValue": "N"}
ONE_ZERO = {"type": "TYPE_TEXT", "trueValue": "1", "falseValue": "0"}
DIGITS = [None, "enum('0','1')", "TEXT"]
STRINGS = [None, "varchar(50)", "TEXT"]
# Columns that a database compares unlike the cluster. Each gets a table in which all other columns are ordinary.
ODD_COLUMNS = [
    ("public", flag(DIGITS, "1", "0", {"type": "TYPE_BOOLEAN"})),
    ("public", flag(DIGITS, "1", "0", ONE_ZERO)),
    ("public", flag(DIGITS, "1", "0", {"type": "TYPE_INTEGER"}, is_exact=False)),
    ("public", flag([None, "bit(1)", "INTEGER"], 1, 0, {})),
    ("public", flag([None, "enum('Y','N')", "TEXT"], "Y", "N", YES_NO, undescribed_is_exact=False)),
    ("public", flag(["char(1)"] * 3, "Y", "N", YES_NO, undescribed_is_exact=None, suits_plans=True)),
    ("public", flag(["smallint"] * 3, 1, 0, {"type": "TYPE_INTEGER"}, undescribed_is_exact=None, suits_plans=True)),
    ("public", with_invalid_cells(flag([], "Y", "N", YES_NO), STRINGS, "y", "")),
    ("level", with_invalid_cells(ATTRIBUTES["level"], STRINGS, "", "high")),
    ("level", with_invalid_cells(ATTRIBUTES["level"], ["numeric", None, None], "NaN")),
    ("level", Column([None, "enum('2','1','0')", None], {}, [0, 1, 2], lambda it: [str(it)], suits_plans=False, is_exact=False)),
    ("weight", with_invalid_cells(ATTRIBUTES["weight"], ["float8", None, "REAL"], "NaN")),
    ("weight", with_invalid_cells(ATTRIBUTES["weight"], STRINGS, "", "heavy")),
    ("ends", with_invalid_cells(ZONED, [None, "datetime(6)", "TEXT"], "0000-00-00 00:00:00", 0)),
    (
        "ends",
        with_invalid_cells(ZONED, [None, "varchar(40)", "TEXT"], "2029-13-45", "2029-12-31 10:00:00 PM", "2031-01-01 junk"),
    ),
    ("ends", replace(ZONED, description={"type": "TYPE_TIMESTAMP"}, suits_plans=False)),
    ("ends", replace(UNZONED, description={"type": "TYPE_TIMESTAMPTZ"}, undescribed_is_exact=True, suits_plans=False)),
    ("id", loose(["varchar(36)"] * 3, "TEXT", UUIDS, cells=lambda it: [it, it.upper()])),
    ("id", loose(STRINGS, "UUID", [*UUIDS[:4], *NO_UUIDS])),
    ("parent", loose(STRINGS, "UUID", UUIDS, cells=lambda it: [it, f"urn:uuid:{it}"], undescribed_is_exact=None)),
    ("parent", loose(["text", *STRINGS[1:]], "UUID_HEX", NO_UUIDS)),
    ("parent", loose(STRINGS, "INTEGER", ["0", "7", "007", "7x", "ann", str(LONG), str(LONG + 1)])),
]
SUBJECT_TYPES = {"level": "int", "label": "string", "weight": "double", "public": "bool", "ends": "timestamp"}


@dataclass
class Table:
    name: str
    columns: dict[str, Column]
    # The row's number, and then its cells.
    rows: list[tuple[Any, ...]] = field(default_factory=list)
    # The id of each row that has one.
    ids: dict[int, str] = field(default_factory=dict)
    users: list[str] = field(default_factory=list)
    relationships: list[str] = field(default_factory=list)

    def fill(self, chance: random.Random) -> Table:
        """Adds rows, and the relationships that agree with them."""
        document, folder, user = (f"{self.name}/{name}" for name in ("document", "folder", "user"))
        ids, parents, owners = (self.columns[name] for name in ("id", "parent", "owner"))
        people = chance.sample(owners.values, 2)
        for value in [*ids.values, *([] if ids.description.get("notNull") else [None])]:
            values = {}
            for name, column in self.columns.items():
                choices = [*column.values, *(people * 2 if name == "owner" else [])]
                values[name] = chance.choice(choices + ([] if column.description.get("notNull") else [None]))
            del values["id"]
            for cell in [None] if value is None else ids.cells(value):
                cells = [None if it is None else chance.choice(self.columns[name].cells(it)) for name, it in values.items()]
                self.rows.append((len(self.rows), cell, *cells))
                self.ids |= {} if value is None else {len(self.rows) - 1: ids.id(value)}
            for name, it in values.items():
                if value is not None and it is not None:
                    subject = {"parent": f"{folder}:{parents.id(it)}", "owner": f"{user}:{owners.id(it)}"}.get(name)
                    plain = json.dumps(it, default=datetime.isoformat, ensure_ascii=False) if not subject else ""
                    self.relationships.append(
                        f"{document}:{ids.id(value)}#{name}@{subject or f'{SUBJECT_TYPES[name]}:{plain}'}"
                    )
        self.users = [owners.id(it) for it in [*people, chance.choice(owners.absent_ids)]]
        for person in (f"{user}:{it}" for it in self.users):
            self.relationships += [f"{person}#admin@bool:true", f"{person}#clearance@int:{chance.choice([1, LONG])}"]
            for of, column, relation in [(folder, parents, "viewer"), (document, ids, "viewer"), (document, ids, "banned")]:
                named = [column.id(it) for it in [*column.values, *(column.absent_ids if chance.random() < 0.6 else [])]]
                # With a prefix, no cell has the bare value as its id either.
                named += ["7", UUIDS[0]] if "prefix" in column.description else []
                self.relationships += [f"{of}:{it}#{relation}@{person}" for it in named if chance.random() < 0.3]
        return self


def required(column: Column) -> Column:
    return replace(column, description={**column.description, "notNull": True})


OPTIONAL = {"id": required(TEXT), "parent": TEXT, "owner": TEXT, **ATTRIBUTES, "ends": ZONED}


def long_table(seed: int) -> Table:
    """Its one user may view more folders than asyncpg, Prisma or SQLite take parameters. Other drivers take any filter's values.

    The list of these folders grants the permission `shared`, and bans from `elsewhere`. Rows are at both of its ends.
    """
    folders = [f"{number:05}" for number in range(33_000)]
    parent = replace(TEXT, values=[*folders[::11_000], folders[-1], *TEXTS[:4]])
    columns = OPTIONAL | {"id": replace(OPTIONAL["id"], values=[f"d{number}" for number in range(60)]), "parent": parent}
    table = Table("lengthy", columns).fill(random.Random(seed))
    table.users = table.users[:1]
    table.relationships += [f"lengthy/folder:{it}#viewer@lengthy/user:{table.users[0]}" for it in folders]
    return table


def tables(seed: int, count: int) -> list[Table]:
    """Two tables of schema.prisma, `count` random ones, and one for each odd column."""
    chance = random.Random(seed)

    def varied(name: str, column: Column) -> Column:
        if name not in SUBJECT_TYPES and chance.random() < 0.15:
            column = replace(column, description={**column.description, "prefix": "x_"}, undescribed_is_exact=None)
        return required(column) if chance.random() < 0.3 else column

    numbered = {"id": INTEGER, "parent": UUID, "owner": INTEGER, **ATTRIBUTES, "ends": UNZONED}
    found = [Table("optional", OPTIONAL), Table("required", {name: required(it) for name, it in numbered.items()})]
    for number in range(count):
        # Each type has its turn as the id, and every other table is one that needs no description.
        kinds = [it for it in IDS if it.undescribed_is_exact is not None or number // len(IDS) % 2]
        columns = {"id": IDS[number % len(IDS)], "parent": chance.choice(kinds), "owner": chance.choice(kinds), **ATTRIBUTES}
        columns["ends"] = chance.choice([ZONED, UNZONED]) if kinds == IDS else ZONED
        found.append(Table(f"random{number}", {name: varied(name, it) for name, it in columns.items()}))
    ordinary = {**OPTIONAL, "id": replace(INTEGER, values=range(40))}
    found += [Table(f"odd{number}", {**ordinary, name: column}) for number, (name, column) in enumerate(ODD_COLUMNS)]
    return [table.fill(chance) for table in found]
