// What head.ts leaves for the page's main script.

import type { TakeEarlySession } from "../../client/src/media/early-offer";

export const page = globalThis as { longspanEarlySession?: TakeEarlySession };
