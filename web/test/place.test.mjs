import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";
import { Page, Room, schema } from "./stage-model.mjs";

const { allowAudio, invite, muteAll, takeOffStage } = await load("classroom/stage-actions.ts");

const ROLES = { li: "teacher", wu: "assistant", anna: "student", ben: "student" };
const MEMBERS = Object.keys(ROLES);
/** `STAGE_SEEDS=20000` tries more. */
const SEEDS = Number(process.env.STAGE_SEEDS ?? 200);

/** Each member has a laptop and a phone. */
function start(seed = 1) {
  let x = Math.imul(seed, 0x9e3779b1) | 1;
  const pick = (all) => {
    x ^= x << 13; x ^= x >>> 17; x ^= x << 5;
    return all[(x >>> 0) % all.length];
  };
  const room = new Room(ROLES);
  const pages = MEMBERS.flatMap((member) => [1, 2].map((device) => new Page(room, member, device)));
  /** Returns whether the network had anything to do. */
  const step = async () => {
    await new Promise(setImmediate);
    const next = pick(pages.flatMap(({ steps }) => steps));
    next?.();
    return next !== undefined;
  };
  const settle = async () => {
    for (const page of pages) page.isDropped = false;
    for (let steps = 0; await step(); steps++) assert.ok(steps < 5_000, `seed ${seed} never settles`);
  };
  const speak = async (page, asSecond) => {
    if (page.place.is === "off") page.act(page.place.join(asSecond));
    page.act(page.place.accept(true));
    await settle();
  };
  const [li, liPhone, wu, , anna, annaPhone, ben] = pages;
  return { room, pages, pick, step, settle, speak, li, liPhone, wu, anna, annaPhone, ben };
}

/** What a page offers to its user now. */
function choices(page) {
  const { place, state, me, moderation } = page;
  const own = {
    off: [() => place.join(), place.mayAddCamera && (() => place.join(true))],
    asking: [() => place.accept(true), () => place.accept(true), () => place.decline()],
    live: [() => place.leave(), () => (place.turns.screenTurn ? place.unshare() : place.share() ?? [])],
    second: [() => place.unshare()],
  }[place.is].filter(Boolean).map((choose) => () => page.act(choose()));
  const theirs = MEMBERS.filter((member) => page.isTeacher && moderation.reaches(member)).flatMap((member) => {
    const isMuted = schema.isMuted(state, member);
    if (!state.has(`stage/${member}`)) return [member !== me && (() => invite(page, member))];
    return [() => takeOffStage(page, member), (isMuted || member !== me) && (() => allowAudio(page, member, isMuted))];
  });
  return [...own, ...own, ...theirs, page.isTeacher && (() => muteAll(page, !schema.muteOf(state)))].filter(Boolean);
}

function check(room, pages, where) {
  for (const member of MEMBERS) {
    const says = (what) => `${where}: ${member} ${what}`;
    const own = pages.filter(({ me }) => me === member);
    for (const stream of [member, `${member}-screen`]) {
      const senders = own.filter(({ sent }) => sent.includes(stream)).map(({ device }) => device);
      assert.deepEqual(senders, room.streams.has(stream) ? [room.streams.get(stream).page.device] : [], says(`sends ${stream}`));
      assert.ok(!room.streams.has(stream) || room.state.has(`stage/${member}`), says(`sends ${stream} without a place`));
    }
    const generation = room.streams.get(member)?.generation;
    if (generation === undefined) continue;
    for (const { state, me, place } of pages) {
      const status = schema.statusOf(state, member);
      assert.equal(status.generation, generation, says(`is described to ${me}`));
      assert.equal(!schema.isMuted(state, member) && status.microphone === "on", room.isHeard(member), says(`is heard, as ${me} sees it`));
      if (me === member && place.is !== "live") assert.ok(place.isElsewhere, says("knows of the other device"));
    }
  }
}

test("after random actions, reloads and drops, each page agrees with what the edges deliver", async () => {
  const reached = new Set();
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { room, pages, pick, step, settle } = start(seed);
    for (let round = 0; round < 3; round++) {
      for (let action = 0; action < 20; action++) {
        const page = pick(pages);
        const reload = () => {
          page.close();
          pages[pages.indexOf(page)] = new Page(room, page.me, page.device, page);
        };
        pick([reload, () => { page.isDropped = !page.isDropped; }, ...Array(8).fill(pick(choices(page)))])();
        for (let steps = pick([0, 1, 3, 10, 40]); steps > 0; steps--) if (!await step()) break;
      }
      await settle();
      check(room, pages, `seed ${seed}, round ${round}`);
      for (const { isTeacher, place, ended } of pages) reached.add(`${isTeacher} ${place.is}`).add(`${isTeacher} ${ended}`);
    }
  }
  assert.equal(reached.size, 2 * 8, "staff and students were in every phase, and have ended in every way");
});

test("a teacher moves to her phone, or adds it as a second camera", async () => {
  const { room, speak, li, liPhone } = start();
  await speak(li);
  await speak(liPhone, true);
  assert.deepEqual([room.streams.get("li").page.device, room.streams.get("li-screen").page.device], [1, 2]);
  liPhone.act(liPhone.place.unshare());
  await speak(liPhone);
  assert.deepEqual([li.ended, liPhone.place.is, room.isHeard("li")], ["moved", "live", true]);
});

test("a student who declines or leaves has no place, and cannot return uninvited", async () => {
  const { room, settle, speak, li, anna, annaPhone } = start();
  for (const answer of [() => anna.act(anna.place.decline()), () => speak(anna).then(() => anna.act(anna.place.leave()))]) {
    invite(li, "anna");
    await settle();
    assert.deepEqual([anna.question, annaPhone.question], ["invited", "invited"]);
    await answer();
    await settle();
    assert.deepEqual([schema.stageOf(li.state), anna.place.maySpeak, annaPhone.question, room.mayPublish("anna")], [[], false, null, false]);
  }
});

test("Unmute all restores only those whom Mute all has muted, and staff unmute themselves", async () => {
  const { room, settle, speak, li, wu, anna, ben } = start();
  const heardAfter = async (action, ...args) => {
    action(...args);
    await settle();
    return MEMBERS.filter((member) => room.isHeard(member));
  };
  for (const student of ["anna", "ben"]) await heardAfter(invite, li, student);
  for (const page of [wu, anna, ben]) await speak(page);
  assert.deepEqual(await heardAfter(allowAudio, li, "anna", false), ["wu", "ben"]);
  assert.deepEqual(await heardAfter(muteAll, li, true), ["wu"]);
  assert.deepEqual(await heardAfter(muteAll, wu, false), ["wu", "ben"]);
  assert.deepEqual(await heardAfter(allowAudio, li, "wu", false), ["ben"]);
  assert.deepEqual(await heardAfter(allowAudio, wu, "wu", true), ["wu", "ben"]);
});

test("a teacher who has visited a group in silence is told that she is off air when the groups close", async () => {
  const { settle, speak, li } = start();
  await speak(li);
  for (const group of [1, 0]) {
    li.group = group;
    li.update();
    await settle();
    assert.deepEqual([li.question, schema.stageOf(li.state)], ["offAir", []]);
    li.act(li.place.decline());
  }
});
