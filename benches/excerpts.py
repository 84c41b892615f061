"""Chooses the rows and columns of a benchmark's report that the performance page shows. The benchmark prints all of them."""

import re

Row = dict[str, str]

OMITTED_COLUMNS = re.compile(r".* (ops/s|p50)|p90|not answered|p99 of refusals|writes meanwhile.*|elections")
# A table that has such a column is left out.
OMITTED_TABLES = re.compile(r"Quorate (items/s|first)|well-behaved client.*")
# The beginnings of the rows' titles, by the mark of the report. Other reports keep all rows.
ROWS = {
    "counts": re.compile(r"(?!.*three nodes)"),
    "measured": re.compile(
        r"direct viewer($|, fully|, from)|through 3 groups|one of 81|50 in a bulk|lookup of (10|1,000) resources"
        r"|who can view|write of 100|mix with|loading|memory of each process after|on the disk.*loaded"
    ),
    "beyond-memory": re.compile(
        r"direct viewer, (cold|warm)|through 3 groups|lookup of 10 resources|restore|a node joins|relationships in memory"
    ),
}


def parse(table: str) -> list[Row]:
    """The rows of a Markdown table, by the columns' headings."""
    headings, _, *body = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
    return [dict(zip(headings, cells)) for cells in body]


def title(row: Row) -> str:
    return next(iter(row.values()))


def shorten(table: str, mark: str) -> str:
    heading, ruler, *body = table.splitlines()
    columns = [cell.strip() for cell in heading.split("|")]
    if any(map(OMITTED_TABLES.fullmatch, columns)):
        return ""
    lines = [heading, ruler]
    for line, row in zip(body, parse(table)):
        if mark not in ROWS or ROWS[mark].match(title(row)):
            lines.append(line)
    kept = [at for at, column in enumerate(columns) if not OMITTED_COLUMNS.fullmatch(column)]
    return "\n".join("|".join(line.split("|")[at] for at in kept) for line in lines)


def excerpt(report: str, mark: str) -> str:
    parts: list[str] = []
    for part in report.split("\n\n"):
        if shown := shorten(part, mark) if part.startswith("|") else part:
            parts.append(shown)
        elif parts and parts[-1].endswith(":"):  # the caption of the table
            parts.pop()
    return "\n\n".join(parts)
