// Measures the downlink beside playing audio, without interrupting it.

/** The first and the largest download, in bytes. Each is twice the one before. */
const FIRST_BYTES = 4 << 10;
const MAX_BYTES = 1 << 20;
/** A download that takes longer is the last one. So none takes much more than twice as long, which a player's buffer covers. */
export const STEP_MS = 250;

/** The bandwidth in bit/s, measured no further than `enough`. `download` returns how long that many bytes took, in ms. */
export async function measureBandwidth(enough: number, download: (bytes: number) => Promise<number>): Promise<number> {
  // The first request may have to open a connection.
  let roundTrip = await download(0);
  for (let bytes = FIRST_BYTES; ; bytes *= 2) {
    const elapsed = await download(bytes);
    // Media that is catching up delays the first round trips.
    roundTrip = Math.min(roundTrip, elapsed, await download(0));
    // A short burst says little about a link.
    const bitrate = 8_000 * bytes / Math.max(elapsed - roundTrip, STEP_MS);
    if (bitrate >= enough || elapsed - roundTrip > STEP_MS || bytes >= MAX_BYTES) return bitrate;
  }
}
