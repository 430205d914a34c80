// A large room with open microphones, across the backbone.

import { spawn } from "node:child_process";
import { test } from "node:test";
import { within } from "../../../web/client/test/backbone.mjs";
import { World, grows } from "./world.mjs";

test("voices", async (t) => {
  const world = await World.start(t, ["hk", "cn-shanghai"]);
  await t.test("listeners hear the teacher and the four loudest students, and an agent hears all", (t) => largeClass(t, world));
});

/** Publishes tiny videos. As many more SDK clients would take a whole core. */
function fill(t, world, count) {
  const outputs = Array.from({ length: count }, (_, number) => {
    const target = `${world.backbone.edge("hk").rtmp}/live/math/v${number}?token=${world.token("math", `v${number}`)}`;
    return `-c:v libx264 -preset ultrafast -tune zerolatency -g 5 -f flv ${target}`;
  });
  const ffmpeg = spawn("ffmpeg", `-v error -re -f lavfi -i color=gray:size=64x36:rate=5 ${outputs.join(" ")}`.split(" "), { stdio: "ignore" });
  t.after(() => ffmpeg.kill("SIGKILL"));
}

async function largeClass(t, world) {
  const students = Array.from({ length: 5 }, (_, number) => `s${number}`);
  const setVolume = (name, volume) => world.python(`setattr(${name}, "volume", ${volume})`);
  const speak = async (name, grants) => {
    await world.join(t, name, world.url("hk"), world.token("math", name, grants), { auto_subscribe: false });
    await setVolume(name, 1_500);
    await world.python(`${name}.speak()`);
  };
  const frames = () => world.python("listener.frames");
  /** The students who are heard during a second of the teacher. */
  const heard = async () => {
    const before = await frames();
    await grows(frames, ["teacher/audio"], 20);
    const after = await frames();
    return students.filter((name) => after[`${name}/audio`] > before[`${name}/audio`]);
  };
  const all = students.map((name) => `${name}/audio`);

  await world.join(t, "listener", world.url("cn-shanghai"), world.token("math", "listener"));
  fill(t, world, 12 - students.length);
  for (const name of students) await speak(name);
  await world.plays("listener", ...all);

  await speak("teacher", { roomAdmin: true });
  let selected;
  await within("four students are heard", async () => {
    selected = await heard();
    return selected.length === 4;
  });
  const louder = students.find((name) => !selected.includes(name));
  await setVolume(louder, 12_000);
  await within("a louder student replaces one of them", async () => {
    selected = await heard();
    return selected.length === 4 && selected.includes(louder);
  });

  await t.test("an agent", async (t) => {
    await world.join(t, "bot", world.url("cn-shanghai"), world.token("math", "bot", {}, { kind: "agent" }));
    await world.plays("bot", ...all);
  });

  await t.test("a listener who chooses her subscriptions", async (t) => {
    await world.join(t, "tutor", world.url("cn-shanghai"), world.token("math", "tutor"), { auto_subscribe: false });
    const soft = students.find((name) => !selected.includes(name));
    await within("she knows the soft voice", () => world.python(`"${soft}" in tutor.room.remote_participants`));
    await world.python(`[it.set_subscribed(True) for it in tutor.room.remote_participants["${soft}"].track_publications.values()]`);
    await world.plays("tutor", `${soft}/audio`);
  });

  await world.python("teacher.me.unpublish_track(*teacher.me.track_publications)");
  await world.plays("listener", ...all);
}
