"""Bar charts in SVG."""

import math
from html import escape

from .entries import FAULTS
from .figure import number
from .results import Results, select
from .tables import CALLS, PERCENT

WIDTH, LABEL_WIDTH, BAR_WIDTH, ROW_HEIGHT = 660, 220, 320, 24


def chart(title: str, bars: dict[str, tuple[float, float]]) -> str:
    """Each bar has a median, and a paler extension to the maximum."""
    scale = BAR_WIDTH / max((value for bar in bars.values() for value in bar if 0 < value < math.inf), default=1)
    size = f'width="{WIDTH}" height="{(len(bars) + 2) * ROW_HEIGHT}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">',
        f'<rect {size} fill="white"/>',
        f'<text x="10" y="20" font-weight="bold">{escape(title)}: median / maximum</text>',
    ]
    for row, (label, values) in enumerate(bars.items(), start=2):
        y = row * ROW_HEIGHT
        median, maximum = (round(value * scale) if math.isfinite(value) else 0 for value in values)
        lines += [
            f'<text x="{LABEL_WIDTH - 8}" y="{y}" text-anchor="end">{escape(label)}</text>',
            f'<path d="M{LABEL_WIDTH} {y - 4}h{maximum}" stroke="#b6d0ea" stroke-width="16"/>',
            f'<path d="M{LABEL_WIDTH} {y - 4}h{median}" stroke="#2166ac" stroke-width="16"/>',
            f'<text x="{LABEL_WIDTH + maximum + 6}" y="{y}">{" / ".join(map(number, values))}</text>',
        ]
    return "\n".join([*lines, "</svg>\n"])


def freezes(results: Results) -> str:
    bars = {}
    for entry, profile in (("lossy-border", "border"), ("mobile", "loss-15"), ("mobile", "swing")):
        for server, name in CALLS.items():
            frozen = select(results, entry, f"{profile} {server}")("frozen") * PERCENT
            bars[f"{profile}: {name}"] = frozen.median, frozen.highest().median
    return chart("Video frozen, % of the time", bars)


def failover(results: Results) -> str:
    faults = {name: select(results, "failover", prefix=f"faults.{fault}.") for fault, name in FAULTS.items()}
    faults["The viewer's edge is killed"] = select(results, "edge-failover", "kill")
    faults["That edge drops all packets"] = select(results, "edge-failover", "blackhole")
    bars = {name: (get("gap_ms.p50").median, get("gap_ms.max").median) for name, get in faults.items()}
    return chart("Gap in the stream, ms", bars)
