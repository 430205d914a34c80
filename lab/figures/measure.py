"""Runs the commands of an entry."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any

from . import ROOT
from .entries import Case, Entry
from .results import CaseResult, EntryResult, Run

TIMEOUT_FACTOR = 4
STOP_SECONDS = 5


class BenchmarkError(Exception):
    """A command failed, or its report lacks a figure."""


def measure(entry: Entry, runs: int) -> EntryResult:
    began, timeout = time.monotonic(), entry.run_seconds * TIMEOUT_FACTOR
    cases = {name: CaseResult(command=case.command, runs=[]) for name, case in entry.cases.items()}
    with TemporaryDirectory(prefix="longspan-") as directory:
        version = execute("longspan --version", directory, timeout).strip()
        if entry.prepare:
            execute(entry.prepare, directory, timeout)
        for run in range(1, runs + 1):
            for name, case in entry.cases.items():
                if cases[name].get("failed"):
                    continue
                print(f"  {run}/{runs}: {case.command}", file=sys.stderr)
                try:
                    figures = read_report(case, execute(case.command, directory, timeout))
                except BenchmarkError as error:
                    if name != entry.optional_peer:
                        raise
                    print(f"warning: {name} did not complete the load: {error}", file=sys.stderr)
                    cases[name]["failed"] = True
                    continue
                print(f"    {json.dumps(figures)}", file=sys.stderr)
                cases[name]["runs"] += figures
    return EntryResult(
        date=datetime.now(UTC).date().isoformat(),
        version=version,
        machine=machine(),
        seconds=round(time.monotonic() - began),
        prepare=entry.prepare,
        cases=cases,
    )


def read_report(case: Case, output: str) -> list[Run]:
    try:
        report = json.loads(output)
        samples = [dict.fromkeys(case.figures) | item for item in report[case.samples]] if case.samples else [report]
        return [{path: number_at(sample, path) for path in case.figures} for sample in samples]
    except (ValueError, KeyError, TypeError) as error:
        raise BenchmarkError(f"unexpected report ({error!r}): {output}") from error


def number_at(value: Any, path: str) -> float | None:
    for key in path.split("."):
        # An empty distribution reports zeros, which would pass for a perfect result.
        value = None if "p50" in value and value.get("n") == 0 else value[key]
    return None if value is None else round(value, 4)


def resolve(word: str) -> str:
    if word == "longspan":
        return os.environ["LONGSPAN"]
    if word == "longspan-bench":
        return str(Path(os.environ["LONGSPAN"]).with_name(word))
    return str(ROOT / word) if word.startswith(("dev/", "tests/")) else word


def execute(command: str, directory: str, timeout: int) -> str:
    """Returns the command's output, and ends its process group."""
    words = shlex.split(command)
    words[:2] = map(resolve, words[:2])
    # A pipe would stay open while a child of the command survives.
    with TemporaryFile("w+") as output, TemporaryFile("w+", errors="replace") as log:
        process = subprocess.Popen(
            words, cwd=directory, stdin=subprocess.DEVNULL, stdout=output, stderr=log, process_group=0
        )
        try:
            problem = f"exit code {process.returncode}" if process.wait(timeout) else None
        except subprocess.TimeoutExpired:
            problem = f"timed out after {timeout} s"
        finally:
            for stop in (signal.SIGTERM, signal.SIGKILL):
                with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, stop)
                    process.wait(STOP_SECONDS)
        output.seek(0)
        log.seek(0)
        if problem:
            raise BenchmarkError(f"{problem}\n{''.join(log.readlines()[-20:])}{output.read()}")
        return output.read()


def machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else os.uname().machine}"
