"""The command line."""

import argparse
import signal
import sys
from pathlib import Path

from . import ROOT, pages
from .entries import ENTRIES
from .measure import BenchmarkError, measure
from .results import load, save

PUBLISHED = ROOT / "docs/benchmarks.json"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="dev/bench", description="Measure the published figures", allow_abbrev=False)
    parser.add_argument("names", nargs="*", metavar="NAME", help="entries to run (default: the headlines)")
    parser.add_argument("--output", type=Path, metavar="FILE", help="save the results here, and render nothing")
    parser.add_argument("--runs", type=int, metavar="N", help="runs of each entry; needs --output")
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--list", action="store_true", help="list the entries with their durations and commands")
    action.add_argument("--render", action="store_true", help="update the pages from docs/benchmarks.json")
    action.add_argument("--check", action="store_true", help="exit with 1 if a page differs from docs/benchmarks.json")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in ENTRIES]:
        parser.error(f"unknown entry {unknown[0]}; expected {', '.join(ENTRIES)}")
    if arguments.runs is not None and (arguments.runs < 1 or not arguments.output):
        parser.error("--runs must be at least 1, and needs --output")
    if (arguments.render or arguments.check) and (arguments.names or arguments.output):
        parser.error("--render and --check take no other arguments")
    return arguments


def list_entries(names: list[str]) -> None:
    for name in names:
        entry = ENTRIES[name]
        print(f"{name}: {entry.runs} × {entry.run_seconds} s{'' if entry.is_headline else ', only when named'}")
        for command in filter(None, [entry.prepare, *(case.command for case in entry.cases.values())]):
            print(f"  {command}")


def run_entries(names: list[str], file: Path, runs: int | None) -> list[str]:
    """Returns the entries that failed."""
    save(file, load(file))  # An unusable file fails before the first measurement.
    failed = []
    for name in names:
        print(name, file=sys.stderr)
        try:
            result = measure(ENTRIES[name], runs or ENTRIES[name].runs)
        except (BenchmarkError, OSError) as error:
            print(f"error: {name}: {error}", file=sys.stderr)
            failed.append(name)
        else:
            save(file, load(file) | {name: result})
    return failed


def render() -> None:
    for file, text in pages.outdated(load(PUBLISHED)).items():
        (ROOT / file).write_text(text, encoding="utf-8")


def main() -> None:
    arguments = parse_arguments()
    if arguments.list:
        list_entries(arguments.names or list(ENTRIES))
    elif arguments.render:
        render()
    elif arguments.check:
        if files := pages.outdated(load(PUBLISHED)):
            sys.exit(f"error: out of date: {', '.join(files)}; run dev/bench --render")
    else:
        names = arguments.names or [name for name, entry in ENTRIES.items() if entry.is_headline]
        failed = run_entries(names, arguments.output or PUBLISHED, arguments.runs)
        if not arguments.output:
            render()
        if failed:
            sys.exit(f"error: these entries failed and keep their previous results: {' '.join(failed)}")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (OSError, ValueError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
