"""A member of a room who counts messages: LOG NAME TOKEN OTHERS EDGE…

Sends numbered messages over the WebSocket of the first edge (HOST:PORT) and checks that those of the others (names with
commas) come completely, once and in order. It moves and comes back as docs/developer/messages.md says. SIGTERM ends it: it sends
its last message, waits for the last ones of the others, and exits with 0 if nothing was lost or repeated.
Each second LOG gets a line: TIME LONGEST-DELIVERY-IN-MS SENT RECEIVED LOST REPEATED EDGE.
"""

import base64
import collections
import itertools
import json
import os
import signal
import socket
import struct
import sys
import time
import urllib.parse

EVERY_S = 0.2
# A connection that says nothing for so long, though it was asked, is given up.
SILENCE_S = 3
LAST_S = 30
# The room or its leader is not there for a moment: the same message again, later.
LATER = {"unavailable", "busy", "rate_limited", "room_rate_limited", "too_many_unanswered"}


class Refused(Exception):
    """The edge does not let the member in; `edges` may do so."""

    def __init__(self, status, edges):
        super().__init__(status)
        self.edges = edges


class Socket:
    """A WebSocket (RFC 6455) with text frames."""

    def __init__(self, edge, path, timeout=SILENCE_S):
        host, port = edge.split(":")
        self.stream = socket.create_connection((host, int(port)), timeout=timeout)
        self.data = b""
        key = base64.b64encode(os.urandom(16)).decode()
        self.stream.sendall(
            f"GET {path} HTTP/1.1\r\nHost: {edge}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
            f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\n\r\n".encode()
        )
        while b"\r\n\r\n" not in self.data:
            self.fill()
        head, self.data = self.data.split(b"\r\n\r\n", 1)
        status = head.split(b"\r\n")[0].decode()
        if " 101 " not in status:
            try:
                edges = json.loads(self.data).get("alternatives", [])
            except ValueError:
                edges = []
            raise Refused(f"{status} {self.data.decode(errors='replace')}", edges)

    def fill(self):
        data = self.stream.recv(65536)
        if not data:
            raise ConnectionError("closed")
        self.data += data

    def send(self, message):
        text = json.dumps(message).encode()
        mask = os.urandom(4)
        masked = bytes(byte ^ mask[i % 4] for i, byte in enumerate(text))
        self.stream.sendall(struct.pack("!BBH", 0x81, 0xFE, len(text)) + mask + masked)

    def frame(self):
        """The next whole frame that is here, as its kind and content."""
        if len(self.data) < 2:
            return None
        length, start = self.data[1], 2
        if length >= 126:
            start = 4 if length == 126 else 10
            length = int.from_bytes(self.data[2:start], "big")
        if len(self.data) < start + length:
            return None
        kind, content = self.data[0] & 0x0F, self.data[start : start + length]
        self.data = self.data[start + length :]
        return kind, content

    def receive(self, wait):
        """The messages that come within that time."""
        self.stream.settimeout(max(wait, 0.001))
        try:
            self.fill()
        except TimeoutError:
            pass
        finally:
            self.stream.settimeout(SILENCE_S)
        while frame := self.frame():
            kind, content = frame
            if kind == 8:
                raise ConnectionError(f"closed: {content[2:].decode(errors='replace')}")
            if kind == 1:
                yield json.loads(content)


