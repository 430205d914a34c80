// LiveKit's SDKs, an encoder, an HLS player and a recorder in one room, across the backbone.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { test } from "node:test";
import { promisify } from "node:util";
import { within } from "../../../web/client/test/backbone.mjs";
import { World, json } from "./world.mjs";

const both = (...identities) => identities.flatMap((identity) => [`${identity}/audio`, `${identity}/video`]);

/** Decodes two seconds of both video and audio. */
const decodes = (input) => promisify(execFile)("ffmpeg", ["-v", "error", "-i", input, "-t", "2", "-map", "0:v:0", "-map", "0:a:0", "-abort_on", "empty_output_stream", "-f", "null", "-"], { timeout: 50_000 });

test("media", async (t) => {
  const world = await World.start(t, ["hk", "cn-shanghai"]);
  const [hk, shanghai, { http }] = [world.url("hk"), world.url("cn-shanghai"), world.backbone.edge("hk")];

  await t.test("a browser, Python in both modes and an encoder decode each other; HLS and a recording get them too", async (t) => {
    world.encoder(t, "hk", "math", "board", "teacher");
    await world.join(t, "one", shanghai, world.token("math", "one"));
    await world.join(t, "two", shanghai, world.token("math", "two"), { single_peer_connection: false });
    const recording = JSON.parse(world.longspan("recording", "start", "math", "--tenant", "school", "-o", "json"));
    const page = await world.page(t);
    await page.eval(`join(${json(hk)}, ${json(world.token("math", "web"))}, { videoCaptureDefaults: { resolution: { width: 320, height: 180 } } })`);
    await page.eval("room.localParticipant.enableCameraAndMicrophone()");
    const [, camera] = await world.python("one.publish()");
    await world.python('two.publish("VP8")');
    await Promise.all([world.plays("one", ...both("teacher", "two", "web")), world.plays("two", ...both("teacher", "one", "web")), page.plays(...both("teacher", "one", "two"))]);
    await world.becomes('{"one", "two"} <= one.speakers and one.events["local_track_subscribed"]', 2);
    await within("the browser sees who speaks", () => page.eval('room.activeSpeakers.some((it) => it.identity === "two")'));
    assert.deepEqual(await page.eval('((it) => [it.name, livekit.ParticipantKind[it.kind]])(room.remoteParticipants.get("teacher"))'), ["TEACHER", "INGRESS"]);
    assert.deepEqual(await page.eval('["one", "two"].map((it) => room.remoteParticipants.get(it).getTrackPublication("camera").mimeType)'), ["video/H264", "video/VP8"]);
    assert.notEqual(await page.eval('room.remoteParticipants.get("one").connectionQuality'), "unknown");
    await decodes(`${http}/hls/math/one/index.m3u8?token=${world.token("math", "viewer")}`);

    world.longspan("recording", "stop", "math", "--tenant", "school");
    const show = () => JSON.parse(world.longspan("recording", "show", recording.id, "-o", "json"));
    await within("the recording is ready", () => show().state === "ready");
    const { recordings } = await (await fetch(`${http}/recordings/math?token=${world.token("math", "viewer")}`)).json();
    const { streams } = await (await fetch(`${http}/${recordings[0].url}manifest.json`)).json();
    await decodes(`${http}/${recordings[0].url}${streams.find(({ stream }) => stream === "one").parts.at(-1).download}`);

    // The sections of an unpublished track carry the next one.
    await world.python(`one.me.unpublish_track(${json(camera)})`);
    await within("the camera is gone", () => page.eval('room.remoteParticipants.get("one").videoTrackPublications.size === 0'));
    await Promise.all([page.plays("one/audio"), world.plays("two", "one/audio")]);
    await world.join(t, "late", hk, world.token("math", "late"));
    await world.python("late.publish()");
    await Promise.all([page, ...["one", "two"].map((name) => ({ plays: world.plays.bind(world, name) }))].map((it) => it.plays(...both("late"))));
  });

  await t.test("a subscriber chooses tracks and layers, and the publisher pauses the layers that nobody watches", async (t) => {
    const page = await world.page(t);
    await page.eval(`join(${json(hk)}, ${json(world.token("art", "web"))}, { dynacast: true, singlePeerConnection: false, videoCaptureDefaults: { resolution: { width: 640, height: 360 } } })`);
    await page.eval("room.localParticipant.setCameraEnabled(true)");
    const active = (layers) => within(`the layers ${layers} are sent`, async () =>
      layers === await page.eval('room.localParticipant.getTrackPublication("camera").track.sender.getParameters().encodings.filter((it) => it.active).map((it) => it.rid).join()'));
    await world.join(t, "viewer", shanghai, world.token("art", "viewer"), { auto_subscribe: false });
    await active("q");
    assert.deepEqual(await world.python("viewer.frames"), {});
    const publication = 'next(iter(viewer.room.remote_participants["web"].track_publications.values()))';
    await world.python(`${publication}.set_subscribed(True)`);
    await active("q,h");
    await world.becomes('viewer.heights.get("web/video")', 360);
    await world.python(`${publication}.set_video_quality(rtc.VideoQuality.VIDEO_QUALITY_LOW)`);
    await active("q");
    await world.plays("viewer", "web/video");
    assert.equal(await world.python('viewer.heights["web/video"]'), 180);
  });

  await t.test("a muted camera announces no video that audio would wait for, and a browser is allowed DTX", async (t) => {
    const page = await world.page(t);
    await page.eval(`join(${json(hk)}, ${json(world.token("quiet", "web"))}).then(() => room.localParticipant.setMicrophoneEnabled(true)).then(() => 0)`);
    await within("DTX", () => page.eval('room.localParticipant.getTrackPublication("microphone").track.sender.getParameters().codecs.some((it) => /usedtx=1/.test(it.sdpFmtpLine))'));
    await world.join(t, "anna", hk, world.token("quiet", "anna"));
    await world.python('[await anna.show(is_muted=True), await anna.speak()]');
    await page.plays("anna/audio");
    const { streams } = await (await fetch(`${http}/rooms/quiet?token=${world.token("quiet", "viewer")}`)).json();
    assert.deepEqual(streams.find(({ stream }) => stream === "anna").tracks.map(({ kind }) => kind), ["audio"]);
  });

  await t.test("the ready-made conference holds a meeting with chat and a shared screen", async (t) => {
    const query = (url, identity) => new URLSearchParams({ url, token: world.token("music", identity) });
    const anna = await world.page(t, query(hk, "anna"));
    const ben = await anna.window(`${anna.url}/?${query(shanghai, "ben")}`);
    const shows = (page, source) => within(`a remote ${source}`, () => page.eval(
      `document.querySelector('video[data-lk-source="${source}"][data-lk-local-participant="false"]')?.getVideoPlaybackQuality().totalVideoFrames > 5`));
    await Promise.all([shows(anna, "camera"), shows(ben, "camera")]);
    await anna.eval(`document.querySelector('button[data-lk-source="screen_share"]').click()`);
    await shows(ben, "screen_share");
    for (const page of [anna, ben]) await page.eval('document.querySelector(".lk-chat-toggle").click()');
    await anna.eval('document.querySelector(".lk-chat-form-input").value = "Can you see <b>my</b> screen?"; document.querySelector(".lk-chat-form-button").click()');
    await within("the chat message", () => ben.eval('document.querySelector(".lk-message-body")?.textContent === "Can you see <b>my</b> screen?"'));
    if (process.env.LONGSPAN_TEST_SCREENSHOT) await writeFile(process.env.LONGSPAN_TEST_SCREENSHOT, await ben.screenshot());
  });
});
