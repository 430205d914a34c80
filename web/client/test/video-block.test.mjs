import assert from "node:assert/strict";
import { test } from "node:test";
import { BLOCKED_AFTER, VideoBlock } from "../dist/media/video-block.js";

const PLAYS = { video: 50, frames: 15 };
const DROPPED = { video: 8, lost: 13, nacks: 30 };
const times = (count, ...seconds) => Array(count).fill(seconds).flat();

/** Whether video is blocked after these seconds, beside another stream that plays. */
function isBlocked(seconds) {
  const block = new VideoBlock("mine");
  const total = { video: 0, lost: 0, nacks: 0, frames: 0, audioLost: 0 };
  [PLAYS, ...seconds].forEach((second, i) => {
    for (const name in total) total[name] += second[name] ?? 0;
    block.sample(new Map([
      { type: "candidate-pair", nominated: true, currentRoundTripTime: second.rtt ?? 0.06 },
      { type: "inbound-rtp", kind: "audio", packetsReceived: 50 * i, packetsLost: total.audioLost },
      { type: "inbound-rtp", kind: "video", trackIdentifier: "mine", packetsReceived: total.video, packetsLost: total.lost, nackCount: total.nacks, framesDecoded: total.frames },
      { type: "inbound-rtp", kind: "video", trackIdentifier: "other", packetsReceived: 50 * i, framesDecoded: 15 * i },
    ].entries()), second.isPaused ?? false);
  });
  return block.isBlocked;
}

test("video is blocked when only its packets are lost for long, until it plays again", () => {
  const blocked = times(BLOCKED_AFTER, DROPPED);
  assert.deepEqual([blocked.slice(1), blocked, [...blocked, { rtt: 1 }], [...blocked, PLAYS]].map(isBlocked), [false, true, true, false]);
  assert.ok(isBlocked(times(BLOCKED_AFTER, DROPPED, { video: 3, frames: 3, nacks: 30 }, { isPaused: true })), "in spite of stray frames and pauses");
  const requests = times(BLOCKED_AFTER, { nacks: 30 });
  assert.deepEqual([[DROPPED, ...requests], [DROPPED, DROPPED, ...requests]].map(isBlocked), [false, true], "one burst of loss is not enough");
});

test("other reasons for few frames are no block", () => {
  const cases = {
    "paused for bandwidth": [{ ...DROPPED, isPaused: true }],
    "camera off": [{}],
    "still screen with loss": [{ video: 1, frames: 1 }, { video: 1, lost: 1, nacks: 1, frames: 1 }],
    "hidden page that decodes nothing": [{ video: 50 }],
    "waiting for a key frame with loss": [{ video: 50, lost: 9, nacks: 30 }],
    "audio is lost too": [{ ...DROPPED, audioLost: 10 }],
    "a queue": [{ ...DROPPED, rtt: 0.3 }],
    "fades of 7 s": [...times(7, DROPPED), PLAYS],
  };
  for (const [name, seconds] of Object.entries(cases)) assert.equal(isBlocked(times(30, ...seconds)), false, name);
});

test("video that arrives whole is undecodable until its first frame", () => {
  const after = (...seconds) => {
    const [block, total] = [new VideoBlock("mine"), { bytesReceived: 0, packetsLost: 0, framesDecoded: 0 }];
    for (const second of [{}, ...seconds]) {
      for (const name in total) total[name] += second[name] ?? 0;
      block.sample(new Map([[0, { type: "inbound-rtp", kind: "video", trackIdentifier: "mine", ...total }]]), false);
    }
    return block.isUndecodable;
  };
  const [arrives, decodes] = [times(BLOCKED_AFTER, { bytesReceived: 9_000 }), { framesDecoded: 1 }];
  assert.deepEqual([after(...arrives.slice(1)), after(...arrives), after(...arrives, decodes), after(decodes, ...arrives)], [false, true, false, false]);
  for (const second of [{}, { bytesReceived: 9_000, packetsLost: 1 }]) assert.equal(after(...times(30, second)), false);
});
