"""Runs schemathesis against the controller and the edge of a new backbone. See dev/fuzz-api."""

import base64
import hmac
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

# Existing objects, so that requests get past the lookup. Other values are generated.
KNOWN = {
    "room": ["math"],
    "tenant": ["school"],
    "stream": ["lesson"],
    "identity": ["anna"],
    "from": ["hk-relay-1"],
    "to": ["sg-relay-1"],
    "node": ["hk-relay-1"],
    "id": ["sg-relay-1", "sg-edge-1"],
    "file": ["index.m3u8", "master.m3u8", "lesson.flv", "lesson.mp4"],
}

# 502 and 503 are documented answers, for example while a node is cut off.
HOOKS = """
import schemathesis

schemathesis.serializer.alias(["application/sdp", "application/trickle-ice-sdpfrag"], "text/plain")

@schemathesis.check
def no_internal_error(ctx, response, case):
    assert response.status_code != 500, "HTTP 500"
"""


def request(url: str, token: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, {"Authorization": f"Bearer {token}"})) as response:
        return json.load(response)


def teacher_token(key: dict[str, str]) -> str:
    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    claims = {"sub": "li", "exp": time.time() + 86_400, "video": {"room": "math", "roomJoin": True, "roomAdmin": True}}
    text = ".".join(encode(json.dumps(it).encode()) for it in ({"alg": "HS256", "kid": key["id"]}, claims))
    return f"{text}.{encode(hmac.digest(key['secret'].encode(), text.encode(), 'sha256'))}"


def prepare(document: dict[str, Any]) -> None:
    for schema in document["components"]["schemas"].values():
        # The controller would connect to them.
        for name in [it for it in schema.get("properties", {}) if it.endswith("url")]:
            del schema["properties"][name]
            schema["required"] = [it for it in schema.get("required", []) if it != name]
    for operation in (it for path in document["paths"].values() for it in path.values()):
        for parameter in operation.get("parameters", []):
            if known := KNOWN.get(parameter["name"]):
                parameter["schema"] = {"anyOf": [{"type": "string", "enum": known}, parameter["schema"]]}


def fuzz(work: Path, base: str, path: str, token: str, seconds: str) -> bool:
    document = request(base + path, token)
    prepare(document)
    (work / "openapi.json").write_text(json.dumps(document))
    (work / "hooks.py").write_text(HOOKS)
    command = [
        *(str(Path(sys.executable).with_name("schemathesis")), "run", "openapi.json", "--url", base),
        *("--header", f"Authorization: Bearer {token}", "--checks", "no_internal_error", "--max-time", seconds),
        *("--phases", "coverage,fuzzing", "--max-redirects", "0", "--request-timeout", "30", "--continue-on-failure"),
        *("--suppress-health-check", "all", "--warnings", "off", "--generation-database", "none"),
        # Their responses do not end.
        *("--exclude-operation-id", "stream_events", "--exclude-operation-id", "follow_room"),
        *(("--seed", os.environ["SEED"]) if "SEED" in os.environ else ()),
    ]
    environment = {**os.environ, "SCHEMATHESIS_HOOKS": "hooks", "SCHEMATHESIS_TELEMETRY": "false"}
    run = subprocess.run(command, cwd=work, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(run.stdout, flush=True)
    # It also succeeds if its time ends before it has tested anything.
    is_complete = re.search(r"Selected: (\d+)/\d+\s+Tested: \1\b", run.stdout) is not None
    if not is_complete:
        print(f"error: not every operation was tested within {seconds} s", file=sys.stderr)
    return run.returncode == 0 and is_complete


def main(binary: str, seconds: str) -> bool:
    with tempfile.TemporaryDirectory() as work:
        up = [binary, "up", "-o", "json", "--no-sample", "--regions", "hk,sg", "--data-dir", f"{work}/data"]
        with subprocess.Popen(up, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as backbone:
            try:
                assert backbone.stdout
                info = json.loads(backbone.stdout.readline())
                controller, admin = info["dashboard"].rstrip("/"), info["admin_token"]
                request(f"{controller}/api/v1/tenants", admin, {"tenant": "school"})
                request(f"{controller}/api/v1/rooms", admin, {"tenant": "school", "room": "math"})
                teacher = teacher_token(request(f"{controller}/api/v1/keys", admin, {"tenant": "school"}))
                # The edge first: requests to the controller end the room and drain nodes.
                edge_passed = fuzz(Path(work), info["regions"][0]["edge"]["http"], "/openapi.json", teacher, seconds)
                return fuzz(Path(work), controller, "/api/v1/openapi.json", admin, seconds) and edge_passed
            finally:
                backbone.terminate()


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)
