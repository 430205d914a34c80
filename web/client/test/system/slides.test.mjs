// Slides through the edges' API: where they are stored, who gets them, and what is refused.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone, within } from "../backbone.mjs";
import { useMinio } from "../minio.mjs";
import { tokenOf } from "../tokens.mjs";

const image = (codec, source) => execFileSync("ffmpeg", ["-v", "error", "-f", "lavfi", "-i", source, "-frames:v", "1", "-c:v", codec, "-f", "image2pipe", "-"], { maxBuffer: 1e8 });
const NOISE = image("png", "color=gray:s=640x360,noise=alls=99");
const PAGES = [NOISE, image("mjpeg", "testsrc2"), image("libwebp", "testsrc2"), NOISE];

test("slides cross the backbone once, outlast their edge, and obey tokens, limits, residency and erasure", async (t) => {
  const backbone = await Backbone.start(["hk", "sg"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const store = await useMinio(backbone, "SG", undo);
  const [hk, sg] = ["hk", "sg"].map((region) => backbone.edge(region));
  const json = (...args) => JSON.parse(backbone.longspan(...args, "-o", "json"));
  const [teacher, anna] = [await tokenOf(backbone, "ms-li"), await tokenOf(backbone, "anna")];
  const call = (edge, path, token, options = {}) => fetch(`${edge.http}/rooms/math/decks${path}`, { ...options, headers: { ...(token && { authorization: `Bearer ${token}` }), ...options.headers } });
  const add = (edge, pages, token = teacher, title = "Fractions") => {
    const body = new FormData();
    for (const page of pages) body.append("page", new Blob([page], { type: "image/png" }));
    return call(edge, `?title=${encodeURIComponent(title)}`, token, { method: "POST", body });
  };
  const refusal = async (response) => Object.values({ status: (await response).status, ...await (await response).json() }).join(" ");
  const bytesOf = async (response) => Buffer.from(await (await response).arrayBuffer());
  const reads = async ({ admin }) => Number(/^longspan_recording_requests_total\{operation="read"\} (\d+)/m.exec(await (await fetch(`${admin}/metrics`)).text())?.[1] ?? 0);

  const title = "<b>分数</b> & =1+1";
  const deck = await (await add(hk, PAGES, teacher, title)).json();
  assert.deepEqual([deck.title, deck.pages, deck.bytes], [title, 4, Buffer.concat(PAGES).length]);
  assert.deepEqual((await (await call(sg, "", teacher)).json()).decks, [deck]);
  assert.deepEqual(json("deck", "ls", "math").map(({ id, store }) => [id, store]), [[deck.id, "main"]]);

  const before = [await reads(hk), await reads(sg)];
  const responses = await Promise.all(Array.from({ length: 20 }, () => call(hk, `/${deck.id}/1`, teacher)));
  for (const response of responses) assert.ok((await bytesOf(response)).equals(NOISE));
  assert.deepEqual([await reads(hk) - before[0], await reads(sg) - before[1]], [0, 1], "only the edge in the store's country reads it, once");
  for (const [page, type] of [[1, "png"], [2, "jpeg"], [3, "webp"]]) {
    const { headers } = await call(sg, `/${deck.id}/${page}`, teacher);
    assert.deepEqual([headers.get("content-type"), headers.get("x-content-type-options")], [`image/${type}`, "nosniff"]);
  }

  const part = (range) => call(hk, `/${deck.id}/1`, teacher, { headers: { range } });
  assert.ok((await bytesOf(part("bytes=100-199"))).equals(NOISE.subarray(100, 200)));
  assert.equal((await part(`bytes=${NOISE.length}-`)).status, 416);
  assert.equal(json("deck", "ls")[0].expires_ms, deck.expires_ms, "a deck that is read outside a class is kept as long as before");

  const stranger = await tokenOf(backbone, "ms-li", "eve", { room: "art" });
  const svg = Buffer.from('<svg xmlns="http://www.w3.org/2000/svg"><script>alert(1)</script></svg>');
  const tiny = image("png", "color=red:s=2x2");
  for (const [request, expected] of [
    [() => call(hk, `/${deck.id}/1`, stranger), /^403 forbidden/],
    [() => fetch(`${hk.http}/rooms/art/decks/${deck.id}/1?token=${stranger}`), /^404 unknown_slides/],
    [() => fetch(`${hk.http}/rooms/art/decks/${deck.id}?token=${stranger}`, { method: "DELETE" }), /^404 unknown_slides/],
    [() => call(hk, `/${deck.id}/5`, anna), /^404 unknown_slides/],
    [() => call(hk, `/${deck.id}/..%2f1`, anna), /^404 unknown_slides/],
    [() => call(hk, "", anna), /^403 forbidden .*roomAdmin/],
    [() => add(hk, [tiny], anna), /^403 forbidden .*roomAdmin/],
    [() => add(hk, [tiny, svg]), /^415 invalid_image page 2 is not a PNG, JPEG or WebP image/],
    [() => add(hk, [Buffer.from("%PDF-1.7\n%…………………")]), /^415 invalid_image page 1 is a PDF/],
    [() => add(hk, [NOISE.subarray(0, 9_000)]), /^415 invalid_image page 1 is damaged or truncated/],
    [() => add(hk, [image("png", "color=red:s=4098x2")]), /^415 invalid_image page 1 has 4098 × 2 pixels; the limit is 4096/],
    [() => add(hk, [Buffer.concat([tiny, Buffer.alloc(4e6)])]), /^413 slides_too_large a page has more than 4 MB/],
    [() => add(hk, []), /^400 bad_request/],
    [() => add(hk, [tiny], teacher, "x".repeat(201)), /^400 bad_request the title has more than 200/],
    [() => call(hk, "", teacher, { method: "POST", body: tiny, headers: { "content-type": "image/png" } }), /^400 bad_request the body must be multipart/],
  ]) assert.match(await refusal(request()), expected);
  backbone.longspan("tenant", "create", "other");
  const headers = { authorization: `Bearer ${json("api-token", "create", "other", "--role", "app", "--tenant", "other").token}` };
  assert.deepEqual(await (await fetch(`${new URL(backbone.info.dashboard).origin}/api/v1/decks`, { headers })).json(), []);
  assert.equal((await fetch(`${new URL(backbone.info.dashboard).origin}/api/v1/decks/${deck.id}/remove`, { method: "POST", headers })).status, 404);
  backbone.longspan("tenant", "set", "default", "--slides-mb", String(Math.ceil(deck.bytes / 1e6)));
  assert.match(await refusal(add(sg, [Buffer.concat([tiny, Buffer.alloc(1e6)])])), /^409 slides_refused .*slides_mb/);
  await within("refused uploads leave nothing", async () => (await store.objects()).length === 4);
  assert.throws(() => backbone.longspan("recording", "store", "rm", "main"), /has decks of slides/);

  backbone.longspan("lab", "node", "kill", hk.id);
  assert.ok((await bytesOf(call(sg, `/${deck.id}/4`, teacher))).equals(NOISE), "the edge that took them is gone");
  backbone.longspan("lab", "node", "restart", hk.id);
  backbone.longspan("lab", "node", "kill", sg.id);
  await within("the other edge reads the store itself", async () => (await call(hk, `/${deck.id}/2`, teacher).catch(() => null))?.ok);
  backbone.longspan("lab", "node", "restart", sg.id);

  const second = await within("the edge is back", () => add(sg, [tiny]).then((response) => response.ok && response.json(), () => null));
  assert.ok((await call(hk, `/${second.id}/1`, teacher)).ok);
  assert.ok((await call(sg, `/${second.id}`, teacher, { method: "DELETE" })).ok);
  await within("other edges refuse a deleted deck", async () => (await call(hk, `/${second.id}/1`, anna)).status === 404);

  backbone.longspan("room", "policy", "math", "--residency", "SG", "--residency-scope", "all", "--force", "--reason", "test");
  await within("an edge outside the residency refuses its cached slides", async () => /outside_residency/.test(await (await call(hk, `/${deck.id}/2`, anna)).text()));
  backbone.longspan("room", "rm", "math", "--reason", "test");
  await within("erasure deletes the pages", async () => (await store.objects()).length === 0);
  assert.deepEqual(json("deck", "ls"), []);
});

test("a student gets no slide before it is shown, and a recording's link has neither that nor breakout groups", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  t.after(() => backbone.stop());
  const { http, rtmp } = backbone.edge("hk");
  const [teacher, anna] = [await tokenOf(backbone, "ms-li"), await tokenOf(backbone, "anna")];
  const body = new FormData();
  for (const page of PAGES) body.append("page", new Blob([page]));
  const deck = await within("slides are taken", async () => (await (await fetch(`${http}/rooms/math/decks?token=${teacher}`, { method: "POST", body })).json()).id);
  for (const stream of ["ms-li", "ms-li~g1"]) {
    const encoder = spawn("ffmpeg", ["-re", "-f", "lavfi", "-i", "testsrc2=size=160x90:rate=10", "-c:v", "libx264", "-preset", "ultrafast", "-g", "10",
      "-pix_fmt", "yuv420p", "-f", "flv", `${rtmp}/live/math/${stream}?token=${teacher}`], { stdio: "ignore" });
    t.after(() => encoder.kill("SIGKILL"));
  }
  await within("both are published", async () => (await (await fetch(`${http}/rooms/math?token=${teacher}`)).json()).streams?.length === 2);
  const { id } = JSON.parse(backbone.longspan("recording", "start", "math", "-o", "json"));
  const link = await within("it has a link", () => backbone.longspan("recording", "link", id).trim());
  const status = async (url) => (await fetch(url)).status;
  const gets = async (page) => [await status(`${http}/rooms/math/decks/${deck}/${page}?token=${anna}`), await status(`${link}slides/${deck}/${page}`)].join();
  const turnTo = (page) => backbone.longspan("message", "set", "math", "board", "board/page", JSON.stringify({ deck, page }));

  backbone.longspan("message", "send", "math", "chat", JSON.stringify({ text: "among us", group: "math-1" }));
  turnTo(1);
  await within("she gets the slide that is shown", async () => await gets(1) === "200,200");
  assert.equal(await gets(2), "403,404");
  turnTo(2);
  await within("she gets the next one once it is shown", async () => await gets(2) === "200,200");

  await within("the main room's stream is recorded", async () => await status(`${link}streams/ms-li/index.m3u8`) === 200);
  for (const file of ["index.m3u8", "download.mp4"]) assert.equal(await status(`${link}streams/ms-li~g1/${file}`), 404);
  assert.deepEqual((await (await fetch(`${link}manifest.json`)).json()).streams.map(({ stream }) => stream), ["ms-li"]);
  const messages = await (await fetch(`${link}messages/0.jsonl`)).text();
  assert.ok(messages.includes("board/page") && !messages.includes("among us"), messages);
});
