"""The JSON file of results."""

import json
import math
import re
from collections.abc import Callable
from pathlib import Path
from typing import NotRequired, TypedDict

from .figure import Figure

FORMAT = 1

Run = dict[str, float | None]
"""Figures by their path in the report. A time is None if the awaited event did not happen."""


class CaseResult(TypedDict):
    command: str
    runs: list[Run]
    failed: NotRequired[bool]


class EntryResult(TypedDict):
    date: str
    version: str
    machine: str
    seconds: int
    prepare: str | None
    cases: dict[str, CaseResult]


Results = dict[str, EntryResult]


def load(file: Path) -> Results:
    if not file.exists():
        return {}
    try:
        document = json.loads(file.read_text(encoding="utf-8"))
    except ValueError as error:
        raise ValueError(f"{file}: {error}") from error
    if not isinstance(document, dict) or document.get("format") != FORMAT or "entries" not in document:
        raise ValueError(f"{file}: expected benchmark results of format {FORMAT}")
    return document["entries"]


def save(file: Path, results: Results) -> None:
    """Replaces the file atomically. Each run takes one line."""
    text = json.dumps({"format": FORMAT, "entries": results}, indent=1)
    text = re.sub(r"\{\n[^{}]*\}", lambda run: " ".join(run[0].split()), text)
    temporary = file.with_name(f"{file.name}.new")
    temporary.write_text(f"{text}\n", encoding="utf-8")
    temporary.replace(file)


def select(results: Results, entry: str, case: str = "all", prefix: str = "") -> Callable[[str], Figure]:
    """Returns a look-up of the case's figures. What has not been measured is an empty figure."""
    cases = results[entry]["cases"] if entry in results else {}
    runs = cases[case]["runs"] if case in cases else []

    def figure(path: str) -> Figure:
        values = (run[prefix + path] for run in runs if prefix + path in run)
        return Figure([math.inf if value is None else value for value in values])

    return figure
