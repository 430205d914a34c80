"""An encoder that goes on elsewhere when it is asked to: FILE.flv STREAM TOKEN EDGE…

Publishes the file in a loop over RTMP (HOST:PORT), in real time. It understands the reconnect request of Enhanced RTMP v2:
then it connects to the named edge beside the one in use, and changes to it at a key frame. Where a connection ends without
that, it goes to the next edge at once.
"""

import asyncio
import itertools
import os
import struct
import sys
import time
import urllib.parse

AUDIO, VIDEO, DATA, COMMAND, SET_CHUNK_SIZE = 8, 9, 18, 20, 1
CHUNK = 60000
ANSWER_S = 5


def encode(value):
    """AMF0, of the types that commands need."""
    if value is None:
        return b"\x05"
    if isinstance(value, (int, float)):
        return b"\x00" + struct.pack(">d", value)
    if isinstance(value, str):
        return b"\x02" + struct.pack(">H", len(value)) + value.encode()
    members = b"".join(struct.pack(">H", len(name)) + name.encode() + encode(member) for name, member in value.items())
    return b"\x03" + members + b"\x00\x00\x09"


def decode(data):
    """The same back: a list of values."""
    at = 0

    def text():
        nonlocal at
        length = struct.unpack_from(">H", data, at)[0]
        at += 2 + length
        return data[at - length : at].decode()

    def value():
        nonlocal at
        kind = data[at]
        at += 1
        if kind == 0:
            at += 8
            return struct.unpack_from(">d", data, at - 8)[0]
        if kind == 1:
            at += 1
            return data[at - 1] != 0
        if kind == 2:
            return text()
        if kind == 3:
            members = {}
            while name := text():
                members[name] = value()
            at += 1
            return members
        if kind == 10:
            at += 4
            return [value() for _ in range(struct.unpack_from(">I", data, at - 4)[0])]
        return None

    values = []
    while at < len(data):
        values.append(value())
    return values


class Lesson:
    """The file's tags: kind, time in ms, body."""

    def __init__(self, path):
        with open(path, "rb") as file:
            data = file.read()
        self.headers, self.media = [], []
        at = 13
        while at + 11 <= len(data):
            size = int.from_bytes(data[at + 1 : at + 4], "big")
            when = int.from_bytes(data[at + 4 : at + 7], "big") | data[at + 7] << 24
            kind, body = data[at], data[at + 11 : at + 11 + size]
            is_header = kind == DATA or body[1:2] == b"\x00"
            (self.headers if is_header else self.media).append((kind, when, body))
            at += 11 + size + 4
        self.length = max(when for _, when, _ in self.media) + 33

    def tags(self):
        """Endless; the last value tells whether an encoder may change the connection before it."""
        for turn in itertools.count():
            for kind, when, body in self.media:
                yield kind, when + turn * self.length, body, kind == VIDEO and body[0] >> 4 == 1


class Connection:
    """One that is accepted as a publisher of `stream` once `publish` returns."""

    async def open(self, tc_url):
        self.tc_url = tc_url
        url = urllib.parse.urlsplit(tc_url)
        self.reader, self.writer = await asyncio.open_connection(url.hostname, url.port)
        self.writer.write(b"\x03" + bytes(8) + os.urandom(1528))
        answer = await self.reader.readexactly(1 + 2 * 1536)
        self.writer.write(answer[1:1537])
        self.send(SET_CHUNK_SIZE, 0, struct.pack(">I", CHUNK), chunk=128)
        self.answers = asyncio.Queue()
        self.elsewhere = None
        self.ended = asyncio.create_task(self.read())
        self.command("connect", 1, {"app": url.path.strip("/"), "tcUrl": tc_url, "flashVer": "FMLE/3.0", "capsEx": 1})
        await self.answer("_result")
        self.command("createStream", 2, None)
        await self.answer("_result")
        return self

    async def publish(self, stream):
        self.command("publish", 3, None, stream, "live")
        await self.answer("onStatus")

    async def answer(self, name):
        while True:
            values = await asyncio.wait_for(self.answers.get(), ANSWER_S)
            status = values[-1] if isinstance(values[-1], dict) else {}
            if status.get("level") == "error":
                raise ConnectionError(f"{status['code']}: {status['description']}")
            if values[0] == name:
                return

    async def read(self):
        """Takes what the edge says, until it closes."""
        size, heads, parts = 128, {}, {}
        while True:
            first = (await self.reader.readexactly(1))[0]
            form, stream = first >> 6, first & 63
            head = await self.reader.readexactly([11, 7, 3, 0][form])
            length, kind = heads.get(stream, (0, 0))
            if form < 2:
                length, kind = int.from_bytes(head[3:6], "big"), head[6]
            heads[stream] = length, kind
            part = parts.get(stream, b"")
            part += await self.reader.readexactly(min(size, length - len(part)))
            parts[stream] = part
            if len(part) < length:
                continue
            del parts[stream]
            if kind == SET_CHUNK_SIZE:
                size = int.from_bytes(part, "big")
            elif kind == COMMAND:
                values = decode(part)
                status = values[-1] if isinstance(values[-1], dict) else {}
                if status.get("code") == "NetConnection.Connect.ReconnectRequest":
                    self.elsewhere = status["tcUrl"]
                else:
                    self.answers.put_nowait(values)

    def command(self, name, *arguments):
        self.send(COMMAND, 0, b"".join(map(encode, (name, *arguments))))

    def send(self, kind, when, body, chunk=CHUNK):
        stream = 1 if kind != SET_CHUNK_SIZE else 0
        head = b"\x04" + min(when, 0xFFFFFF).to_bytes(3, "big")
        head += len(body).to_bytes(3, "big") + bytes([kind]) + struct.pack("<I", stream)
        late = struct.pack(">I", when) if when >= 0xFFFFFF else b""
        pieces = [body[at : at + chunk] for at in range(0, len(body), chunk)] or [b""]
        self.writer.write(head + late + (b"\xc4" + late).join(pieces))

    def close(self):
        self.ended.cancel()
        self.writer.close()


def say(text):
    print(f"{time.time():.3f} {text}", flush=True)


async def main():
    path, stream, token, *edges = sys.argv[1:]
    lesson, others = Lesson(path), itertools.cycle(edges)
    current = following = None

    async def connect(tc_url):
        say(f"connects to {tc_url}")
        return await asyncio.wait_for(Connection().open(tc_url), ANSWER_S)

    async def change(to):
        """Publishes there from now on."""
        await to.publish(f"{stream}?token={token}")
        say(f"publishes to {to.tc_url}")
        for kind, _, body in lesson.headers:
            to.send(kind, int(when), body)

    began = time.monotonic()
    for kind, when, body, is_key in lesson.tags():
        await asyncio.sleep(began + when / 1000 - time.monotonic())
        if current and current.ended.done():
            say(f"{current.tc_url} ended: {current.ended.exception()!r}")
            current = None
        if current and current.elsewhere and not following:
            following = asyncio.create_task(connect(current.elsewhere))
        try:
            if following and following.done() and is_key:
                before, current, following = current, following.result(), None
                await change(current)
                if before:
                    before.close()
            elif not current and is_key:
                current = await connect(f"rtmp://{next(others)}/live")
                await change(current)
        except (OSError, asyncio.TimeoutError, asyncio.IncompleteReadError) as error:
            say(f"{error!r}")
            current = following = None
        if current:
            current.send(kind, when, body)


asyncio.run(main())
