"""`dev/bench`: measures the published figures, and renders the pages that quote them.

* `entries`: the benchmarks. `measure`: runs one. `results`: the JSON file.
* `figure`: medians, ranges and aims. `tables`, `plots`, `summary`, `sizing`: the generated content.
* `pages`: puts that content between the pages' markers.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
