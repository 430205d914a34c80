"""Runs examples/scaler through a compressed school day, and then takes its machines away in a class: day.py MINIO [spot]

Needs `longspan` in PATH, an empty working directory, and a network and processes of its own (see `dev/soak scaling`).
"""

import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
HOUR_S = 20
# From, until, classes. Each fills the planned capacity of an edge, which refuses its eleventh viewer.
TIMETABLE = [(8, 10, 2), (10, 12, 2), (14, 16, 1), (17, 19, 3), (19, 21, 6)]
STUDENTS = 7
os.environ.update(LONGSPAN_DATA_DIR=str(Path("controller").resolve()), LONGSPAN_LIMITS_VIEWERS="10")
JOIN = "https://127.0.0.1:7440"
pool = ThreadPoolExecutor(200)


def run(*words):
    return subprocess.check_output(["longspan", *map(str, words)], text=True).strip()


def ask(*words):
    return json.loads(run("-o", "json", *words))


def spawn(name, *command, **env):
    with open(f"{name}.log", "w") as log:
        return subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | env)


def until(what, check):
    for _ in range(360):
        try:
            if found := check():
                return found
        except subprocess.CalledProcessError:
            pass
        time.sleep(0.5)
    raise TimeoutError("\n\n".join([what, run("node", "ls"), run("capacity"), run("recording", "ls")]))


def sleep_until(when):
    time.sleep(max(0, when - time.time()))


def join_token(role, *options):
    return ask("token", "create", "--role", role, "--region", "sg", *options)["token"]


def join(role):
    spawn(role, "longspan", "join", JOIN, "--token", join_token(role), "--name", role, "--data-dir", role, "--run")
    return until(role, lambda: [node for node in ask("node", "ls") if node["id"] == role])[0]


def watch(room, token, end):
    """Follows the stream from edge to edge. Raises if it is refused, and returns the longest silence."""
    last, longest = None, 0
    while time.time() < end:
        with urllib.request.urlopen(f"{entry['http']}/go/live/{room}/teacher.flv?token={token}", timeout=60) as stream:
            while time.time() < end and stream.read1():
                longest, last = max(longest, time.time() - (last or time.time())), time.time()
    assert last, "a student received nothing"
    return longest


def lesson(room, start, end, pick):
    """Schedules a class. The future has its students' longest silence."""
    starts = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start))
    run("room", "create", room, "--starts", starts, "--expect", STUDENTS + 1, "--duration", f"{end - start}s")
    teacher, *students = (run("key", "token", "--room", room, "--identity", n, "--publish") for n in range(STUDENTS + 1))

    def teach():
        sleep_until(start)
        edges = [node["rtmp"].split("/")[2] for node in ask("node", "ls") if node["rtmp"] and node["state"] == "up"]
        source = [TOP / "tests/deploy/publisher.py", TOP / "lab/sample/sample-lesson.flv"]
        # The scaler may be removing the first one. The encoder then takes the next, as behind a load balancer.
        first = pick % len(edges)
        encoder = spawn(room, sys.executable, *source, f"{room}/teacher", teacher, *edges[first:], *edges[:first])
        until("the teacher", lambda: ask("stream", "ls", room))
        # A break of ten minutes.
        silences = list(pool.map(lambda token: watch(room, token, end - HOUR_S / 6), students))
        encoder.terminate()
        encoder.wait()
        run("room", "end", room)
        return max(silences)

    return pool.submit(teach)


def scaler_events():
    lines = (line.split() for line in Path("scaler.log").read_text().splitlines())
    return [(float(it[0]), 1 if it[1] == "started" else -1) for it in lines if it[1:2] in (["started"], ["stopped"])]


def check_recordings(prefix, count):
    until("no machine is left", lambda: sum(change for _, change in scaler_events()) == 0)
    assert not list(Path("machines").glob("*/config.toml")), "a disk had to be kept"
    recordings = [it for it in ask("recording", "ls")["recordings"] if it["room"].startswith(prefix)]
    assert len(recordings) == count, recordings
    for it in recordings:
        until("it is ready", lambda it=it: ask("recording", "show", it["id"])["state"] == "ready")
        run("recording", "verify", it["id"])
        shown = ask("recording", "show", it["id"])
        assert shown["is_complete"], shown


def day():
    # The hours before 06:00 are like those after 23:00.
    midnight = int(time.time()) - 6 * HOUR_S
    lessons = [
        lesson(f"day-{start}-{n}", midnight + start * HOUR_S, midnight + end * HOUR_S, n)
        for start, end, classes in TIMETABLE
        for n in range(classes)
    ]
    print(run("capacity", "--lead", f"{HOUR_S}s"), flush=True)
    silence = max(it.result() for it in lessons)
    check_recordings("day", len(lessons))
    hours = 24 - sum((at - midnight) * change for at, change in scaler_events()) / HOUR_S
    fixed = 24 * (max(classes for *_, classes in TIMETABLE) + 1)
    print(f"ok: {len(lessons)} complete recordings, {len(lessons) * STUDENTS} students admitted, longest silence {silence:.1f} s")
    print(f"machine hours: {hours:.0f}, against {fixed} of a fixed fleet ({hours / fixed:.0%})", flush=True)


def spot():
    """Both recorders, one of them the teacher's edge, get their notice at once."""
    start = int(time.time()) + HOUR_S
    run("node", "cordon", "edge", "--reason", "so that only ephemeral edges record")
    future = lesson("spot", start, start + 45, 0)
    sleep_until(start + 12)
    # Its own signal would be an edge's second, which ends the hand-over.
    scaler.send_signal(signal.SIGSTOP)
    run("node", "uncordon", "edge", "--reason", "to take over")
    children = Path(f"/proc/{scaler.pid}/task/{scaler.pid}/children").read_text().split()
    logs = {pid: Path(f"/proc/{pid}/fd/1").resolve() for pid in children}
    edges = [pid for pid, log in logs.items() if log.parent.name == "machines" and "/record/" in log.read_text()]
    assert len(edges) >= 2, edges
    noticed = time.time()
    for pid in edges:
        os.kill(int(pid), signal.SIGTERM)
    until("they have left", lambda: all(") Z " in Path(f"/proc/{pid}/stat").read_text() for pid in edges))
    left = time.time() - noticed
    scaler.send_signal(signal.SIGCONT)
    silence = future.result()
    check_recordings("spot", 1)
    print(f"ok: {len(edges)} edges left in {left:.0f} s, with a complete recording; longest silence {silence:.1f} s")


Path("s3/lessons").mkdir(parents=True)
Path("secret").write_text("not-a-secret")
minio = {"MINIO_ROOT_USER": "test", "MINIO_ROOT_PASSWORD": "not-a-secret", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
spawn("minio", sys.argv[1], "server", "--certs-dir", "certs", "--address", "127.0.0.1:9000", "s3", **minio)
run("init", "--advertise", "127.0.0.1")
spawn("controller", "longspan", "controller", "--config", "controller/config.toml")
until("the controller", lambda: ask("capacity"))
join("relay")
entry = join("edge")
store = "recording store set s3 --country SG --endpoint http://127.0.0.1:9000 --bucket lessons --access-key test --secret-key-file secret"
until("the store", lambda: run(*store.split()))
run("recording", "policy", "--tenant", "default", "--auto", "on")
group = join_token("edge", "--ephemeral", "--uses", 1000, "--ttl", "30d")
scaler = spawn("scaler", TOP / "examples/scaler/scaler.py", JOIN, "sg", "machines", f"{HOUR_S}s", LONGSPAN_JOIN_TOKEN=group)
if "spot" not in sys.argv:
    day()
spot()
