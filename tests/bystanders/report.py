"""Judges the result of a row, also beside that of an earlier release, and prints both."""

import statistics
from collections.abc import Callable, Iterator

from deployment import MEMORY_MIB, OTHER, OWN
from tally import Tally, median_and_max
from trial import DISTURBER, Result

COLUMNS = {OWN: "with the disturber's key", OTHER: "in another store", DISTURBER: "of the disturber"}
# A latency is worse if it exceeds that of the release by both this factor and these seconds. Less is noise on a busy machine.
WORSE_FACTOR = 3
WORSE_SECONDS: dict[Callable[[list[float]], float], float] = {statistics.median: 0.5, max: 3}
WORSE_SUCCESS_RATE = 0.1


def faults(result: Result) -> Iterator[str]:
    for (name, store), tally in result.tallies.items():
        for failure, count in tally.failures.most_common(3):
            yield f"{name}, {COLUMNS[store]}: {count} × {failure}"
    if not result.is_idle_afterwards:
        yield "the servers stayed busy after all calls had ended"
    if result.peak_mib > MEMORY_MIB:
        yield f"a server used {result.peak_mib} of {MEMORY_MIB} MiB"


def slowdowns(result: Result, released: Result) -> Iterator[str]:
    """Whatever else can become worse is a fault anyway."""
    for (name, store), tally in result.tallies.items():
        earlier = released.tallies.get((name, store), Tally())
        ours, theirs = tally.success_rate(), earlier.success_rate()
        if tally.must_match_release and ours < theirs - WORSE_SUCCESS_RATE:
            yield f"{name}, {COLUMNS[store]}: {ours:.0%} succeeded, but {theirs:.0%} with the release"
        # The disturber's calls differ in size, and so do calls that the row lets wait or fail.
        is_comparable = tally.must_match_release or (store != DISTURBER and not tally.excused_codes)
        if is_comparable and tally.latencies and earlier.latencies and not earlier.failures:
            for measure, seconds in WORSE_SECONDS.items():
                ours, theirs = measure(tally.latencies), measure(earlier.latencies)
                if ours > max(WORSE_FACTOR * theirs, theirs + seconds):
                    yield f"{name}, {COLUMNS[store]}: a {measure.__name__} of {ours:.2f} s, but {theirs:.2f} s with the release"


def cell(tally: Tally | None) -> str:
    """For example, `14 ok 3/120 ms`: the median and the maximum."""
    if tally is None:
        return ""
    parts = [f"{tally.failures.total()} FAILED"] if tally.failures else []
    parts += [f"{tally.excused} excused"] if tally.excused else []
    parts += [f"{len(tally.latencies)} ok {median_and_max(tally.latencies)}"] if tally.latencies else []
    return ", ".join(parts)


def table(results: dict[str, Result]) -> str:
    """The results of one row, by the name of the binary. The disturber's own calls stand in the column of its key."""
    lines = [["", *(f"{binary}, {column} key" for binary in results for column in (OWN, OTHER))]]
    for name, is_disturber in dict.fromkeys(
        (name, store == DISTURBER) for it in results.values() for name, store in it.tallies
    ):
        stores = (DISTURBER, "") if is_disturber else (OWN, OTHER)
        lines.append([name, *(cell(result.tallies.get((name, store))) for result in results.values() for store in stores)])
    lines.append(["peak memory", *(text for result in results.values() for text in (f"{result.peak_mib} MiB", ""))])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    texts = ["   ".join(text.ljust(width) for text, width in zip(line, widths, strict=True)).rstrip() for line in lines]
    texts += [f"{binary}: {note}" for binary, result in results.items() for note in result.notes]
    return "\n".join(f"  {text}" for text in texts)
