"""The tables of docs/benchmarks.md, with the aims."""

import math
from collections.abc import Iterator

from .entries import ENTRIES, FAULTS, RTMP_NODES
from .figure import Row, table
from .results import Results, select

MB, KB, SECONDS, PERCENT = 1e-6, 1e-3, 1e-3, 100
"""Factors for figures in bytes, milliseconds and shares."""

CALLS = {"longspan": "Longspan", "direct": "Direct call"}
CLASSES = {"six": "Six cameras", "fifty": "50 microphones"}
VIEWERS = {"flv": "HTTP-FLV with TLS", "webrtc": "WebRTC"}


def calls(results: Results, entry: str, aims: dict[str, tuple[float, float]]) -> str:
    """The aims are the frozen time, and the delay beyond the direct call's."""
    rows: list[Row] = []
    for profile, (frozen, lag) in aims.items():
        direct = select(results, entry, f"{profile} direct")
        for case, name in (("longspan", "Longspan, to the student"), ("back", "Longspan, from the student")):
            get = select(results, entry, f"{profile} {case}")
            if case == "longspan" or get("heard").n:
                shares = (get("heard") * PERCENT).at_least(99), (get("frozen") * PERCENT).at_most(frozen)
                delay = get("delay").at_most(direct("delay").median + lag)
                rows.append([f"`{profile}`", name, get("heard").n, *shares, delay])
        figures = direct("heard") * PERCENT, direct("frozen") * PERCENT, direct("delay")
        rows.append([f"`{profile}`", CALLS["direct"], direct("heard").n, *figures])
    return table("Profile | Path | n | Speech heard, % | Video frozen, % | Audio delay, ms", rows)


def failover(results: Results, entry: str) -> str:
    if entry not in results:
        return f"`dev/bench {entry}` has no published result."
    rows = []
    for fault, name in FAULTS.items():
        get = select(results, entry, prefix=f"faults.{fault}.")
        gaps = [get("gap_ms.p50"), get("gap_ms.max"), get("gap_minus_backup_rtt_ms.max").at_most(250)]
        rows.append([name, get("trials"), *gaps, get("frames_lost").at_most(0), get("trials_failed").at_most(0)])
    header = "Fault | n | Median gap, ms | Longest, ms | Longest beyond the recovery RTT, ms"
    return table(f"{header} | Lost frames | Failed trials", rows)


def edge_failover(results: Results) -> Iterator[Row]:
    for name, case, time in (
        ("The viewer's edge is killed: gap", "kill", "gap_ms"),
        ("The viewer's edge drops all packets: gap", "blackhole", "gap_ms"),
        ("The publisher's edge is killed: until another accepts the stream", "publisher", "accepted_ms"),
        ("… from its first key frame to the viewers", "publisher", "continued_ms"),
    ):
        get = select(results, "edge-failover", case)
        yield name, get("trials"), get(f"{time}.p50").at_most(1_000), get(f"{time}.max").at_most(1_000)


def closed_border(results: Results) -> Iterator[Row]:
    get = select(results, "closed-border")
    for name, time in (
        ("First frame of a new class, with the border open", "open_ms"),
        ("First frame of a class that starts as it closes", "closed_ms"),
        ("Longest interval between the frames of a running class", "gap_ms"),
        ("First frame abroad after it reopens", "reopened_ms"),
    ):
        yield name, get(time).n, get(time)


def first_frame(results: Results) -> Iterator[Row]:
    for case, name, rtt, aim in (
        ("near", "Default (WebRTC)", 60, 1),
        ("far", "Default (WebRTC)", 300, 2.6),
        ("mp4", "Live MP4", 60, 1),
        ("hls", "HLS", 60, 1),
    ):
        time = select(results, "first-frame", case)("video") * SECONDS
        yield name, rtt, time.n, time, time.highest().at_most(aim), aim


def one_edge(results: Results) -> Iterator[Row]:
    for entry, name in CLASSES.items():
        edge, janus = (
            (get("servers.classes_per_core"), get("servers.rss_bytes_per_class") * MB, get("latency_ms.p99"))
            + (get("mbps_to_users_per_class"), get("lost"))
            for get in (select(results, entry, "longspan"), select(results, entry, "janus"))
        )
        classes, memory, latency, traffic, _ = (ours / theirs for ours, theirs in zip(edge, janus))
        failed = entry in results and any(case.get("failed") for case in results[entry]["cases"].values())
        yield name, "Longspan", edge[0].n, *edge
        yield "", "Janus (a run failed)" if failed else "Janus", janus[0].n, *janus
        yield "", "Ratio", "", classes.at_least(2), memory.at_most(1), latency.at_most(1), traffic, ""


def two_regions(results: Results) -> Iterator[Row]:
    for entry, name in CLASSES.items():
        clean, lossy = (select(results, f"{entry}-regions", case) for case in ("clean", "lossy"))
        aim = clean("relays.classes_per_core").median / 2
        for loss, get in (("None", clean), ("5 %", lossy)):
            edges, relays = get("servers.classes_per_core"), get("relays.classes_per_core").at_least(aim)
            yield name, loss, edges.n, edges, relays, get("backbone_mbps_per_class"), get("latency_ms.p99"), get("lost")


