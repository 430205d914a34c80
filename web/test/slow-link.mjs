// A model of a viewer of live MP4 behind a link of changing capacity. Times are in ms, and rates in kbit/s, which is bit/ms.

const TICK = 20;
const RTT = 60;
/** The key frame interval, and the part of the video's bits that is in key frames. */
const GROUP = 2_000;
const KEY_SHARE = 0.12;
/** What an edge cannot take back once it is written, in bits. */
const SOCKET_BUFFER = 8 * 64_000;
/** The bitrates of a 360p camera's tracks, with audio and container. */
const KBIT = { null: 610, small: 240, audio: 50 };
const LAYERS = [{ track: "small", share: 0.35 }];

function randomOf(seed) {
  let state = Math.imul(seed, 0x9e3779b1);
  return () => (state = Math.imul(state, 1_664_525) + 1_013_904_223 >>> 0) / 2 ** 32;
}

/** A mobile link: it wanders around `kbit`, mostly within a factor of two. */
export function mobile(seed, kbit) {
  const random = randomOf(seed);
  let level = 0;
  const rates = Array.from({ length: 1_000 }, () => kbit * Math.exp(level = 0.9 * level + 0.7 * (random() - 0.5)));
  return (now) => rates[Math.floor(now / 500)];
}

/** A fast link that often delivers nothing for a while, as TCP does when it repairs packet loss. */
export function lossy(seed) {
  const random = randomOf(seed);
  const rates = Array.from({ length: 2_000 }, () => (random() < 0.4 ? 0 : 2_000));
  return (now) => rates[Math.floor(now / 200)];
}

/** Plays for `duration` over a link of `rate(now)`. Returns the shares of the time with speech and without video, and the switches. */
export async function play(choice, measureBandwidth, rate, duration) {
  const [link, switches] = [[], []];
  let [now, track, sent, requestedAt, lastArrival, isProbing] = [0, null, -GROUP / 2, 0, null, false];
  /** The frames that wait to be played, and the time of the newest one. */
  const buffer = [];
  let [newest, isStalled, heard, seen] = [-Infinity, true, 0, 0];

  const receive = (frame) => {
    if (frame.connection !== switches.length) return;
    choice.waited(now - (lastArrival ?? now), frame.bits / 8);
    choice.delivered(TICK);
    choice.review(lastArrival = now);
    if (frame.time > newest) buffer.push(frame);
    newest = Math.max(newest, frame.time);
  };
  const send = () => {
    for (; now >= requestedAt + RTT && sent <= now && link.reduce((sum, { left }) => sum + left, 0) < SOCKET_BUFFER; sent += TICK) {
      const bits = KBIT[track] * (TICK * (1 - KEY_SHARE) + (sent % GROUP === 0 ? KEY_SHARE * GROUP : 0));
      const frame = { time: sent, bits, track, connection: switches.length };
      link.push({ left: bits, arrive: () => receive(frame) });
    }
  };
  const transmit = () => {
    let room = rate(now) * TICK;
    while (link[0]?.left < room) {
      room -= link[0].left;
      link.shift().arrive();
    }
    if (link[0]) link[0].left -= room;
  };
  const download = (bytes, began = now) => new Promise((resolve) => link.push({ left: 8 * bytes, arrive: () => resolve(RTT + now - began) }));
  const probe = async ({ probeAt, needed, isStrained }) => {
    isProbing = true;
    const bitrate = isStrained ? 0 : await measureBandwidth(needed, download);
    if (choice.probeAt === probeAt) choice.probed(now, bitrate);
    isProbing = false;
  };
  const reconnect = () => {
    [track, requestedAt, lastArrival] = [choice.current.track, now, null];
    sent = Math.max(now - now % GROUP, track === "audio" ? now - 1_000 : 0);
    switches.push({ at: now, track });
  };
  const render = () => {
    isStalled = buffer.length * TICK < (isStalled ? 200 : TICK);
    if (isStalled) return;
    heard += TICK;
    if (buffer.shift().track !== "audio") seen += TICK;
    // Playback catches up by 8 % to the buffer that it wants.
    const isSteady = track === null && now > (switches.at(-1)?.at ?? -Infinity) + 30_000;
    if (now % (12 * TICK) === 0 && buffer.length * TICK > (isSteady ? 600 : 2_500)) buffer.shift();
  };

  choice.setLayers(LAYERS);
  for (; now < duration; now += TICK) {
    send();
    transmit();
    if (isProbing) await null;
    else if (now >= choice.probeAt) void probe(choice);
    if (choice.current.track !== track) reconnect();
    render();
  }
  return { speech: heard / duration, frozen: 1 - seen / duration, switches };
}
