"""Two members of a room, each at another edge (HOST:PORT), exchange messages: TOKEN EDGE EDGE."""

import base64
import json
import os
import socket
import struct
import sys


class Member:
    """A WebSocket (RFC 6455) with text frames of less than 64 KB."""

    def __init__(self, edge, token):
        host, port = edge.split(":")
        self.stream = socket.create_connection((host, int(port)), timeout=30)
        key = base64.b64encode(os.urandom(16)).decode()
        self.stream.sendall(
            f"GET /rooms/math/messages?token={token} HTTP/1.1\r\nHost: {edge}\r\nConnection: Upgrade\r\n"
            f"Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\n\r\n".encode()
        )
        self.data = self.stream.makefile("rb")
        status = self.data.readline().decode()
        if " 101 " not in status:
            sys.exit(f"{edge}: {status.strip()}")
        while self.data.readline().strip():
            pass
        self.send({"t": "hello", "session": os.urandom(16).hex()})
        self.until(lambda message: message["t"] == "welcome")

    def send(self, message):
        text = json.dumps(message).encode()
        mask = os.urandom(4)
        masked = bytes(byte ^ mask[i % 4] for i, byte in enumerate(text))
        self.stream.sendall(struct.pack("!BBH", 0x81, 0xFE, len(text)) + mask + masked)

    def receive(self):
        kind, length = self.data.read(2)
        if length == 126:
            (length,) = struct.unpack("!H", self.data.read(2))
        elif length == 127:
            (length,) = struct.unpack("!Q", self.data.read(8))
        payload = self.data.read(length)
        return json.loads(payload) if kind & 0x0F == 1 else {"t": "control"}

    def until(self, found):
        while True:
            message = self.receive()
            if message["t"] == "err":
                sys.exit(f"refused: {message}")
            if found(message):
                return message


token, *edges = sys.argv[1:]
members = [Member(edge, token) for edge in edges]
for index, member in enumerate(members):
    text = f"hello from {edges[index]}"
    member.send({"t": "pub", "n": 1, "class": "log", "topic": "chat", "body": text})
    for other in members:
        other.until(lambda message: text in json.dumps(message))
