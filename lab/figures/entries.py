"""The benchmarks: their commands, and the figures that are kept of each report."""

from dataclasses import dataclass

CONTROL_ROOMS = 100_000

FAULTS = {
    "blackhole": "A link drops all packets",
    "oneway": "A link fails in one direction",
    "kill": "A relay is killed",
    "stop": "A relay hangs",
    "brownout": "A link degrades",
}
RTMP_NODES = {
    "publisher_edge": "Publisher's edge",
    "relay_2": "First relay",
    "relay_1": "Second relay",
    "viewer_edge": "Viewer's edge",
}


@dataclass(frozen=True)
class Case:
    """A command that prints a JSON report."""

    command: str
    figures: list[str]
    """Dotted paths into the report."""
    samples: str | None = None
    """The report's list whose items each count as a run. An item lacks the figures that it did not reach."""


@dataclass(frozen=True)
class Entry:
    """Cases that take turns, so that a change in the machine's speed affects them alike."""

    cases: dict[str, Case]
    runs: int
    run_seconds: int
    """The approximate duration of one run of all cases, on two cores."""
    is_headline: bool = True
    prepare: str | None = None
    optional_peer: str | None = None
    """A case whose server the load may overwhelm. Its first failure ends its runs, and is part of the result."""


def bench(arguments: str, *figures: str) -> Case:
    return Case(f"longspan-bench {arguments} -o json", list(figures))


def calls(*profiles: str) -> dict[str, Case]:
    """`back`: the speaker is behind the bad link. Both directions at once would saturate two cores."""
    paths = {"longspan": "longspan", "back": "longspan --side teacher", "direct": "direct"}
    return {
        f"{profile} {name}": Case(
            f"dev/last-mile --server {options} --via webrtc --seconds 16 --json {profile}",
            ["heard", "frozen", "delay"],
        )
        for profile in profiles
        for name, options in paths.items()
        if (profile, name) != ("border", "back")
    }


def starts(via: str, rtt: int) -> Case:
    return Case(f"dev/last-mile --starts 4 --source rtmp --rtt {rtt} --via {via} --json clean", ["video"], "starts")


def failover(trials: int) -> dict[str, Case]:
    figures = ("trials", "trials_failed", "gap_ms.p50", "gap_ms.max", "gap_minus_backup_rtt_ms.max", "frames_lost")
    paths = [f"faults.{fault}.{figure}" for fault in FAULTS for figure in figures]
    return {"all": bench(f"failover --fault {','.join(FAULTS)} --trials {trials} --seed 8", *paths)}


def edge_lost(options: str, *times: str) -> Case:
    paths = [f"{time}.{rank}" for time in times for rank in ("p50", "max")]
    return bench(f"edge-lost {options} --trials 3", "trials", *paths)


def meeting(load: str, variants: dict[str, str], *more: str) -> dict[str, Case]:
    figures = ["servers.classes_per_core", "servers.rss_bytes_per_class", "latency_ms.p99", "mbps_to_users_per_class", "lost"]
    command = f"dev/isolated longspan-bench meeting {load} --settle 7 --seconds 6"
    return {name: Case(f"{command}{options} -o json", [*figures, *more]) for name, options in variants.items()}


def beside_janus(load: str) -> dict[str, Case]:
    return meeting(load, {"longspan": "", "janus": " --janus 2"})


def two_regions(load: str) -> dict[str, Case]:
    variants = {"clean": "", "lossy": " --loss 0.05"}
    return meeting(f"{load} --two-regions", variants, "relays.classes_per_core", "backbone_mbps_per_class")


def lessons(options: str, *nodes: str) -> Case:
    paths = [f"nodes.{node}.{figure}" for node in nodes for figure in ("cpu_s_per_gbit", "rss_bytes")]
    load = "--subscribers 50 --streams 50 --kbps 2500 --clip clip.flv --seconds 5"
    return bench(f"fanout --via rtmp {load} {options}", "latency_ms.p99", "lost", *paths)


