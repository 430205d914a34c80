"""Puts generated blocks between `<!-- dev/bench: NAME -->` and `<!-- end -->`."""

import re

from . import ROOT, plots, sizing, summary, tables
from .results import Results

BLOCK = re.compile(r"(<!-- dev/bench: (\S+) -->\n)(?:(?!<!--).)*(<!-- end -->)", re.DOTALL)
PAGES = {"README.md": summary.blocks, "docs/benchmarks.md": tables.blocks, "docs/operator/planning.md": sizing.blocks}
PLOTS = {"docs/images/freezes.svg": plots.freezes, "docs/images/failover.svg": plots.failover}


def fill(text: str, blocks: dict[str, str]) -> str:
    if unmatched := {match[2] for match in BLOCK.finditer(text)} ^ blocks.keys():
        raise ValueError(f"missing or unknown markers: {', '.join(sorted(unmatched))}")
    return BLOCK.sub(lambda match: f"{match[1]}\n{blocks[match[2]]}\n\n{match[3]}", text)


def read(file: str) -> str:
    return (ROOT / file).read_text(encoding="utf-8") if (ROOT / file).exists() else ""


def outdated(results: Results) -> dict[str, str]:
    """Returns the new text of each file that differs from the results."""
    files = {file: fill(read(file), blocks(results)) for file, blocks in PAGES.items()}
    files |= {file: plot(results) for file, plot in PLOTS.items()}
    return {file: text for file, text in files.items() if text != read(file)}
