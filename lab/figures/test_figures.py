"""Run by tests/figures.test.mjs."""

import math
import os
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import TestCase
from unittest.mock import patch

from . import pages, sizing
from .__main__ import PUBLISHED, run_entries
from .entries import ENTRIES, Case, Entry
from .figure import Figure, number
from .measure import BenchmarkError, execute, read_report
from .results import load, select


class Rendering(TestCase):
    def test_numbers(self):
        values = [0, 0.01234, 99.97, 12345.6, math.inf, math.nan]
        self.assertEqual(" ".join(map(number, values)), "0 0.0123 100 12,346 ∞ –")

    def test_aims_judge_the_median(self):
        figure = Figure([9, 1, 2])
        self.assertEqual({figure.at_most(2), figure.at_least(2)}, {"2 (1–9)"})
        self.assertEqual({figure.at_most(1), figure.at_least(3)}, {"**2 (1–9)** ✗"})
        self.assertEqual(Figure([]).at_most(0), "–")

    def test_ratios_pair_the_runs(self):
        self.assertEqual(Figure([2, 9, 1]) / Figure([2, 3, 0]), Figure([1, 3, math.inf]))

    def test_only_marked_text_changes(self):
        page = "before\n<!-- dev/bench: a -->\n\nold\n\n<!-- end -->\nafter\n"
        self.assertEqual(pages.fill(page, {"a": r"\1"}), page.replace("old", r"\1"))
        for broken in ("", page.replace(": a", ": b"), "<!-- dev/bench: a -->\n"):
            self.assertRaises(ValueError, pages.fill, broken, {"a": ""})

    def test_every_file_depends_on_the_results(self):
        self.assertEqual(pages.outdated({}).keys(), pages.PAGES.keys() | pages.PLOTS.keys())

    def test_every_entry_is_shown(self):
        results = load(PUBLISHED)
        for name, entry in results.items():
            self.assertIn("docs/benchmarks.md", pages.outdated(results | {name: entry | {"cases": {}}}), name)

    def test_sizing_rounds_machines_up(self):
        row = sizing.example("{} classes", 1_000, sizing.Cost(0.025, 0.001, 8, 2))
        self.assertEqual(row, ("1,000 classes", "7", "3", "10", "3", "225"))


class Measuring(TestCase):
    def setUp(self):
        self.file = Path(self.enterContext(TemporaryDirectory())) / "results.json"
        self.enterContext(patch.dict(os.environ, LONGSPAN="true"))
        self.enterContext(patch.dict(ENTRIES))

    def run_commands(self, **commands):
        for name, command in commands.items():
            ENTRIES[name] = Entry({case: Case(command, ["x"]) for case in ("ours", "peer")}, runs=2, run_seconds=30)
        return run_entries(list(commands), self.file, None)

    def values(self, entry):
        return select(load(self.file), entry, "ours")("x").values

    def test_cases_alternate(self):
        self.run_commands(a=r"""sh -c 'echo >>count; echo {\"x\": $(wc -l <count)}'""")
        self.assertEqual(self.values("a"), [1, 3])

    def test_a_failed_entry_keeps_its_results_and_the_next_one_runs(self):
        self.run_commands(a="""echo '{"x": 1}'""")
        for failing in ("false", "echo text", "echo {}", "dev/missing"):
            self.assertEqual(self.run_commands(a=failing, b="""echo '{"x": null}'"""), ["a"])
            self.assertEqual((self.values("a"), self.values("b")), ([1, 1], [math.inf, math.inf]))

    def test_the_failure_of_an_optional_peer_is_a_result(self):
        cases = {"peer": Case("false", ["x"]), "ours": Case("""echo '{"x": 1}'""", ["x"])}
        ENTRIES["a"] = Entry(cases, runs=2, run_seconds=30, optional_peer="peer")
        self.assertEqual(run_entries(["a"], self.file, None), [])
        self.assertEqual(self.values("a"), [1, 1])
        self.assertTrue(load(self.file)["a"]["cases"]["peer"]["failed"])

    def test_an_unknown_format_is_not_overwritten(self):
        self.file.write_text('{"format": 2, "entries": {}}')
        self.assertRaisesRegex(ValueError, "format 1", self.run_commands, a="true")

    def test_a_command_has_a_time_limit(self):
        self.assertRaisesRegex(BenchmarkError, "timed out", execute, "sleep 60", ".", 0)

    def test_a_missing_event_is_not_a_time_of_zero(self):
        self.assertEqual(read_report(Case("", ["x.p50"]), '{"x": {"p50": 0, "n": 0}}'), [{"x.p50": None}])
        self.assertEqual(read_report(Case("", ["x"], "all"), '{"all": [{"x": 5}, {}]}'), [{"x": 5}, {"x": None}])
