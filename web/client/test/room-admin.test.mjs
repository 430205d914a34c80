// `RoomAdmin` against edges that are cut off or strict.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { RoomAdmin } from "../dist/index.js";

const ANSWERS = {
  good: [200, { unreached: [{ edge: "sg", reason: "timeout" }] }],
  alone: [503, { error: "unavailable", message: "no controller" }],
  strict: [403, { error: "forbidden", message: "no grant" }],
};

/** An administrator whose edges behave as they are named, and the requests that those get. */
async function start(t, ...edges) {
  const requests = [];
  const server = createServer(async (request, response) => {
    requests.push(`${request.url} ${request.headers.authorization} ${await text(request)}`);
    const [status, body] = ANSWERS[request.url.split("/")[1]] ?? [];
    if (status) response.writeHead(status, { connection: "close" }).end(JSON.stringify(body));
    else request.socket.destroy();
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  t.after(() => server.close());
  const urls = edges.map((edge) => `ws://127.0.0.1:${server.address().port}/${edge}/`);
  return { admin: new RoomAdmin({ urls, room: "math", token: async () => "jwt" }), requests };
}

test("each method has its route", async (t) => {
  const { admin, requests } = await start(t, "good");
  assert.deepEqual(await admin.permit("a/安", { audio: false }), ANSWERS.good[1]);
  for (const send of [() => admin.remove("a"), () => admin.ban("a", 5), () => admin.unban("a"), () => admin.stopStream("s", 0), () => admin.end()]) await send();
  await assert.rejects(admin.remove(".."), { code: "bad_request" });
  assert.deepEqual(requests.map((it) => it.replace("/good/api/v1/rooms/math/", "").replace("Bearer jwt ", "")), [
    'participants/a%2F%E5%AE%89/permissions {"audio":false}', "participants/a/remove {}", 'participants/a/ban {"ttl_s":5}', "participants/a/unban {}",
    'streams/s/stop {"closed_for_s":0}', "end {}",
  ]);
});

test("a request goes to the next edge unless it is refused", async (t) => {
  for (const [edges, expected] of [
    [["dead", "alone", "good"], "done"], [["alone"], "unavailable true"], [[], "no_answer false"],
    [["strict", "good"], "forbidden false"], [["dead", "dead", "dead", "good"], "no_answer true"],
  ]) {
    const { admin } = await start(t, ...edges);
    assert.equal(await admin.end().then(() => "done", ({ code, unknown }) => `${code} ${unknown}`), expected, edges.join());
  }
});
