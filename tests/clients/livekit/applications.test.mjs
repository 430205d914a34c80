// What applications rely on beyond a plain meeting: short tokens, rooms' settings, agents, encryption and Egress.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { within } from "../../../web/client/test/backbone.mjs";
import { useMinio } from "../../../web/client/test/minio.mjs";
import { World, json, listen, python } from "./world.mjs";

test("applications", async (t) => {
  process.env.LONGSPAN_TRANSCODING_JOBS = "1";
  const undo = [];
  t.after(() => Promise.all(undo.map((it) => it())));
  const world = await World.start(t, ["hk", "sg"]);
  const [hk, sg] = ["hk", "sg"].map((region) => world.url(region));
  world.longspan("key", "set", world.key.id, "--server-api");
  const call = (method, fields, key) => world.call("hk", method, fields, key);
  const get = (path) => fetch(world.backbone.edge("sg").http + path);
  const rooms = async (...names) => ((await call("list_rooms", { names })).rooms ?? []).map(({ name }) => name);

  await t.test("with its tenant's setting a session outlasts its token, but neither its class nor its key", async (t) => {
    const [lenient, strict] = ["lenient", "strict"].map((name) => world.tenant(name));
    world.longspan("tenant", "set", "strict", "--livekit-refresh=false");
    assert.equal(JSON.parse(world.longspan("tenant", "show", "default", "-o", "json")).livekit_refresh, true);
    for (const [name, key] of [["anna", lenient], ["ben", lenient], ["chen", strict]]) {
      await world.join(t, name, hk, world.token(name, name, {}, { exp: Math.floor(Date.now() / 1_000) - 4 }, key));
      await world.python(`${name}.room.on("reconnecting", lambda: ${name}.events.update(["reconnecting"])) and None`);
    }
    const isCut = (name) => `${name}.events["reconnecting"] > 0`;
    const status = async (name) => (await get(`/rtc/validate?access_token=${await world.python(`${name}.room._token`)}`)).status;
    await world.becomes(isCut("chen"), true);
    assert.deepEqual([await status("chen"), await status("anna"), await world.python(isCut("anna"))], [401, 200, false]);
    world.longspan("room", "end", "ben", "--tenant", "lenient");
    world.longspan("room", "create", "ben", "--tenant", "lenient");
    await within("the next class refuses him", async () => await status("ben") >= 400);
    world.longspan("key", "revoke", lenient.id);
    await world.becomes(isCut("anna"), true);
  });

  await t.test("a room of any name has the limit and the timeouts of its first token", async (t) => {
    const [room, long] = ["数学/a+b <1>", "Александра Кузнецова".repeat(6)];
    const token = (name) => world.token(room, name, {}, { roomConfig: { maxParticipants: 2, departureTimeout: 1 } });
    await call("create_room", { name: "unused", empty_timeout: 1 });
    await world.join(t, "anna", hk, token(long));
    await world.join(t, "ben", sg, token("ben"));
    await assert.rejects(world.join(t, "chen", hk, world.token(room, "chen")), /limit of 2 participants/);
    await world.python("anna.speak()");
    await world.plays("ben", `${long}/audio`);
    assert.deepEqual([await world.python("ben.room.name"), await rooms(room)], [room, [room]]);
    assert.ok(world.longspan("room", "ls", "--tenant", "school").includes(json(room)));
    await world.python("[await anna.leave(), await ben.leave()]");
    await within("both have ended", async () => (await rooms(room, "unused")).length === 0);
    await world.join(t, "chen", hk, world.token(room, "chen"));
    assert.equal(await world.python("chen.room._info.max_participants"), 0);
  });

  await t.test("the connection of a client that has crashed is lost", async (t) => {
    await world.join(t, "ben", sg, world.token("crash", "ben"));
    const other = python(t);
    await other(`join("anna", ${json(hk)}, ${json(world.token("crash", "anna"))})`);
    await other("anna.speak()");
    await world.plays("ben", "anna/audio");
    process.kill(await other('__import__("os").getpid()'), "SIGKILL");
    await world.becomes('ben.qualities.get("anna")', "QUALITY_LOST");
  });

  await t.test("participants at any edge learn why another has left", async (t) => {
    for (const [name, url] of [["anna", hk], ["ben", sg], ["chen", hk], ["dara", hk]]) await world.join(t, name, url, world.token("leaves", name));
    await world.becomes("[len(it.room.remote_participants) for it in (anna, ben)]", [3, 3]);
    await world.python("chen.leave()");
    await call("remove_participant", { room: "leaves", identity: "dara" });
    for (const name of ["anna", "ben"]) await world.becomes(`[${name}.reasons.get(it) for it in ("chen", "dara")]`, ["CLIENT_INITIATED", "PARTICIPANT_REMOVED"]);
  });

  await t.test("agents are dispatched to another region, and transcribe for a user", async (t) => {
    const key = world.tenant("tutors");
    const start = async (name, agentName, token = world.token(undefined, "", { agent: true }, {}, key)) => {
      await world.python(`Worker(${json(name)}, ${json(hk)}, ${json(token)}, ${json(agentName)}) and None`);
      await world.becomes(`${name}_worker.is_registered or ${name}_worker.task.done()`, true);
      return world.python(`${name}_worker.is_registered`);
    };
    assert.equal(await start("early", ""), false);
    world.longspan("key", "set", key.id, "--server-api");
    assert.deepEqual([await start("scribe", ""), await start("tutor", "tutor")], [true, true]);
    await world.join(t, "stranger", sg, world.token("elsewhere", "stranger"));
    await world.join(t, "anna", sg, world.token("英语", "anna", {}, { roomConfig: { maxParticipants: 2 } }, key));
    await world.becomes("scribe_worker.jobs.values()", [["英语", ""]]);
    t.after(() => world.python("scribe.leave()"));
    await world.join(t, "ben", hk, world.token("英语", "ben", {}, {}, key));
    assert.equal(await start("thief", "", await world.python("scribe_worker.tokens[0]")), false);
    await world.python("anna.speak()");
    await world.plays("scribe", "anna/audio");
    await world.python('scribe.write("good morning", "lk.transcription", sender_identity="anna")');
    await world.becomes("anna.texts", [["anna", "good morning"]]);
    const [{ room }] = JSON.parse(world.longspan("room", "ls", "--tenant", "tutors", "-o", "json"));
    await within("it is a caption", () => /"ANNA"[^}]*good morning|good morning[^}]*"ANNA"/.test(world.longspan("message", "ls", room, "--tenant", "tutors", "-o", "json")));

    assert.deepEqual(await world.python("tutor_worker.jobs"), {});
    const { id } = await call("agent_dispatch.create_dispatch", { room: "英语", agent_name: "tutor", metadata: "level 2" }, key);
    await world.becomes("tutor_worker.jobs.values()", [["英语", "level 2"]]);
    assert.deepEqual((await call("agent_dispatch.list_dispatch", { room_name: "英语" }, key)).map((it) => [it.id, it.state.jobs.length]), [[id, 1]]);
    await call("agent_dispatch.delete_dispatch", { dispatch_id: id, room_name: "英语" }, key);
    await world.becomes("tutor_worker.jobs", {});
    world.longspan("key", "revoke", key.id);
    await world.becomes("[tutor_worker.task.done(), scribe_worker.task.done()]", [true, true]);
  });

  const { s3, objects, describe } = await useMinio(world.backbone, "HK", undo);
  const start = (room, upload = s3, more = {}) => call("egress.start_room_composite_egress", { room_name: room, file_outputs: [{ filepath: "app/#1 {room_name}", s3: upload }], ...more });
  const stop = async ({ egressId }) => {
    assert.equal((await call("egress.stop_egress", { egress_id: egressId })).status, "EGRESS_ENDING");
    await within("it has ended", async () => !(await call("egress.list_egress", { active: true })).items);
    return (await call("egress.list_egress", { egress_id: egressId })).items[0];
  };

  await t.test("Egress puts a room's file into the application's bucket", async (t) => {
    const events = [];
    const receiver = createServer(async (request, response) => response.end(String(events.push(JSON.parse(await text(request))))));
    world.longspan("webhook", "create", await listen(t, receiver), "--tenant", "school", "--livekit-key", world.key.id);
    world.longspan("room", "create", "law", "--tenant", "school", "--residency", "HK", "--residency-scope", "media", "--metadata", "term 1");
    await world.join(t, "anna", hk, world.token("law", "anna"));
    await world.join(t, "ben", hk, world.token("law", "ben"));
    await world.python("anna.publish()");
    assert.deepEqual(await start("law", s3, { stream_outputs: [{ urls: ["rtmp://127.0.0.1/live"] }] }), { error: "invalid_argument" });
    assert.deepEqual(await start("law", { ...s3, endpoint: "http://127.0.0.2" }), { error: "invalid_argument" });
    assert.deepEqual(await start("law", { ...s3, region: "elsewhere" }), { error: "failed_precondition" });
    for (const wrong of [{ bucket: "lesons" }, { secret: "another-secret" }]) assert.deepEqual(await start("law", { ...s3, ...wrong }), { error: "invalid_argument" });
    const started = await start("law", { ...s3, metadata: { course: "law-101" }, tagging: "keep=a-year" });
    assert.deepEqual([started.status, await start("law")], ["EGRESS_ACTIVE", { error: "failed_precondition" }]);
    const rival = world.tenant("rival");
    world.longspan("key", "set", rival.id, "--server-api");
    assert.deepEqual([await call("egress.list_egress", {}, rival), await call("egress.stop_egress", { egress_id: started.egressId }, rival)], [{}, { error: "not_found" }]);
    await world.becomes("ben.room.is_recording", true);
    await world.plays("ben", "anna/audio", "anna/video");
    const { status, error, fileResults: [file] } = await stop(started);
    assert.deepEqual([status, error, file.location], ["EGRESS_COMPLETE", undefined, `${s3.endpoint}/lessons/app/%231%20law.mp4`]);
    await within("the bucket has it", async () => (await objects()).includes("app/#1 law.mp4"));
    for (const label of ["law-101", "keep=a-year"]) assert.ok((await describe("app/#1 law.mp4")).includes(label), label);
    await within("the last webhook", () => events.some(({ event }) => event === "egress_ended"));
    const { room, participant, createdAt } = events.find((it) => it.event === "participant_joined" && it.room.name === "law");
    assert.equal(room.metadata, "term 1");
    for (const time of [room.creationTime, participant.joinedAt]) assert.ok(time > 0 && time <= createdAt, time);
    assert.deepEqual(events.filter((it) => it.egressInfo).map(({ event, egressInfo }) => `${event} ${egressInfo.status}`),
      ["egress_started EGRESS_ACTIVE", "egress_updated EGRESS_ENDING", "egress_ended EGRESS_COMPLETE"]);
  });

  await t.test("a camera that only a proctor may see is private on every protocol, and is not recorded", async (t) => {
    await world.join(t, "anna", hk, world.token("exam", "anna"));
    await world.join(t, "proctor", sg, world.token("exam", "proctor"));
    const started = await start("exam");
    await world.python('anna.me.set_track_subscription_permissions(allow_all_participants=False, participant_permissions=[rtc.ParticipantTrackPermission(participant_identity="proctor", allow_all=True)])');
    await world.python("anna.publish()");
    await world.plays("proctor", "anna/audio", "anna/video");
    const response = await get(`/live/exam/anna.flv?token=${world.token("exam", "ben")}`);
    assert.deepEqual([response.status, (await response.json()).error], [403, "private_stream"]);
    await within("the proctor's playlist", async () => (await get(`/hls/exam/anna/index.m3u8?token=${world.token("exam", "proctor")}`)).ok);
    const { status, error } = await stop(started);
    assert.deepEqual([status, error], ["EGRESS_FAILED", "streams that only certain users may watch are not recorded"]);
  });

  await t.test("an encrypted meeting plays only for its clients, and is not recorded", async (t) => {
    await world.join(t, "anna", hk, world.token("secret", "anna"), { key: "sesame" });
    await world.join(t, "ben", sg, world.token("secret", "ben"), { key: "sesame" });
    const started = await start("secret");
    await world.python('anna.publish("VP8")');
    await world.plays("ben", "anna/audio", "anna/video");
    await world.python('anna.write("hush")');
    await world.becomes("ben.texts", [["anna", "hush"]]);
    for (const path of ["/hls/secret/anna/index.m3u8", "/live/secret/anna.flv"]) {
      const response = await get(`${path}?token=${world.token("secret", "eve")}`);
      assert.deepEqual([response.status, (await response.json()).error], [409, "encrypted_stream"], path);
    }
    const { status, error } = await stop(started);
    assert.deepEqual([status, error], ["EGRESS_FAILED", "end-to-end encrypted streams cannot be recorded"]);
    assert.doesNotMatch(world.longspan("message", "ls", "secret", "--tenant", "school"), /hush/);
  });
});
