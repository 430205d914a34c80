#!/usr/bin/env python3
"""Keeps as many edge processes running on this machine as `longspan capacity` asks for.

    LONGSPAN_JOIN_TOKEN=… scaler.py https://CONTROLLER:7440 REGION DIRECTORY [LEAD]

The token is an ephemeral one, and `longspan` must reach the controller as an operator.
For a cloud, replace `start` and `stop` with calls that create and delete a machine.
"""

import json
import secrets
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

if len(sys.argv) not in (4, 5):
    sys.exit(__doc__)
controller, region, directory, lead = [*sys.argv[1:], "10m"][:4]
machines: dict[str, subprocess.Popen[bytes]] = {}
stopping: set[str] = set()


def longspan(*words: str) -> Any:
    return json.loads(subprocess.check_output(["longspan", "-o", "json", *words], timeout=60))


def start() -> None:
    name = f"{region}-{secrets.token_hex(4)}"
    disk, began = Path(directory, name), time.time()
    disk.parent.mkdir(parents=True, exist_ok=True)
    with Path(directory, f"{name}.log").open("w") as log:
        subprocess.run(["longspan", "join", controller, "--name", name, "--data-dir", disk], stdout=log, stderr=log, check=True)
        edge = ["edge", "--config", f"{disk}/config.toml", "--set", f"data.dir={disk}/data"]
        machines[name] = subprocess.Popen(["longspan", *edge], stdout=log, stderr=log)
    print(began, "started", name, flush=True)


def stop(name: str) -> None:
    """One signal only: a second would interrupt the edge while it hands over its recordings."""
    if name not in stopping:
        stopping.add(name)
        machines[name].terminate()


def step() -> None:
    for name in [name for name, process in machines.items() if process.poll() is not None]:
        # After a failure the disk may have the only copy of a recording.
        if machines[name].returncode == 0 and is_expendable(name):
            shutil.rmtree(Path(directory, name))
        del machines[name]
        stopping.discard(name)
        print(time.time(), "stopped", name, flush=True)

    [need] = longspan("capacity", "--region", region, "--lead", lead)["regions"]
    states = {node["id"]: node["state"] for node in longspan("node", "ls") if node["id"] in machines}
    for name, state in states.items():
        if state == "drained":
            stop(name)
    leaving = stopping | {name for name, state in states.items() if state == "draining"}
    missing = need["ephemeral_needed"] - (len(machines) - len(leaving))
    # Processes on one machine start one at a time, so that each finds free ports.
    if missing > 0 and all(name in leaving or states.get(name) == "up" for name in machines):
        start()
    elif missing < 0 and need["cheapest_to_remove"] in machines:
        longspan("node", "drain", need["cheapest_to_remove"], "--detach", "--reason", "scaling in")


def is_expendable(name: str) -> bool:
    recordings = longspan("recording", "ls", "--only-on", name)["recordings"]
    return not recordings and not longspan("deck", "ls", "--only-on", name)


while True:
    try:
        step()
    except subprocess.SubprocessError as error:
        print(f"changing nothing: {error}", file=sys.stderr)
    time.sleep(1)