class Member:
    def __init__(self, log, name, token, others, edges):
        self.log = open(log, "a", buffering=1)
        self.name = name
        self.path = f"/rooms/math/messages?token={token}"
        self.edges = itertools.cycle(edges)
        self.session = os.urandom(16).hex()
        self.resume = None
        # Only one message waits for its answer: so a refused one is never given up by the next.
        self.sent = 0
        self.answered = 0
        self.next_send = time.time()
        self.body = None
        self.unsent = False
        self.others = set(others)
        self.newest = {}
        self.received = 0
        self.done = set()
        self.lost = self.repeated = 0
        self.longest = 0
        self.next_line = time.time() + 1
        self.edge = None
        self.ends_at = None
        self.ended = False

    def say(self, text):
        print(f"{time.time():.3f} {text}", flush=True)

    def end(self, *_):
        self.ends_at = self.ends_at or time.time() + LAST_S

    def finished(self):
        """Everything was answered and has come, the last message of each member included."""
        return self.body is None and self.done >= {self.name, *self.others}

    def run(self):
        target = None
        while not self.finished():
            if self.ends_at and time.time() > self.ends_at:
                self.say(f"no last message of {sorted({self.name, *self.others} - self.done)}")
                return 1
            self.edge = target or next(self.edges)
            try:
                target = self.connected(Socket(self.edge, self.path))
            except Refused as refused:
                self.say(f"{self.edge}: {refused}")
                target = next(map(host, refused.edges), None)
                time.sleep(0.1)
            except OSError as error:
                self.say(f"{self.edge}: {error!r}")
                target = None
                time.sleep(0.1)
            self.report()
        self.report(now=True)
        return 1 if self.lost or self.repeated else 0

    def connected(self, edge):
        """Talks until this edge sends the member away. Returns the edge to go on with."""
        hello = {"t": "hello", "session": self.session}
        if self.resume:
            hello["resume"] = self.resume
        edge.send(hello)
        welcomed = False
        heard = time.time()
        while not self.finished() and not (self.ends_at and time.time() > self.ends_at):
            for message in edge.receive(min(self.next_send, self.next_line) - time.time()):
                heard = time.time()
                kind = message["t"]
                if kind == "welcome":
                    welcomed = True
                    self.say(f"{self.edge}: welcome")
                    newest = self.resume["seq"] if self.resume else message["seq"]
                    self.resume = {"seq": newest, "log": message["log"]}
                    self.unsent = True
                elif kind == "goaway":
                    self.say(f"{self.edge}: {message}")
                    return next(map(host, message["alternatives"]), None)
                else:
                    self.handle(message)
            if time.time() - heard > SILENCE_S:
                raise TimeoutError("silent")
            if welcomed and time.time() >= self.next_send:
                self.publish(edge)
            self.report()
        return None

    def publish(self, edge):
        """Sends the next message. One without an answer is sent again where that is of use."""
        self.next_send = time.time() + EVERY_S
        if self.body is None and not self.ended:
            self.sent += 1
            self.ended = self.ends_at is not None
            self.body = {"n": self.sent, "at": time.time(), "last": self.ended}
        elif self.body is None or not self.unsent:
            edge.send({"t": "ping"})
            return
        self.unsent = False
        edge.send({"t": "pub", "n": self.sent, "class": "log", "topic": "chat", "body": self.body})

    def handle(self, message):
        kind = message["t"]
        if kind == "ack" and message["n"] == self.sent and self.body:
            self.answered = self.sent
            self.body = None
        elif kind == "ev":
            self.event(message)
        elif kind == "evs":
            for event in message["evs"]:
                self.event(event)
        elif kind == "gap":
            # Whatever it hides is counted as lost when the next message comes.
            self.say(f"{self.edge}: {message}")
            self.resume = {"seq": message["to"], "log": message["log"]}
        elif kind == "err":
            self.say(f"{self.edge}: {message}")
            if message["error"] not in LATER:
                sys.exit(f"refused: {message}")
            self.unsent = True

    def event(self, event):
        if "seq" in event:
            self.resume["seq"] = event["seq"]
        sender, body = event["from"], event["body"]
        if event["topic"] != "chat":
            return
        if body["last"]:
            self.done.add(sender)
        if sender not in self.others:
            return
        self.received += 1
        self.longest = max(self.longest, time.time() - body["at"])
        # Those from before this member came are not for it.
        expected = self.newest.get(sender, body["n"] - 1) + 1
        if body["n"] < expected:
            self.repeated += 1
            self.say(f"{sender} {body['n']} again, or late, after {expected - 1}")
            return
        if body["n"] > expected:
            self.lost += body["n"] - expected
            self.say(f"{sender} {expected} to {body['n'] - 1} did not come")
        self.newest[sender] = body["n"]

    def report(self, now=False):
        if now or time.time() >= self.next_line:
            self.next_line = time.time() + 1
            waits = time.time() - self.body["at"] if self.body else 0
            counts = f"{self.answered} {self.received} {self.lost} {self.repeated}"
            self.log.write(f"{time.time():.3f} {max(self.longest, waits) * 1000:.0f} {counts} {self.edge}\n")
            self.longest = 0


def host(url):
    return urllib.parse.urlsplit(url).netloc


if __name__ == "__main__":
    _, log, name, token, others, *edges = sys.argv
    member = Member(log, name, token, others.split(","), edges)
    signal.signal(signal.SIGTERM, member.end)
    sys.exit(member.run())
