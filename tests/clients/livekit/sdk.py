"""LiveKit's Python SDKs for a test. Each line of the input is an expression in JSON, and gets its value as a line."""

import ast
import asyncio
import hashlib
import inspect
import json
import sys
import time
from collections import Counter

import aiohttp
import numpy as np
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from livekit import api, rtc
from livekit.protocol import agent

RATE, WIDTH, HEIGHT = 48_000, 320, 180
SOURCES = {rtc.TrackSource.SOURCE_SCREENSHARE: "screen", rtc.TrackSource.SOURCE_SCREENSHARE_AUDIO: "screen-audio"}


class Client:
    """Counts the video frames that are not black and the audio frames that are not silent, by `IDENTITY/KIND`."""

    def __init__(self, reads):
        self.room, self.tasks = rtc.Room(), []
        self.frames, self.heights, self.arrivals = Counter(), {}, {}
        self.data, self.streams, self.events, self.speakers, self.left = [], [], Counter(), set(), None
        if reads:
            self.room.on("track_subscribed", lambda *arguments: self.start(self.play(*arguments)))
        self.room.on("data_received", self.receive)
        self.room.on("active_speakers_changed", lambda speakers: self.speakers.update(it.identity for it in speakers))
        self.room.on("disconnected", lambda reason: setattr(self, "left", rtc.DisconnectReason.Name(reason)))
        for name in ("reconnected", "participant_disconnected", "local_track_subscribed", "local_track_unpublished"):
            self.room.on(name, lambda *_, name=name: self.events.update([name]))
        self.room.register_byte_stream_handler("file", lambda reader, _: self.start(self.read_file(reader)))
        self.texts, self.qualities = [], {}
        self.reasons, self.volume = {}, 8_000
        self.room.on("participant_disconnected", self.note_leave)
        self.room.on("connection_quality_changed", lambda who, it: self.qualities.update({who.identity: it.name}))
        for topic in ("lk.chat", "lk.transcription"):
            self.room.register_text_stream_handler(topic, lambda *arguments: self.start(self.read_text(*arguments)))

    @property
    def me(self):
        return self.room.local_participant

    def start(self, coroutine):
        self.tasks.append(asyncio.create_task(coroutine))

    def receive(self, packet):
        self.data.append([packet.participant and packet.participant.identity, packet.topic, packet.data.decode()])

    def note_leave(self, who):
        self.reasons[who.identity] = rtc.DisconnectReason.Name(who.disconnect_reason or 0)

    async def read_text(self, reader, sender):
        self.texts.append([sender, await reader.read_all()])

    async def write(self, text, topic="lk.chat", **options):
        writer = await self.me.stream_text(topic=topic, **options)
        await writer.write(text)
        await writer.aclose()

    async def read_file(self, reader):
        digest = hashlib.sha256()
        async for chunk in reader:
            digest.update(chunk)
        self.streams.append(digest.hexdigest())

    async def send_file(self, size, to):
        content = np.random.default_rng(1).bytes(size)
        writer = await self.me.stream_bytes("file", topic="file", destination_identities=to)
        await writer.write(content)
        await writer.aclose()
        return hashlib.sha256(content).hexdigest()

    async def count_to(self, first, end, to, pause=0.0):
        for number in range(first, end):
            await self.me.publish_data(str(number), topic="count", destination_identities=to(number))
            await asyncio.sleep(pause)

    async def play(self, track, publication, participant):
        is_video = track.kind == rtc.TrackKind.KIND_VIDEO
        name = f"{participant.identity}/{SOURCES.get(publication.source, 'video' if is_video else 'audio')}"
        async for event in rtc.VideoStream(track) if is_video else rtc.AudioStream(track, frame_size_ms=50):
            values = np.frombuffer(event.frame.data, np.uint8 if is_video else np.int16)
            if is_video:
                self.heights[name] = event.frame.height
            if (values[: len(values) // 2].mean() > 30) if is_video else (values.max() > 500):
                self.frames[name] += 1
                self.arrivals.setdefault(name, []).append(time.time())

    async def publish(self, codec="H264"):
        return [await self.speak(), await self.show(codec)]

    async def speak(self):
        microphone = rtc.AudioSource(RATE, 1, 200)
        self.start(hum(microphone, lambda: self.volume))
        options = rtc.TrackPublishOptions(source=rtc.TrackSource.SOURCE_MICROPHONE, dtx=False)
        return (await self.me.publish_track(rtc.LocalAudioTrack.create_audio_track("microphone", microphone), options)).sid

    async def show(self, codec="H264", is_muted=False):
        camera = rtc.VideoSource(WIDTH, HEIGHT)
        self.start(film(camera))
        options = rtc.TrackPublishOptions(source=rtc.TrackSource.SOURCE_CAMERA, video_codec=codec, simulcast=False)
        track = rtc.LocalVideoTrack.create_video_track("camera", camera)
        if is_muted:
            track.mute()
        return (await self.me.publish_track(track, options)).sid

    async def leave(self):
        for task in self.tasks:
            task.cancel()
        await self.room.disconnect()


async def film(camera):
    for number in range(sys.maxsize):
        planes = np.full((HEIGHT * 3 // 2, WIDTH), 128, np.uint8)
        planes[:HEIGHT, number * 4 % WIDTH :][:, :20] = 235
        camera.capture_frame(rtc.VideoFrame(WIDTH, HEIGHT, rtc.VideoBufferType.I420, planes.tobytes()))
        await asyncio.sleep(0.1)


async def hum(microphone, volume):
    tone = np.sin(np.arange(RATE // 10) * 2 * np.pi * 440 / RATE)
    while True:
        samples = (volume() * tone).astype(np.int16)
        await microphone.capture_frame(rtc.AudioFrame(samples.tobytes(), RATE, 1, len(samples)))


async def join(name, url, token, reads=True, key=None, **options):
    if key:
        options["encryption"] = rtc.E2EEOptions(rtc.KeyProviderOptions(shared_key=key.encode()))
    client = Client(reads)
    await client.room.connect(url, token, rtc.RoomOptions(**options))
    scope[name] = client


async def call(url, key, secret, method, **fields):
    """Returns the response of a RoomService method or of `SERVICE.METHOD`, or `{"error": CODE}`."""
    async with api.LiveKitAPI(url, key, secret) as server:
        service, _, method = method.rpartition(".")
        function = getattr(getattr(server, service or "room"), method)
        request = next(iter(inspect.signature(function).parameters.values())).annotation
        try:
            return await (function(**fields) if request is str else function(request(**fields)))
        except api.TwirpError as error:
            return {"error": error.code}


class Worker:
    """Accepts every job, and joins its room as `name`."""

    def __init__(self, name, url, token, agent_name):
        self.jobs, self.tokens, self.is_registered = {}, [], False
        self.task = asyncio.create_task(self.run(name, url, token, agent_name))
        scope[f"{name}_worker"] = self

    async def run(self, name, url, token, agent_name):
        headers = {"Authorization": f"Bearer {token}"}
        async with aiohttp.ClientSession() as http, http.ws_connect(f"{url}/agent", headers=headers) as socket:

            def send(**message):
                return socket.send_bytes(agent.WorkerMessage(**message).SerializeToString())

            await send(register={"agent_name": agent_name})
            await send(ping={})
            async for frame in socket:
                message = agent.ServerMessage.FromString(frame.data)
                match message.WhichOneof("message"):
                    case "pong":
                        self.is_registered = True
                        await asyncio.sleep(0.1)
                        await send(ping={})
                    case "availability":
                        await send(availability={"job_id": message.availability.job.id, "available": True, "participant_identity": name})
                    case "assignment":
                        job = message.assignment.job
                        await join(name, url, message.assignment.token)
                        self.tokens.append(message.assignment.token)
                        self.jobs[job.id] = [job.room.name, job.metadata]
                    case "termination":
                        await scope[name].leave()
                        del self.jobs[message.termination.job_id]


def webhook(key, secret, body, authorization):
    return api.WebhookReceiver(api.TokenVerifier(key, secret)).receive(body, authorization)


def plain(value):
    return MessageToDict(value) if isinstance(value, Message) else list(value)


async def evaluate(number, expression):
    try:
        value = eval(compile(expression, "test", "eval", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope)
        while inspect.isawaitable(value):
            value = await value
        reply = json.dumps({"id": number, "value": value}, default=plain)
    except Exception as error:  # noqa: BLE001
        reply = json.dumps({"id": number, "error": f"{expression[:200]}: {error!r}"})
    print(reply, flush=True)


async def main():
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.append(asyncio.create_task(evaluate(*json.loads(line))))


scope = {"join": join, "Worker": Worker, "call": call, "webhook": webhook, "rtc": rtc, "true": True, "false": False}
asyncio.run(main())
