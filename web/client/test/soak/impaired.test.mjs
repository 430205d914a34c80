// `longspan class ls --impaired` and `class why` after 30 classes, of which ten meet a fault. `dev/soak why` runs it.

import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Backbone, BINARY, within } from "../backbone.mjs";
import { BROWSER_HOST, enterBrowserNetwork } from "../browser-host.mjs";
import { openMediaPage } from "../media-page.mjs";
import { tokenOf } from "../tokens.mjs";
import { Encoder, encodeClip, FlvStudent, LastMile, PageStudent, run } from "./class-clients.mjs";

// It drops packets, so it runs itself in the network namespaces of `dev/browser-tests`.
enterBrowserNetwork(import.meta.filename);

/** Healthy classes use only the first two. Each of the others has one fault of a node or link in a wave. */
const REGIONS = ["hk", "sg", "jp-tokyo", "cn-shanghai"];
const CLASSES_IN_WAVE = 10;
/** The parts of a class. Faults begin at any point of the nodes' 10 s of telemetry. */
const [BEFORE_MS, FAULT_MS, AFTER_MS] = [7_000, 6_000, 7_000];
/** How long a visitor stays each time. */
const VISITS_MS = [4_000, 2_000];
const TOLERANCE_S = 1;

/** Runs `longspan lab` on the network between the browsers and the servers. */
const browserLab = (...args) => run(BINARY, ["lab", ...args], { env: { ...process.env, LONGSPAN_LAB_SOCKET: process.env.LONGSPAN_TEST_BROWSER_LAB } });
/** Changes all links of a region, so that no detour helps. */
const links = (school, region, ...args) => Promise.all(REGIONS.filter((other) => other !== region).map((other) => school.longspan("lab", "link", ...args, other, region)));

const lastMile = { begin: ({ mile }) => mile.cut(), end: ({ mile }) => mile.restore() };
const ofNode = (id, begin, end) => ({
  culprit: new RegExp(`^${id}$`),
  begin: ({ school }) => school.longspan("lab", "node", begin, id),
  end: ({ school }) => school.longspan("lab", "node", end, id),
});
const ofLinks = (region, ...change) => ({
  // Both name a link. The second says that the stream came back on another path.
  cause: ["link", "failover"],
  student: region,
  culprit: new RegExp(`^hk-\\S+ → ${region}-\\S+$`),
  begin: ({ school }) => links(school, region, ...change),
  end: ({ school }) => links(school, region, "restore"),
});

/**
 * The classes of each wave that have a fault or a visitor. The teacher, lee, is in `teacher` (default: hk). anna is in `student`
 * (default: sg), and reads FLV unless she has a `transport`. ben reads FLV in sg. `behind` is the one who has a last mile.
 * A `visitor`, chen, has a browser, and comes and goes twice.
 */
const WAVES = [
  [
    { room: "webrtc-student-offline", cause: "viewer", culprit: /^anna$/, transport: "webrtc", begin: () => browserLab("link", "cut", "server", "browser"), end: () => browserLab("link", "restore", "server", "browser").then(() => browserLab("link", "degrade", "server", "browser", "--delay", "80ms")) },
    { room: "flv-student-offline", cause: "viewer", culprit: /^anna$/, behind: "anna", ...lastMile },
    { room: "student-edge-paused", cause: "stopped", student: "jp-tokyo", ...ofNode("jp-tokyo-edge-1", "stop", "continue") },
    { room: "teacher-edge-killed", cause: "failover", teacher: "cn-shanghai", ...ofNode("cn-shanghai-edge-1", "kill", "restart") },
  ],
  [
    { room: "teacher-offline", cause: "publisher", culprit: /^lee$/, behind: "lee", ...lastMile },
    { room: "student-edge-killed", cause: "failover", student: "jp-tokyo", ...ofNode("jp-tokyo-edge-1", "kill", "restart") },
    { room: "link-cut", ...ofLinks("cn-shanghai", "cut"), visitor: ["mp4", "leaves"] },
    { visitor: ["webrtc", "closes the tab"] },
    { visitor: ["webrtc", "leaves"] },
  ],
  [
    { room: "mp4-student-offline", cause: "viewer", culprit: /^anna$/, transport: "mp4", behind: "anna", ...lastMile },
    { room: "encoder-crashed", cause: "publisher", culprit: /^lee$/, begin: ({ encoder }) => encoder.stop("SIGKILL"), end: ({ encoder }) => encoder.start() },
    { room: "link-narrow", ...ofLinks("jp-tokyo", "degrade", "--rate", "0.05"), cause: "link", visitor: ["webrtc", "closes the tab"] },
    { visitor: ["mp4", "closes the tab"] },
    { visitor: ["mp4", "leaves"] },
  ],
].map((special, wave) => Array.from({ length: CLASSES_IN_WAVE }, (_, at) => ({ room: `healthy-${wave}-${at}`, ...special[at] })));

/** A backbone and a browser. Its commands do not block, because the students measure time in this process. */
async function openSchool(t) {
  const backbone = await Backbone.start(REGIONS);
  t.after(() => backbone.stop());
  const clip = await encodeClip(join(backbone.data, "clip.flv"));
  const longspan = (...args) => run(BINARY, args, { env: { ...process.env, LONGSPAN_DATA_DIR: backbone.data } });
  // Status 5: the output is there, but some records are missing.
  const json = async (...args) => JSON.parse((await longspan(...args, "-o", "json").catch((error) => error.code === 5 ? error : Promise.reject(error))).stdout);
  // The nodes get the CPU before the browser.
  const wrapper = ["nice", "-n", "5", ...BROWSER_HOST.wrapper];
  const browser = await openMediaPage(t, [backbone.edge("sg").http], { wrapper });
  return { backbone, clip, longspan, json, browser };
}