def viewers(options: str) -> Case:
    return bench(f"fanout {options} --seconds 3", "cpu_s_per_gbit", "rss_bytes_per_receiver", "latency_ms.p99", "lost")


def large_class(students: int) -> dict[str, Case]:
    figures = ("viewers", "first_frame_ms.p99", "without_video", "stalled_viewers", "lost_frames")
    paths = [f"video.{via}.{figure}" for via in ("flv", "hls") for figure in figures]
    paths += ["students", "chat.arrival_ms.p99", "chat.lost", "edges_cores", "edges_rss_bytes"]
    return {"all": bench(f"class --students {students} --seconds 10", *paths)}


def control(rooms: int) -> dict[str, Case]:
    paths = ["rooms", "idle.cores.leader", "opening.leader_rss_mb", "accept_ms.p99", "refused", "expired_leases"]
    paths += [f"failover.{figure}" for figure in ("routes_s", "rooms_s", "leader_rss_mb")]
    load = f"--rooms {rooms} --shared-percent 100 --publishers 2000 --rate 200 --seconds 5"
    return {"all": bench(f"control {load} --timeout 600", *paths)}


SIX = "--classes 4"
FIFTY = "--classes 1 --size 50 --cameras 1 --noise"
CLIP = (
    "ffmpeg -f lavfi -i testsrc2=s=1280x720:r=30:d=8 -f lavfi -i sine=d=8:r=48000 -c:v libx264 -preset ultrafast"
    " -tune zerolatency -g 60 -b:v 2300k -maxrate 2300k -bufsize 2300k -c:a aac -b:a 128k clip.flv"
)
CLOSED_BORDER = Case("node tests/closed-border/measure.mjs", ["gap_ms", "open_ms", "closed_ms", "reopened_ms"])
EDGE_FAULTS = {
    "kill": edge_lost("--fault kill", "gap_ms"),
    "blackhole": edge_lost("--fault blackhole", "gap_ms"),
    "publisher": edge_lost("--fault kill --publisher", "accepted_ms", "continued_ms"),
}
STARTS = {"near": starts("plain", 60), "far": starts("plain", 300), "mp4": starts("mp4", 60), "hls": starts("hls", 60)}
LESSONS = {"longspan": lessons("--relays 2 --settle 9", *RTMP_NODES), "nginx": lessons("--peer nginx", "peer")}
VIEWERS = {
    "flv": viewers("--via flv --tls --subscribers 500"),
    "webrtc": viewers("--via whep --subscribers 100 --fps 30 --size 4100 --group 60"),
}

ENTRIES = {
    "lossy-border": Entry(calls("border"), runs=2, run_seconds=60),
    "failover": Entry(failover(4), runs=1, run_seconds=140),
    "edge-failover": Entry(EDGE_FAULTS, runs=1, run_seconds=65),
    "closed-border": Entry({"all": CLOSED_BORDER}, runs=3, run_seconds=15),
    "mobile": Entry(calls("loss-15", "swing"), runs=2, run_seconds=175),
    "first-frame": Entry(STARTS, runs=1, run_seconds=120),
    "six": Entry(beside_janus(SIX), runs=3, run_seconds=33),
    "six-regions": Entry(two_regions(SIX), runs=3, run_seconds=40),
    "fifty": Entry(beside_janus(FIFTY), runs=3, run_seconds=45, optional_peer="janus"),
    "fifty-regions": Entry(two_regions(FIFTY), runs=3, run_seconds=45),
    "rtmp": Entry(LESSONS, runs=3, run_seconds=30, prepare=CLIP),
    "viewers": Entry(VIEWERS, runs=3, run_seconds=22),
    "large-class": Entry(large_class(3_000), runs=1, run_seconds=55),
    "control": Entry(control(CONTROL_ROOMS), runs=1, run_seconds=260),
    "failover-long": Entry(failover(100), runs=1, run_seconds=3_000, is_headline=False),
}
