"""Measures two systems in alternating rounds. A machine's speed changes from one second to the next, so only the figures of one
round can be compared: the round with the median ratio counts, and the other rounds give the range.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

# One level of load, as `quorate bench --json` reports it; or {"failed": why}.
Level = dict[str, Any]

CPU = "server_cpu_us_per_operation"


def alternate(own: Callable[[], Level], other: Callable[[], Level], rounds: int) -> tuple[Level, Level]:
    """Both levels of the median round, with the operations and errors of all rounds. The first has all `ratios`, sorted."""
    pairs: list[tuple[Level, Level]] = []
    for number in range(rounds):
        # Neither is always the later one.
        first, second = (own(), other()) if number % 2 == 0 else (other(), own())[::-1]
        if "failed" in first or "failed" in second:
            return first, second
        pairs.append((first, second))
    pairs.sort(key=ratio)
    first, second = (level | totals([pair[side] for pair in pairs]) for side, level in enumerate(pairs[rounds // 2]))
    return first | {"ratios": list(map(ratio, pairs))}, second


def ratio(pair: tuple[Level, Level]) -> float:
    return float(pair[0][CPU] / pair[1][CPU]) if pair[1][CPU] else float("inf")


def totals(levels: list[Level]) -> Level:
    errors: Counter[str] = sum((Counter(level["errors"]) for level in levels), Counter())
    return {"operations": sum(level["operations"] for level in levels), "errors": dict(errors)}


def describe(rounds: int) -> str:
    return f"Of {rounds} alternating rounds, a row shows the one with the median ratio, and the range of all ratios."
