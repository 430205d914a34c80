"""A figure of several runs, and its Markdown."""

import math
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import dataclass


def number(value: float) -> str:
    """Three significant digits, or all digits before the decimal point."""
    if not math.isfinite(value):
        return "–" if math.isnan(value) else "∞"
    return f"{value:,.0f}" if value >= 100 else f"{round(value, 4):.3g}"


@dataclass(frozen=True)
class Figure:
    values: list[float]

    @property
    def n(self) -> int:
        return len(self.values)

    @property
    def median(self) -> float:
        return statistics.median(self.values) if self.values else math.nan

    @property
    def brief(self) -> str:
        return number(self.median)

    def __mul__(self, factor: float) -> "Figure":
        return Figure([value * factor for value in self.values])

    def __truediv__(self, other: "Figure") -> "Figure":
        """The ratio within each run."""
        return Figure([own / theirs if theirs else math.inf for own, theirs in zip(self.values, other.values)])

    def highest(self) -> "Figure":
        return Figure(sorted(self.values)[-1:])

    def __str__(self) -> str:
        low, high = (number(extreme(self.values, default=math.nan)) for extreme in (min, max))
        return self.brief if low == high else f"{self.brief} ({low}–{high})"

    def at_most(self, aim: float) -> str:
        return f"**{self}** ✗" if self.median > aim else str(self)

    def at_least(self, aim: float) -> str:
        return f"**{self}** ✗" if self.median < aim else str(self)


Row = Sequence[object]


def table(header: str, rows: Iterable[Row]) -> str:
    lines = [f"| {header} |", "|---" * len(header.split("|")) + "|"]
    return "\n".join(lines + [f"| {' | '.join(map(str, row))} |" for row in rows])