def rtmp(results: Results) -> Iterator[Row]:
    get, nginx = select(results, "rtmp", "longspan"), select(results, "rtmp", "nginx")
    peer = nginx("nodes.peer.cpu_s_per_gbit")
    for node, name in RTMP_NODES.items():
        cpu, memory = get(f"nodes.{node}.cpu_s_per_gbit"), get(f"nodes.{node}.rss_bytes") * MB
        cpu_aim, memory_aim = (1.7, 140) if node.endswith("edge") else (1.2, math.inf)
        received = (get("latency_ms.p99"), get("lost")) if node == "viewer_edge" else ("", "")
        yield name, cpu.n, cpu.at_most(cpu_aim), cpu / peer, memory.at_most(memory_aim), *received
    yield "nginx-rtmp", peer.n, peer, "", nginx("nodes.peer.rss_bytes") * MB, nginx("latency_ms.p99"), nginx("lost")


def viewers(results: Results) -> Iterator[Row]:
    for case, name in VIEWERS.items():
        get = select(results, "viewers", case)
        cpu = get("cpu_s_per_gbit")
        yield name, cpu.n, cpu, get("rss_bytes_per_receiver") * KB, get("latency_ms.p99"), get("lost")


def large_class(results: Results) -> Iterator[Row]:
    get = select(results, "large-class")
    yield "n", get("students").n
    for name, path, aim in (
        ("Students", "viewers", math.inf),
        ("First frame, p99 in ms", "first_frame_ms.p99", math.inf),
        ("Students without video", "without_video", 0),
        ("Students with a stall", "stalled_viewers", 0),
        ("Lost video frames", "lost_frames", 0),
    ):
        yield f"{name}: FLV / HLS", " / ".join(get(f"video.{via}.{path}").at_most(aim) for via in ("flv", "hls"))
    yield "Message delay, p99 in ms", get("chat.arrival_ms.p99")
    yield "Lost messages", get("chat.lost").at_most(0)
    yield "All edges: cores / MB", f"{get('edges_cores')} / {get('edges_rss_bytes') * MB}"


def control(results: Results) -> Iterator[Row]:
    get = select(results, "control")
    yield "n", get("rooms").n, ""
    yield "Rooms", get("rooms").at_least(100_000), "100,000"
    yield "Leader's cores while only links change", get("idle.cores.leader"), ""
    for name, path, aim in (
        ("Leader's memory, MB", "opening.leader_rss_mb", 1_000),
        ("Next leader's memory, MB", "failover.leader_rss_mb", 1_000),
        ("Failover until all nodes have routes, s", "failover.routes_s", 30),
        ("Failover until all nodes have their rooms, s", "failover.rooms_s", 30),
        ("Accepting a publisher, p99 in ms", "accept_ms.p99", 100),
        ("Refused publishers", "refused", 0),
        ("Expired leases", "expired_leases", 0),
    ):
        yield name, get(path).at_most(aim), f"{aim:,}"


def machines(results: Results) -> list[Row]:
    groups: dict[tuple[str, ...], list[str]] = {}
    for name in ENTRIES:
        if entry := results.get(name):
            groups.setdefault((entry["machine"], entry["version"], entry["date"]), []).append(f"`{name}`")
    return [(*setting, ", ".join(names)) for setting, names in groups.items()]


def blocks(results: Results) -> dict[str, str]:
    return {
        "lossy-border": calls(results, "lossy-border", {"border": (1, 100)}),
        "failover": failover(results, "failover"),
        "failover-long": failover(results, "failover-long"),
        "edge-failover": table("Fault | n | Median, ms | Longest, ms", edge_failover(results)),
        "closed-border": table("Figure | n | ms", closed_border(results)),
        "mobile": calls(results, "mobile", {"loss-15": (10, 50), "swing": (10, 50)}),
        "first-frame": table("Transport | RTT, ms | n | First frame, s | Slowest, s | Aim, s", first_frame(results)),
        "one-edge": table(
            "Class | Server | n | Classes per core | MB per class | p99, ms | Mbit/s to a class | Lost packets",
            one_edge(results),
        ),
        "two-regions": table(
            "Class | Packet loss | n | Classes per edge core | Per relay core | Backbone Mbit/s per class"
            " | p99, ms | Lost packets",
            two_regions(results),
        ),
        "rtmp": table("Node | n | CPU s per Gbit | Ratio to nginx-rtmp | MB | p99, ms | Lost frames", rtmp(results)),
        "viewers": table("Delivery | n | CPU s per Gbit | KB per viewer | p99, ms | Lost", viewers(results)),
        "large-class": table("Figure | Result", large_class(results)),
        "control": table("Figure | Result | Aim", control(results)),
        "machines": table("Machine | Version | Date | Entries", machines(results)),
    }
