// The geometry of charts. Positions are percentages of the plot. Pure.

export interface Period { from_ms: number; to_ms: number }

const TICK_STEPS_S = [2, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 14_400, 21_600, 43_200, 86_400];
const MAX_TICKS = 6;

/** Times outside the period are at its ends. */
export const xOf = ({ from_ms, to_ms }: Period, at: number) => Number((100 * Math.min(1, Math.max(0, (at - from_ms) / (to_ms - from_ms || 1)))).toFixed(3));

/** Round local times within a period. `offsetMs`: local time minus UTC. */
export function ticksOf({ from_ms, to_ms }: Period, offsetMs: number): { step: number; times: number[] } {
  const step = 1_000 * (TICK_STEPS_S.find((it) => (to_ms - from_ms) / (1_000 * it) <= MAX_TICKS) ?? 2 * 86_400);
  const times = [];
  for (let at = Math.ceil((from_ms + offsetMs) / step) * step - offsetMs; at <= to_ms; at += step) times.push(at);
  return { step, times };
}

/** The top of an axis: the next round number from the largest value on, and at least `least`. */
export function topOf(values: readonly (number | null)[], least: number): number {
  const largest = Math.max(least, ...values.map((it) => it ?? 0));
  const power = 10 ** Math.floor(Math.log10(largest));
  return Number((power * ([1, 2, 3, 5].find((it) => power * it >= largest) ?? 10)).toPrecision(1));
}

/** An SVG path that holds each value for one step. It is interrupted where a value or a whole step is missing. */
export function stepLine(period: Period, step: number, points: readonly { at: number; value: number | null }[], top: number): string {
  return points.map(({ at, value }, i) => {
    if (value === null) return "";
    const before = points[i - 1];
    const y = (100 - 100 * value / top).toFixed(1);
    return `${before && before.value !== null && at - before.at <= step ? `V${y}` : `M${xOf(period, at)} ${y}`}H${xOf(period, at + step)}`;
  }).join("");
}
