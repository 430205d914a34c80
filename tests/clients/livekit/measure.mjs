// Measures LiveKit's clients: the time until video returns after a fault, and an edge's cost. Run it on an idle machine:
//
//   LONGSPAN_BIN=target/release/longspan node tests/clients/livekit/measure.mjs [faults] [meeting] [viewers]
//
// `VIEWERS` sets their number (200).

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { World, json, python } from "./world.mjs";

const [RUNS, MEASURE_MS, VIEWERS] = [3, 10_000, Number(process.env.VIEWERS ?? 200)];
/** The unit of CPU time in /proc. */
const TICK_MS = 10;

const median = (values) => [...values].sort((a, b) => a - b)[values.length >> 1];
const cpuMs = (pid) => TICK_MS * readFileSync(`/proc/${pid}/stat`, "utf8").split(" ").slice(13, 15).reduce((sum, ticks) => sum + Number(ticks), 0);
const memoryMb = (pid) => /RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))[1] / 1_000;

async function inWorld(regions, run) {
  const ends = [];
  const t = { after: (end) => ends.push(end) };
  try {
    return await run(t, await World.start(t, regions));
  } finally {
    for (const end of ends.reverse()) await end();
  }
}

/** The longest pauses of the video that the affected client receives, and of its own at the other edge, in seconds. */
const pauses = (command) => inWorld(["hk", "sg"], async (t, world) => {
  await world.join(t, "anna", (await world.balancer(t, ["sg", "hk"])).url, world.token("math", "anna"));
  await world.join(t, "ben", world.url("hk"), world.token("math", "ben"));
  for (const name of ["anna", "ben"]) await world.python(`${name}.publish()`);
  const play = () => Promise.all([world.plays("anna", "ben/video"), world.plays("ben", "anna/video")]);
  await play();
  const began = Date.now() / 1_000;
  world.longspan(...command(world.backbone.edge("sg").id));
  await world.becomes('anna.events["reconnected"]', 1);
  await play();
  const arrivals = await world.python('[anna.arrivals["ben/video"], ben.arrivals["anna/video"]]');
  return arrivals.map((times) => Math.max(...times.map((time, at) => (time > began ? time - times[at - 1] : 0))));
});

/** The edge's CPU in percent of a core and its growth in MB, and the frame rate at one client. Viewers are hidden, and in a meeting one client speaks. */
const cost = (clients, publishers) => inWorld(["hk"], async (t, world) => {
  const edge = world.backbone.pid(world.backbone.edge("hk").id);
  const idle = memoryMb(edge);
  // Python's SDK passes each event to all clients of its process, so the viewers get several. They need not leave.
  let crowd;
  for (let number = 0; number < clients; number++) {
    if (number % 20 === 0) crowd = Object.assign(Object.create(world), { python: python(t) });
    const reads = number === clients - 1;
    const host = reads || number < publishers ? world : crowd;
    await host.join({ after() {} }, `c${number}`, world.url("hk"), world.token("math", `c${number}`, { hidden: number >= publishers }), { reads });
  }
  for (let number = 0; number < publishers; number++) await world.python(`c${number}.show()`);
  if (publishers > 1) await world.python("c0.speak()");
  const last = `c${clients - 1}`;
  await world.plays(last, "c0/video");
  await sleep(MEASURE_MS / 2);
  const frames = () => world.python(`${last}.frames[${json("c0/video")}]`);
  const [first, before, from] = [await frames(), cpuMs(edge), performance.now()];
  await sleep(MEASURE_MS);
  const elapsed = performance.now() - from;
  return [100 * (cpuMs(edge) - before) / elapsed, memoryMb(edge) - idle, 1_000 * (await frames() - first) / elapsed];
});

async function report(name, units, run) {
  const runs = [];
  while (runs.length < RUNS) runs.push(await run());
  console.log(`${name}: ${units.map((unit, at) => `${median(runs.map((it) => it[at])).toFixed(1)} ${unit}`).join(", ")}`);
}

const wants = (name) => process.argv.length === 2 || process.argv.includes(name);
const [PAUSES, COST] = [["s received", "s sent"], ["% of a core", "MB", "frames a second"]];
if (wants("faults")) {
  await report("drain", PAUSES, () => pauses((edge) => ["node", "drain", edge, "--reason", "measurement", "--detach"]));
  await report("kill", PAUSES, () => pauses((edge) => ["lab", "node", "kill", edge]));
}
if (wants("meeting")) await report("a meeting of 12", COST, () => cost(12, 12));
if (wants("viewers")) await report(`${VIEWERS} viewers`, COST, () => cost(VIEWERS + 1, 1));
