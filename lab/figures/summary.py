"""The figures of README.md."""

from .entries import FAULTS, RTMP_NODES
from .figure import number
from .results import Results, select
from .tables import CALLS, PERCENT, SECONDS


def span(values: list[float]) -> str:
    return f"{number(min(values))} to {number(max(values))}"


def border(results: Results) -> str:
    ours, direct = (select(results, "lossy-border", f"border {server}") for server in CALLS)
    return (
        f"**Across a border with 15 % packet loss**, a student hears {(ours('heard') * PERCENT).brief} % of the speech,"
        f" {ours('delay').brief} ms late, and video is frozen {(ours('frozen') * PERCENT).brief} % of the time.\n"
        f"  In a direct call: {(direct('heard') * PERCENT).brief} %, {direct('delay').brief} ms"
        f" and {(direct('frozen') * PERCENT).brief} %."
    )


def mobile(results: Results) -> str:
    ours, direct = (select(results, "mobile", f"loss-15 {server}") for server in CALLS)
    return (
        f"**With 15 % packet loss on her own link**, she hears {(ours('heard') * PERCENT).brief} %,"
        f" {ours('delay').brief} ms late. In a direct call: {(direct('heard') * PERCENT).brief} %"
        f" and {direct('delay').brief} ms."
    )


def failover(results: Results) -> str:
    gaps, lost, trials = (
        [select(results, "failover")(f"faults.{fault}.{path}").median for fault in FAULTS]
        for path in ("gap_ms.p50", "frames_lost", "trials")
    )
    return (
        f"**When a link or relay fails**, the median gap is {span(gaps)} ms, depending on the fault."
        f" Frames lost in {number(sum(trials))} trials: {number(sum(lost))}."
    )


def first_frame(results: Results) -> str:
    near, far = (select(results, "first-frame", case)("video") * SECONDS for case in ("near", "far"))
    return f"**The first frame** shows {near.brief} s after opening the link at 60 ms RTT, and {far.brief} s at 300 ms."


def meetings(results: Results) -> str:
    edge, janus = (select(results, "six", case)("servers.classes_per_core") for case in ("longspan", "janus"))
    return f"**WebRTC classes of six cameras** at a single edge: {edge.brief} per core, and with Janus {janus.brief}."


def lessons(results: Results) -> str:
    get, nginx = select(results, "rtmp", "longspan"), select(results, "rtmp", "nginx")("nodes.peer.cpu_s_per_gbit")
    ratios = [(get(f"nodes.{node}.cpu_s_per_gbit") / nginx).median for node in RTMP_NODES]
    return (
        f"**50 RTMP lessons** take {span(ratios)} times the CPU of nginx-rtmp at each of four nodes."
        " The ratio depends on the machine, and can be several times as high."
    )


def large_class(results: Results) -> str:
    get = select(results, "large-class")
    stalled = sum(get(f"video.{via}.stalled_viewers").median for via in ("flv", "hls"))
    return (
        f"**A class of {get('students').brief}** at 100 kbit/s takes {get('edges_cores').brief} cores at its edges."
        f" With a relay killed meanwhile, {number(stalled)} of them had a stall."
    )


def control(results: Results) -> str:
    get = select(results, "control")
    seconds = max(get(f"failover.{stage}_s").median for stage in ("routes", "rooms"))
    return (
        f"**{get('rooms').brief} rooms that span regions** take {get('opening.leader_rss_mb').brief} MB"
        f" at the controller, and its failover {number(seconds)} s."
    )


def blocks(results: Results) -> dict[str, str]:
    lines = (border, mobile, failover, first_frame, meetings, lessons, large_class, control)
    return {"performance": "\n".join(f"- {line(results)}" for line in lines)}