/** One class, and what its students have measured. */
class Lesson {
  #pages = [];
  students = {};
  measured = {};

  constructor(school, plan) { Object.assign(this, { school, plan }); }

  /** Loading a page takes so much CPU that it could interrupt the running classes. */
  async openPages() {
    const count = (this.plan.transport ? 1 : 0) + (this.plan.visitor ? VISITS_MS.length : 0);
    while (this.#pages.length < count) this.#pages.push(await PageStudent.open(this.school.browser));
  }

  async begin(t) {
    const { room, teacher = "hk", student = "sg", transport, behind } = this.plan;
    const { backbone, clip } = this.school;
    const urls = { lee: backbone.edge(teacher).rtmp, anna: backbone.edge(student).http, ben: backbone.edge("sg").http };
    if (behind) urls[behind] = (this.mile = await LastMile.to(t, urls[behind])).url;
    this.encoder = new Encoder(clip, `${urls.lee}/live/${room}/camera?token=${await tokenOf(backbone, "ms-li", "lee", { room })}`);
    t.after(() => this.encoder.stop("SIGKILL"));
    this.students.ben = await this.#join(t, "ben", urls.ben);
    this.students.anna = await this.#join(t, "anna", urls.anna, transport);
  }

  async #join(t, identity, url, transport) {
    const { room } = this.plan;
    const token = await tokenOf(this.school.backbone, "anna", identity, { room });
    const student = transport
      ? await this.#pages.pop().watch({ urls: [url], room, stream: "camera", transports: [transport], token })
      : new FlvStudent(this.school.clip, `${url}/live/${room}/camera.flv?token=${token}`);
    if (!transport) t.after(() => student.leave());
    await student.plays();
    return student;
  }

  async hold(t) {
    await Promise.all([this.#meetFault(), this.#receiveVisitor(t)]);
    for (const [identity, student] of Object.entries(this.students)) this.measured[identity] = await student.leave();
    this.encoder.stop("SIGINT");
    await this.school.longspan("room", "end", this.plan.room);
  }

  async #meetFault() {
    await sleep(BEFORE_MS);
    await this.plan.begin?.(this);
    await sleep(FAULT_MS);
    await this.plan.end?.(this);
    await Promise.all(Object.values(this.students).map((student) => student.plays()));
    await sleep(AFTER_MS);
  }

  async #receiveVisitor(t) {
    if (!this.plan.visitor) return;
    const [transport, how] = this.plan.visitor;
    this.measured.chen = { video: [] };
    for (const stayMs of VISITS_MS) {
      const chen = await this.#join(t, "chen", this.school.backbone.edge("sg").http, transport);
      await sleep(stayMs);
      this.measured.chen.video.push(...(await chen.leave(how)).video);
      await sleep(3_000);
    }
  }
}

/** Each figure that a student has measured, beside the reported one. */
function figures({ measured }, { participants }) {
  return Object.entries(measured).flatMap(([identity, tracks]) => Object.entries(tracks).map(([track, gaps]) => {
    const measured = gaps.reduce((sum, gap) => sum + gap, 0);
    const reported = participants.find((participant) => participant.identity === identity)?.[`without_${track}_s`];
    return { measured, reported, text: `${identity} lacked ${track} for ${gaps.map((gap) => gap.toFixed(1)).join(" + ") || 0} s, reported: ${reported} s` };
  }));
}

test("of 30 classes, the ten with a fault are listed with its cause and its length", async (t) => {
  const school = await openSchool(t);
  const lessons = [];
  for (const plans of WAVES) {
    const wave = plans.map((plan) => new Lesson(school, plan));
    await Promise.all(wave.map((lesson) => lesson.openPages()));
    await Promise.all(wave.map((lesson) => lesson.begin(t)));
    await Promise.all(wave.map((lesson) => lesson.hold(t)));
    lessons.push(...wave);
  }
  const classes = await within("all classes are assessed", async () => {
    await sleep(1_000);
    const { classes } = await school.json("class", "ls");
    return classes.every(({ quality }) => quality) && classes;
  });
  const impaired = (await school.json("class", "ls", "--impaired")).classes;
  t.diagnostic((await school.longspan("class", "ls", "--impaired")).stdout);
  const rooms = (all) => all.map(({ room }) => room).sort();
  assert.deepEqual(rooms(classes), rooms(WAVES.flat()));

  // A class that a busy machine has interrupted fails here, and passes the comparison with its clients below.
  await t.test("the list", () => assert.deepEqual(rooms(impaired), rooms(WAVES.flat().filter(({ cause }) => cause))));
  for (const lesson of lessons) {
    const { room, cause, culprit } = lesson.plan;
    const report = await school.json("class", "why", classes.find((listed) => listed.room === room).id);
    await t.test(room, (t) => {
      const all = figures(lesson, report);
      for (const { measured, reported, text } of all) if (measured > 0 || reported > 0) t.diagnostic(text);
      if (cause) {
        const anna = report.participants.find(({ identity }) => identity === "anna");
        t.diagnostic(`${anna.cause}: ${anna.explanation}`);
        assert.ok([cause].flat().includes(anna.cause), `the cause is ${anna.cause}`);
        assert.equal(report.class.quality.cause, anna.cause);
        assert.match(anna.culprit, culprit);
        assert.equal(report.class.quality.culprit, ["viewer", "publisher"].includes(cause) ? null : anna.culprit);
      }
      for (const { measured, reported, text } of all) assert.ok(Math.abs(reported - measured) <= TOLERANCE_S, text);
    });
  }
});
