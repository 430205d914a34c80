"""Two members of a room, each at another edge (HOST:PORT), exchange messages: TOKEN EDGE EDGE."""

import json
import os
import sys
import time

from member import LAST_S, SILENCE_S, Socket


def receive_until(member, text):
    deadline = time.monotonic() + LAST_S
    while time.monotonic() < deadline:
        for message in member.receive(SILENCE_S):
            if message["t"] == "err":
                sys.exit(f"refused: {message}")
            if text in json.dumps(message):
                return
    sys.exit(f"not within {LAST_S} s: {text}")


token, *edges = sys.argv[1:]
members = {edge: Socket(edge, f"/rooms/math/messages?token={token}", LAST_S) for edge in edges}
for member in members.values():
    member.send({"t": "hello", "session": os.urandom(16).hex()})
    receive_until(member, '"t": "welcome"')
for edge, member in members.items():
    text = f"hello from {edge}"
    member.send({"t": "pub", "n": 1, "class": "log", "topic": "chat", "body": text})
    for other in members.values():
        receive_until(other, text)
