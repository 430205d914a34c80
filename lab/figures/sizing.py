"""The sizing of docs/operator/planning.md: one cost per role and load, and examples that follow from it."""

import math
from typing import NamedTuple

from .figure import Row, number, table
from .results import Results, select
from .summary import control

LESSON_MBPS = 2.5
USABLE_CORES = 4
USD_PER_MACHINE_HOUR, USD_PER_GB = 0.30, 0.05
GB_PER_MBPS_HOUR = 3_600 / 8 / 1_000


class Cost(NamedTuple):
    """What one class or viewer takes, summed over all nodes of a role."""

    edge_cores: float
    relay_cores: float
    user_mbps: float
    backbone_mbps: float


def meeting(results: Results, entry: str, case: str) -> Cost:
    get = select(results, entry, case)
    edges, relays = (1 / get(f"{role}.classes_per_core").median for role in ("servers", "relays"))
    return Cost(edges, relays, get("mbps_to_users_per_class").median, get("backbone_mbps_per_class").median)


def lesson(results: Results) -> Cost:
    get = select(results, "rtmp", "longspan")
    edges, relays = (
        sum(get(f"nodes.{node}.cpu_s_per_gbit").median for node in nodes) * LESSON_MBPS / 1_000
        for nodes in (("publisher_edge", "viewer_edge"), ("relay_1", "relay_2"))
    )
    return Cost(edges, relays, LESSON_MBPS, LESSON_MBPS)


def viewer(results: Results, case: str) -> Cost:
    return Cost(select(results, "viewers", case)("cpu_s_per_gbit").median / 1_000, 0, 1, 0)


def machines(cores: float, minimum: int) -> float:
    return max(minimum, math.ceil(cores / USABLE_CORES)) if math.isfinite(cores) else cores


def example(name: str, count: int, cost: Cost) -> Row:
    edges, relays = machines(count * cost.edge_cores, 2), machines(count * cost.relay_cores, 3)
    mbps = count * (cost.user_mbps + cost.backbone_mbps)
    prices = (edges + relays) * USD_PER_MACHINE_HOUR, mbps * GB_PER_MBPS_HOUR * USD_PER_GB
    return name.format(f"{count:,}"), *map(number, (edges, relays, mbps / 1_000, *prices))


def blocks(results: Results) -> dict[str, str]:
    six, fifty = meeting(results, "six-regions", "clean"), meeting(results, "fifty-regions", "clean")
    flv, webrtc = viewer(results, "flv"), viewer(results, "webrtc")
    loads = [
        ("WebRTC classes of six cameras", six),
        ("… with 5 % packet loss between the regions", meeting(results, "six-regions", "lossy")),
        ("WebRTC classes of 50 open microphones and one camera", fifty),
        ("… with 5 % packet loss between the regions", meeting(results, "fifty-regions", "lossy")),
        (f"RTMP lessons of {LESSON_MBPS} Mbit/s with one viewer", lesson(results)),
        ("Further viewers of 1 Mbit/s, by HTTP-FLV with TLS", flv),
        ("Further viewers of 1 Mbit/s, by WebRTC", webrtc),
    ]
    costs = table(
        "Per 100 | Edge cores | Relay cores | Mbit/s to users | Mbit/s into the backbone",
        [(name, *(number(100 * value) for value in cost)) for name, cost in loads],
    )
    examples = table(
        "Load | Edges | Relays | Gbit/s | Machines, USD per hour | Traffic, USD per hour",
        [
            example("{} classes of six", 100, six),
            example("{} classes of six", 10_000, six),
            example("A million students in {} classes of 50", 20_000, fifty),
            example("One class of {} at 1 Mbit/s, by HTTP-FLV", 100_000, flv),
            example("One class of {} at 1 Mbit/s, by WebRTC", 100_000, webrtc),
        ],
    )
    assumptions = (
        f"Examples by calculation, for machines with {2 * USABLE_CORES} cores at half load,"
        f" at {USD_PER_MACHINE_HOUR:.2f} USD per machine and hour and {USD_PER_GB} USD per GB:"
    )
    return {"costs": f"{costs}\n\n{control(results)}", "examples": f"{assumptions}\n\n{examples}"}
