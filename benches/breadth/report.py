"""Judges the rows of the benchmark, and formats them as Markdown."""

import statistics
from dataclasses import dataclass

import tables
from measurement import TOLERATED, Cost, Finding, FrontCost, Usage

WORST = 10
# A smaller excess, in seconds, is noise: in a row of calls, and in a row that starts a process.
CALL_NOISE, PROCESS_NOISE = 0.0002, 0.02


@dataclass(frozen=True)
class Growth:
    """One row at both sizes."""

    small: Cost
    large: Cost

    def excess(self) -> float:
        """How many times faster than its job the cost grows, beyond the noise. Server and client also count on their own, so
        that the fixed cost of one does not hide the growth of the other."""
        small, large = self.small, self.large
        noise = PROCESS_NOISE if small.client.seconds else CALL_NOISE
        pairs = [(small.seconds, large.seconds), (small.server.seconds, large.server.seconds)]
        pairs.append((small.client.seconds, large.client.seconds))
        expected = [(before * large.growth, after) for before, after in pairs if before]
        return max((after / due for due, after in expected if after - due > noise), default=1)

    def finding(self, group: str) -> Finding:
        return Finding(f"{group}: {self.large.title}", self.excess(), is_of_front=False)


def time_text(seconds: float) -> str:
    return str(tables.time_text(seconds * 1e6))


def table(heads: list[str], rows: list[list[str]]) -> str:
    return str(tables.lines(heads, rows))


def growth_table(growths: list[Growth]) -> str:
    def cells(small: Usage, large: Usage) -> list[str]:
        times = f"{time_text(small.seconds)} → {time_text(large.seconds)}"
        return [times, f"{small.mib:.0f} → {large.mib:.0f}"] if large.seconds else ["–", "–"]

    def row(growth: Growth) -> list[str]:
        small, large = growth.small, growth.large
        grown = f"{large.seconds / max(small.seconds, 1e-6):.1f} of {large.growth}"
        mark = "**grows**" if growth.excess() > TOLERATED else ""
        return [large.title, *cells(small.server, large.server), *cells(small.client, large.client), grown, mark]

    heads = ["server CPU", "server MiB", "client CPU", "client MiB", "growth, and that of the job", "mark"]
    return table(heads, list(map(row, growths)))


def front_table(costs: list[FrontCost]) -> str:
    def row(cost: FrontCost) -> list[str]:
        finding = cost.finding()
        ratios = f"{finding.factor:.1f} ({min(cost.ratios):.1f} to {max(cost.ratios):.1f})"
        mark = "**over twice**" if finding.factor > TOLERATED else ""
        return [finding.title, time_text(statistics.median(cost.seconds)), ratios, mark]

    return table(["server CPU", "ratio to gRPC (range)", "mark"], list(map(row, costs)))


def summary(findings: list[Finding], seconds: float) -> str:
    marked = [finding for finding in findings if finding.factor > TOLERATED]
    of_fronts = sum(finding.is_of_front for finding in marked)
    counts = (
        f"Of {len(findings)} rows, {len(marked) - of_fronts} grow over twice as fast as their job, and {of_fronts} cost over "
        f"twice gRPC. The run took {seconds / 60:.1f} minutes."
    )
    worst = sorted(findings, key=lambda finding: -finding.factor)[:WORST]
    rows = [[it.title, f"{it.factor:.1f}", "gRPC" if it.is_of_front else "the growth of its job"] for it in worst]
    return f"### The worst rows\n\n{counts}\n\n{table(['times', 'compared with'], rows)}"
