// Participants, data, the server API and faults, with LiveKit's Python SDKs.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { connect, createServer as createTcpServer } from "node:net";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { within } from "../../../web/client/test/backbone.mjs";
import { World, json, listen } from "./world.mjs";

const numbers = (count) => Array.from({ length: count }, (_, number) => String(number));
const counted = (name) => `[it[2] for it in ${name}.data if it[1] == "count"]`;

test("rooms", async (t) => {
  const world = await World.start(t, ["hk", "cn-shanghai", "sg"]);
  const [hk, shanghai, sg] = ["hk", "cn-shanghai", "sg"].map((region) => world.url(region));
  const others = (name) => `sorted(${name}.room.remote_participants)`;
  const status = async (path) => (await fetch(world.backbone.edge("hk").http + path)).status;

  await t.test("participants at all edges see each other, except hidden ones, and an identity has one session", async (t) => {
    const token = world.token("list", "anna", { canUpdateOwnMetadata: true }, { metadata: "m", attributes: { seat: "1" } });
    await world.join(t, "anna", hk, token);
    await world.join(t, "ghost", hk, world.token("list", "ghost", { hidden: true }));
    await world.join(t, "ben", sg, world.token("list", "ben"));
    await world.becomes(others("ghost"), ["anna", "ben"]);
    await world.becomes(others("ben"), ["anna"]);
    await world.python('anna.me.set_attributes({"hand": "up"})');
    const anna = '(lambda it: [it.name, it.metadata, sorted(it.attributes.items())])(ben.room.remote_participants["anna"])';
    await world.becomes(anna, ["ANNA", "m", [["hand", "up"], ["seat", "1"]]]);

    await world.join(t, "again", shanghai, token);
    await world.becomes("anna.left", "DUPLICATE_IDENTITY");
    await world.becomes(anna, ["ANNA", "m", [["seat", "1"]]]);

    await world.join(t, "stranger", sg, world.token("list", "stranger", {}, {}, world.tenant("other")));
    await world.python('ben.me.publish_data("hello")');
    await world.becomes("len(again.data)", 1);
    assert.deepEqual(await world.python(`[${others("stranger")}, stranger.data]`), [[], []]);
  });

  await t.test("a refusal says why", async (t) => {
    const refused = (token, pattern) => assert.rejects(world.join(t, "nobody", hk, token), pattern);
    await refused(world.token("list", "eve", {}, { exp: 1 }), /expired/);
    await refused(world.token("list", "eve", {}, { roomConfig: { egress: { room: {} } } }), /automatic Egress/);
    assert.equal(await status(`/rtc/v1/validate?access_token=${world.token("list", "eve", {}, { tenant: "other" })}`), 403);
    assert.equal(await status(`/rtc/validate?access_token=${world.token("list", "eve")}&join_request=!`), 400);
    const headers = { authorization: `Bearer ${world.token("list", "eve")}` };
    const { regions } = await (await fetch(`${world.backbone.edge("hk").http}/settings/regions`, { headers })).json();
    assert.ok(regions.some(({ url }) => url.startsWith("http://")), json(regions));
  });

  await t.test("data reaches only its destinations, and carries RPC and files", async (t) => {
    await world.join(t, "anna", hk, world.token("data", "anna"));
    await world.join(t, "ben", sg, world.token("data", "ben"), { single_peer_connection: false });
    await world.join(t, "chen", sg, world.token("data", "chen", {}, { messages: { publish: [{ topic: "chat" }] } }));
    await world.becomes(others("anna"), ["ben", "chen"]);
    await world.python('anna.me.publish_data("secret", topic="note", destination_identities=["ben"])');
    await world.python('anna.me.publish_data("all", topic="note")');
    await world.becomes("ben.data", [["anna", "note", "secret"], ["anna", "note", "all"]]);
    await world.becomes("chen.data", [["anna", "note", "all"]]);
    assert.doesNotMatch(world.longspan("message", "ls", "data", "--tenant", "school"), /note/);

    for (const topic of ["board", "chat"]) await world.python(`chen.me.publish_data("x", topic="${topic}")`);
    await world.becomes("anna.data", [["chen", "chat", "x"]]);
    await within("a lossy packet", () => world.python('[await ben.me.publish_data("x", reliable=False), len(anna.data) > 1][1]'));

    await world.python('ben.me.register_rpc_method("echo", lambda call: call.caller_identity + call.payload) and None');
    assert.equal(await world.python('anna.me.perform_rpc(destination_identity="ben", method="echo", payload="!")'), "anna!");
    await world.becomes("ben.streams", [await world.python('anna.send_file(5_000_000, ["ben"])')]);
  });

  await t.test("the first participant at an edge gets the packet that greets it", async (t) => {
    await world.join(t, "li", shanghai, world.token("greeting", "li", {}, { kind: "agent", attributes: { role: null } }));
    await world.python('li.room.on("participant_connected", lambda it: li.start(li.me.publish_data("hello", topic="hi", destination_identities=[it.identity]))) and None');
    await world.join(t, "anna", sg, world.token("greeting", "anna"));
    await world.becomes("[it[1:] for it in anna.data]", [["hi", "hello"]]);
    await world.becomes("[rtc.ParticipantKind.Name(it.kind) for it in anna.room.remote_participants.values()]", ["PARTICIPANT_KIND_AGENT"]);
  });

  await t.test("livekit-api moderates a room, and its receiver accepts the webhooks", async (t) => {
    const requests = [];
    const receiver = createServer(async (request, response) => response.end(String(requests.push([await text(request), request.headers.authorization]))));
    world.longspan("webhook", "create", await listen(t, receiver), "--tenant", "school", "--livekit-key", world.key.id);
    const call = (method, fields, key) => world.call("cn-shanghai", method, fields, key);
    assert.deepEqual(await call("create_room", { name: "law" }), { error: "permission_denied" });
    world.longspan("key", "set", world.key.id, "--server-api");
    assert.equal((await call("create_room", { name: "law", metadata: "first", max_participants: 9 })).metadata, "first");

    const token = world.token("law", "anna");
    await world.join(t, "anna", hk, token);
    await world.join(t, "ben", sg, world.token("law", "ben"));
    const [microphone, camera, sid] = await world.python("[*await anna.publish(), anna.me.sid]");
    await world.plays("ben", "anna/audio", "anna/video");
    await call("update_subscriptions", { room: "law", identity: "ben", track_sids: [camera], subscribe: false });
    // This SDK does not report a subscription that the server has ended.
    await within("only audio arrives", async () => {
      const seen = await world.python('ben.frames["anna/video"]');
      for (let i = 0; i < 5; i++) await world.plays("ben", "anna/audio");
      return (await world.python('ben.frames["anna/video"]')) === seen;
    });
    const anna = { room: "law", identity: "anna" };
    assert.deepEqual((await call("list_participants", { room: "law" })).participants.map(({ identity, tracks }) => [identity, tracks?.length]), [["anna", 2], ["ben", undefined]]);
    assert.deepEqual(await call("get_participant", { room: "law", identity: "nobody" }), { error: "not_found" });
    assert.equal((await call("update_room_metadata", { room: "law", metadata: "second" })).maxParticipants, 9);
    await world.becomes("ben.room.metadata", "second");
    await call("send_data", { room: "law", data: "hello", topic: "notice", destination_identities: ["ben"] });
    await world.becomes("[ben.data, anna.data]", [[[null, "notice", "hello"]], []]);

    assert.equal((await call("mute_published_track", { ...anna, track_sid: microphone, muted: true })).track.muted, true);
    await world.becomes(`ben.room.remote_participants["anna"].track_publications[${json(microphone)}].muted`, true);
    assert.deepEqual(await call("mute_published_track", { ...anna, track_sid: microphone, muted: false }), { error: "failed_precondition" });
    const updated = await call("update_participant", { ...anna, name: "Ann", permission: { can_subscribe: true } });
    assert.deepEqual([updated.name, updated.permission, updated.tracks], ["Ann", { canSubscribe: true }, undefined]);
    await world.becomes('(lambda it: [it.name, len(it.track_publications)])(ben.room.remote_participants["anna"])', ["Ann", 0]);

    const foreign = world.tenant("rival");
    world.longspan("key", "set", foreign.id, "--server-api");
    assert.deepEqual([await call("list_rooms", {}, foreign), await call("remove_participant", anna, foreign)], [{}, { error: "not_found" }]);
    const twirp = async (path, video) => (await (await fetch(`${world.backbone.edge("hk").http}/twirp/livekit.${path}`, {
      method: "POST", headers: { authorization: `Bearer ${world.token("law", "x", video)}`, "content-type": "application/json" }, body: "{}",
    })).json());
    assert.equal((await twirp("RoomService/ListRooms", { roomAdmin: true })).code, "permission_denied");
    assert.equal((await twirp("Ingress/ListIngress", {})).code, "unimplemented");
    assert.ok((await twirp("RoomService/ListRooms", { roomList: true })).rooms.some(({ name }) => name === "law"));

    await call("remove_participant", anna);
    await world.becomes("anna.left", "PARTICIPANT_REMOVED");
    assert.equal(await status(`/rtc/validate?access_token=${token}`), 403);
    await call("delete_room", { room: "law" });
    await world.becomes("ben.left", "ROOM_DELETED");
    assert.match(world.longspan("audit", "ls", "--tenant", "school", "-o", "json"), /LiveKit's MutePublishedTrack/);

    await within("the room's last event", () => requests.some(([body]) => /room_finished.*"law"|"law".*room_finished/.test(body)));
    const events = await world.python(`[webhook(${json(world.key.id)}, ${json(world.key.secret)}, *it) for it in ${json(requests)}]`);
    const ofAnna = events.filter(({ room, participant }) => room.name === "law" && participant?.identity === "anna");
    assert.deepEqual(new Set(ofAnna.map(({ event }) => event)), new Set(["participant_joined", "track_published", "track_unpublished", "participant_left"]));
    assert.deepEqual(new Set(ofAnna.map(({ participant }) => participant.sid)), new Set([sid]));
    for (const name of ["track_published", "track_unpublished"]) {
      const tracks = ofAnna.filter(({ event }) => event === name).map(({ track }) => [track.source, track.sid]);
      assert.deepEqual(tracks.sort(), [["CAMERA", camera], ["MICROPHONE", microphone]]);
    }
  });

  await t.test("a client that ignores a mute or a removal is silenced all the same", async (t) => {
    // It sends through a proxy that withholds everything from the edge from some point on.
    const { port } = new URL(hk);
    let isDeaf = false;
    const sockets = [];
    t.after(() => sockets.forEach((socket) => socket.destroy()));
    const proxy = createTcpServer((client) => {
      const edge = connect(port, "127.0.0.1").on("error", () => {}).on("data", (data) => isDeaf || client.write(data));
      sockets.push(edge, client.on("error", () => {}));
      client.pipe(edge, { end: false });
    });
    await world.join(t, "eve", (await listen(t, proxy)).replace("http", "ws"), world.token("deaf", "eve"));
    await world.join(t, "ben", sg, world.token("deaf", "ben"));
    const [microphone] = await world.python("eve.publish()");
    await world.plays("ben", "eve/audio", "eve/video");
    isDeaf = true;
    await world.call("hk", "mute_published_track", { room: "deaf", identity: "eve", track_sid: microphone, muted: true });
    await world.plays("ben", "eve/video");
    const heard = await world.python('ben.frames["eve/audio"]');
    await world.plays("ben", "eve/video");
    assert.equal(await world.python('ben.frames["eve/audio"]'), heard);
    await world.call("hk", "remove_participant", { room: "deaf", identity: "eve" });
    await world.becomes(others("ben"), []);
    await within("its stream has ended", () => JSON.parse(world.longspan("stream", "ls", "deaf", "--tenant", "school", "-o", "json")).length === 0);
  });

  for (const single of [true, false]) {
    await t.test(`a client with ${single ? "one connection" : "two connections"} resumes through another edge and loses no data`, async (t) => {
      const [room, balancer] = [`resume-${single}`, await world.balancer(t, ["hk"])];
      await world.join(t, "anna", balancer.url, world.token(room, "anna"), { single_peer_connection: single });
      await world.join(t, "ben", sg, world.token(room, "ben"));
      await world.python("ben.publish()");
      await world.plays("anna", "ben/video");
      const sent = ["anna", "ben"].map((name) => world.python(`${name}.count_to(0, 200, lambda _: [], 0.01)`));
      await within("the first packets", () => world.python("len(ben.data) > 20"));
      balancer.regions = ["cn-shanghai"];
      balancer.cut();
      await Promise.all([...sent, world.becomes('anna.events["reconnected"]', 1)]);
      for (const name of ["anna", "ben"]) await world.becomes(counted(name), numbers(200));
      await world.plays("anna", "ben/video");
      assert.equal(await world.python('ben.events["participant_disconnected"]'), 0);
      const { token } = await world.python('{"token": anna.room._token}');
      assert.deepEqual([await status(`/rtc/validate?access_token=${token}`), await status(`/rooms/${room}?token=${token}`)], [200, 401]);
    });
  }

  await t.test("a client moves when its edge is drained, even if it knows no other URL", async (t) => {
    await world.join(t, "anna", shanghai, world.token("drain", "anna"));
    await world.join(t, "ben", sg, world.token("drain", "ben"));
    for (const name of ["anna", "ben"]) await world.python(`${name}.publish()`);
    await world.plays("anna", "ben/video");
    const edge = world.backbone.edge("cn-shanghai").id;
    world.longspan("node", "drain", edge, "--reason", "test", "--detach");
    await world.becomes('anna.events["reconnected"]', 1);
    await Promise.all([world.plays("anna", "ben/video"), world.plays("ben", "anna/video")]);
    assert.notEqual((await world.call("hk", "get_participant", { room: "drain", identity: "anna" })).region, "cn-shanghai");
    world.longspan("node", "undrain", edge, "--reason", "test");
  });

  await t.test("1,000 reliable packets arrive once and in order across a relay's death", async (t) => {
    await world.join(t, "anna", shanghai, world.token("relay", "anna"));
    await world.join(t, "ben", sg, world.token("relay", "ben"));
    await world.python("anna.publish()");
    await world.plays("ben", "anna/video");
    const { streams } = await (await fetch(`${world.backbone.edge("sg").http}/rooms/relay?token=${world.token("relay", "x")}`)).json();
    const relay = world.backbone.pid(streams[0].path[1].node);
    const sent = world.python('anna.count_to(0, 1000, lambda number: ["ben"] if number % 2 else [], 0.003)');
    await within("the first packets", () => world.python("len(ben.data) > 100"));
    process.kill(relay, "SIGKILL");
    await sent;
    await world.becomes(counted("ben"), numbers(1_000));
  });

  await t.test("a client whose edge dies joins again at another behind the same URL", async (t) => {
    const balancer = await world.balancer(t, ["sg", "hk"]);
    await world.join(t, "anna", balancer.url, world.token("kill", "anna"));
    await world.join(t, "gone", sg, world.token("kill", "gone"));
    await world.join(t, "ben", hk, world.token("kill", "ben"));
    for (const name of ["anna", "ben"]) await world.python(`${name}.publish()`);
    await world.plays("anna", "ben/video");
    world.longspan("lab", "node", "kill", world.backbone.edge("sg").id);
    await world.becomes('anna.events["reconnected"]', 1);
    await Promise.all([world.plays("anna", "ben/video"), world.plays("ben", "anna/video")]);
    await world.becomes(others("ben"), ["anna"]);
  });
});
