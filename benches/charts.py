"""Draws the charts of the performance page, as SVG files in the directory `charts` beside it.

Usage: benches/run charts PAGE.md draws the charts that show the page's own tables. `availability.py` draws the others.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import matplotlib  # type: ignore[import-not-found]
from excerpts import Row, parse
from matplotlib.axes import Axes  # type: ignore[import-not-found]
from matplotlib.figure import Figure  # type: ignore[import-not-found]
from matplotlib.ticker import FuncFormatter, NullFormatter  # type: ignore[import-not-found]

BLUE, ORANGE, GREEN, GREY = "#1f6fb2", "#d9730d", "#2e8b57", "#8a8f98"
MICROSECONDS = {"µs": 1, "ms": 1e3, "s": 1e6}
# The rows that repeat their queries, which SpiceDB and OpenFGA therefore answer from their caches.
CACHE_HITS = {"through 3 groups", "one of 81 groups in a group", "lookup of 10 resources"}
# For each other system: its table's marks, and the rows to show.
COMPARED = {
    "SpiceDB": ("measured", ["direct viewer", "through 3 groups", "one of 81 groups in a group", "lookup of 10 resources"]),
    "OpenFGA": ("measured", ["direct viewer", "direct viewer, fully consistent", "through 3 groups"]),
    "etcd": ("etcd", ["a linearizable read, 64 clients", "a write, 1 client", "a write, 64 clients", "a write, 1,000 clients"]),
}


@contextmanager
def chart(page: Path, name: str, title: str, panels: int, height: float = 2.7) -> Iterator[list[Axes]]:
    """Panels side by side, which are saved at the end of the block. The same data gives the same file."""
    style = {"svg.fonttype": "none", "svg.hashsalt": name, "font.size": 9, "axes.spines.top": False, "axes.spines.right": False}
    with matplotlib.rc_context(style | {"axes.titlesize": 9}):
        figure = Figure(figsize=(9, height), layout="constrained")
        figure.suptitle(title, x=0.01, ha="left", fontweight="bold")
        yield [figure.add_subplot(1, panels, number + 1) for number in range(panels)]
        (page.parent / "charts").mkdir(exist_ok=True)
        figure.savefig(page.parent / "charts" / f"{name}.svg", dpi=200, metadata={"Date": None, "Creator": None})


def milliseconds(axes: Axes, label: str) -> None:
    """Makes the vertical axis logarithmic."""
    axes.set_yscale("log")
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:,g} ms"))
    axes.yaxis.set_minor_formatter(NullFormatter())
    axes.set_ylabel(label and f"{label} (log scale)")
    axes.grid(axis="y", alpha=0.3)


def rows(page: Path, mark: str) -> Iterator[Row]:
    """The rows of the tables between the marks, by the columns' headings. The first column is also called `title`."""
    block = page.read_text().split(f"<!-- {mark}: begin -->")[1].split(f"<!-- {mark}: end -->")[0]
    for table in (part for part in block.strip().split("\n\n") if part.startswith("|")):
        yield from (row | {"title": next(iter(row.values())).strip("*")} for row in parse(table))


def microseconds(cell: str) -> float:
    number, unit = cell.split()
    return float(number) * MICROSECONDS[unit]


def cpu_time(page: Path) -> None:
    with chart(page, "cpu", "CPU time for one operation, all servers together (shorter is better)", len(COMPARED), 3.8) as panels:
        for axes, (other, (mark, titles)) in zip(panels, COMPARED.items()):
            found = {row["title"]: row for row in rows(page, mark) if f"{other} CPU/op" in row}
            for system, offset, colour in (("Quorate", 0.0, BLUE), (other, 0.28, GREY)):
                cells = [found[title][f"{system} CPU/op"] for title in titles]
                bars = axes.barh([at + offset for at in range(len(titles))], list(map(microseconds, cells)), 0.26, color=colour)
                notes = [", cache hits" if system == other and title in CACHE_HITS else "" for title in titles]
                axes.bar_label(bars, [f"{system} {cell}{note}" for cell, note in zip(cells, notes)], padding=3)
            for at, title in enumerate(titles):
                axes.annotate(title, (1, at - 0.19), (3, 0), textcoords="offset points")
            # The right part is left free for the labels.
            axes.set(xscale="log", xlim=(1, 1e5), xlabel="log scale", yticks=[], ylim=(3.6, -0.5))
            axes.set_xticks([1, 10, 100, 1000], ["1 µs", "10 µs", "100 µs", "1 ms"])
            axes.minorticks_off()


def overload(page: Path) -> None:
    """For each workload and load, a bar with what became of the requested calls. A workload's first row has its capacity."""
    workloads: list[list[Row]] = []
    for row in rows(page, "overload"):
        if not row["title"].endswith("×"):
            workloads.append([])
        workloads[-1].append(row)
    title = "A slowed node under rising load, with the latency of its answers"
    with chart(page, "overload", title, len(workloads), 3.5) as panels:
        for axes, (first, *loads) in zip(panels, workloads):
            titles = [row["title"] for row in loads]
            sent, answered, refused = ([float(row[f"{column} per second"]) for row in loads] for column in ("sent", "answered", "errors"))
            # Each bar covers the lower part of the one before.
            whole = axes.bar(titles, sent, color=GREY, label="still waiting at the end")
            axes.bar(titles, [sum(both) for both in zip(answered, refused)], color=ORANGE, label="refused or expired")
            axes.bar(titles, answered, color=BLUE, label="answered")
            axes.bar_label(whole, [f"p99\n{row['p99']}" for row in loads], padding=2, fontsize=8)
            axes.set(title=first["title"], xlabel="load, in capacities", ylabel="calls a second")
            axes.set_ylim(0, 1.2 * max(sent))
        handles, labels = panels[0].get_legend_handles_labels()
        panels[0].figure.legend(handles[::-1], labels[::-1], frameon=False, loc="outside lower center", ncols=len(labels))


if __name__ == "__main__":
    cpu_time(Path(sys.argv[1]))
    overload(Path(sys.argv[1]))
