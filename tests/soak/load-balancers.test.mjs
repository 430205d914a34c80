// A class with the page, an RTMPS encoder and LiveKit's SDK behind a load balancer, while its edges restart one after the other.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { Agent, request } from "node:https";
import { json, text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { within } from "../../web/client/test/backbone.mjs";
import { browser, is, say } from "../../web/client/test/classroom-page.mjs";
import { World, grows, listen, python } from "../clients/livekit/world.mjs";
import { Region, path } from "./balanced-region.mjs";

/** The address of the client that sends single requests. */
const VISITOR = "127.0.0.7";

/** Returns a function that sends a request through the balancer, claims a false address, and follows redirects. */
function visitor(t, region, token) {
  const agent = new Agent({ keepAlive: true, ca: readFileSync(region.pem), localAddress: VISITOR });
  t.after(() => agent.destroy());
  const send = async (url, headers, body) => {
    const options = { agent, headers: { "x-forwarded-for": "192.0.2.66", ...headers }, method: body ? "POST" : "GET" };
    const [response] = await once(request(url, options).end(body), "response");
    const answer = `${response.statusCode} ${await text(response)}`;
    return response.statusCode === 307 ? send(response.headers.location, {}) : answer;
  };
  return (target, body, type = "text/plain") => send(`https://${region.https}${target}`, { "authorization": `Bearer ${token}`, "content-type": type }, body)
    .catch((error) => `${error}: ${target} at ${new Date().toISOString()}`);
}

/** 20 pages of about 1 MB, and their media type. */
async function deck() {
  const noise = "-v error -f lavfi -i color=gray:size=800x600,noise=alls=100 -frames:v 1 -c:v png -f image2pipe -";
  const [page, form] = [new Blob([execFileSync("ffmpeg", noise.split(" "), { maxBuffer: 4e6 })]), new FormData()];
  for (let n = 0; n < 20; n++) form.append("page", page);
  const encoded = new Response(form);
  return [Buffer.from(await encoded.arrayBuffer()), encoded.headers.get("content-type")];
}

/** Runs `action` again and again, until `t` ends. */
async function repeat(t, pauseMs, action) {
  while (!t.signal.aborted) await action().then(() => sleep(pauseMs));
}

for (const balancer of ["haproxy", "nginx"]) test(balancer, async (t) => {
  const asked = new Set();
  const webhook = await listen(t, createServer(async (request, response) => {
    const { identity, address } = await json(request);
    asked.add(`${identity} ${address}`);
    response.end();
  }));
  const region = await Region.start(t, balancer, webhook);
  const world = Object.assign(new World(), { longspan: (...args) => region.longspan(...args), python: python(t) });
  world.key = world.tenant("school");
  const visit = visitor(t, region, world.token("math", "visitor", { roomAdmin: true }));
  const isBack = ({ name }) => within(`the balancer uses ${name}`, async () => await visit("/go/ping") === `200 {"edge":"${name}"}`);
  for (const edge of region.edges) await isBack(edge);

  await t.test("a deck of 20 pages is accepted", async () => assert.match(await visit("/rooms/math/decks", ...await deck()), /^201/));

  await t.test("a class continues through a rolling restart", async (t) => {
    const [undo, visits, encoders] = [[], [], []];
    t.after(() => Promise.all(undo.map((it) => it())));
    // It reconnects as OBS does.
    repeat(t, 1_000, async () => {
      const url = `rtmps://${region.rtmps}/live/math/teacher?token=${world.token("math", "li", { roomAdmin: true })}`;
      const args = ["-v", "error", "-re", "-stream_loop", "-1", "-i", path("lab/sample/sample-lesson.flv"), "-c", "copy", "-f", "flv", url];
      encoders.push(await text(spawn("ffmpeg", args, { signal: t.signal, killSignal: "SIGKILL" }).on("error", () => {}).stderr));
    });
    const playlist = () => visit("/hls/math/teacher/index.m3u8");
    await within("the teacher is live", async () => (await playlist()).startsWith("200"));
    await world.join(t, "ben", `wss://${region.https}`, world.token("math", "ben"));
    const page = await browser(undo)(`https://${region.https}/classroom/math?token=${world.token("math", "wu")}`);
    const frames = "({ page: Math.max(0, ...[...document.querySelectorAll('video')].map((it) => it.getVideoPlaybackQuality().totalVideoFrames)) })";
    const continues = async (message) => {
      await Promise.all([grows(() => page.eval(frames), ["page"], 50), world.plays("ben", "li/audio", "li/video")]);
      await say(page, message);
      await world.becomes("ben.texts[-1:]", [["wu", message]]);
      await world.python(`ben.write("seen ${message}")`);
      await is(page, "the reply arrives", `$("#messages").textContent.includes("seen ${message}")`);
    };
    await continues("before");
    const before = region.requests().length;
    repeat(t, 50, async () => visits.push(await visit("/rooms/math"), await visit("/rooms/math/decks")));
    repeat(t, 100, async () => visits.push(await playlist()));
    repeat(t, 100, async () => visits.push(await visit("/go/hls/math/teacher/index.m3u8")));

    // The second one is drained first, as by the playbooks.
    for (const [index, edge] of region.edges.entries()) {
      if (index) region.longspan("node", "drain", edge.name, "--reason", "restart", "--detach");
      await edge.restart();
      if (index) region.longspan("node", "undrain", edge.name, "--reason", "back");
      await isBack(edge);
      await continues(edge.name);
    }

    const requests = region.requests().slice(before);
    t.diagnostic(`${requests.length} requests; the encoder has reconnected ${encoders.length} times`);
    assert.deepEqual([...asked].sort(), ["ben 127.0.0.1", "li 127.0.0.1", `visitor ${VISITOR}`, "wu 127.0.0.1"]);
    // The visitor's answers also have the bodies.
    assert.deepEqual([...visits, ...requests].filter((it) => !/^[123]/.test(it)), []);
    assert.deepEqual(encoders.filter((it) => !it.includes("av_interleaved_write_frame")), [], "the encoder is never refused");
  });
});
