// The streams of a breakout group at a real backbone.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone, within } from "../backbone.mjs";
import { tokenOf } from "../tokens.mjs";

test("a student watches a group's stream only while she is in that group", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  t.after(() => backbone.stop());
  const { http, rtmp } = backbone.edge("hk");
  const [teacher, anna] = [await tokenOf(backbone, "ms-li"), await tokenOf(backbone, "anna")];
  const encoder = spawn("ffmpeg", ["-re", "-f", "lavfi", "-i", "testsrc2=size=160x90:rate=10", "-c:v", "libx264", "-preset", "ultrafast", "-g", "10",
    "-pix_fmt", "yuv420p", "-f", "flv", `${rtmp}/live/math/ms-li~g1?token=${teacher}`], { stdio: "ignore" });
  t.after(() => encoder.kill("SIGKILL"));
  await within("it is published", async () => (await (await fetch(`${http}/rooms/math?token=${teacher}`)).json()).streams?.length === 1);
  const set = (key, body) => backbone.longspan("message", "set", "math", "breakout", key, JSON.stringify(body));
  const watch = () => fetch(`${http}/live/math/ms-li~g1.flv?token=${anna}`);

  set("breakout/open", { rooms: [{ room: "one" }, { room: "two" }], inside: true });
  assert.equal((await watch()).status, 403);
  set("breakout/to/anna", { room: "one" });
  const { body } = await within("she may watch", () => watch().then((response) => response.ok && response));
  const session = { bytes: 0, hasEnded: false };
  void body.pipeTo(new WritableStream({ write: ({ length }) => { session.bytes += length; } })).catch(() => {}).then(() => { session.hasEnded = true; });
  await within("video arrives", () => session.bytes > 20_000);
  assert.ok(!session.hasEnded);
  set("breakout/to/anna", { room: "two" });
  await within("her session ends", () => session.hasEnded);
  assert.equal((await watch()).status, 403);
});
