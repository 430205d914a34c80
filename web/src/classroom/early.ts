// What the page's small scripts and its main script share.

import type { TakeEarlySession } from "../../client/src/media/early-offer";
import { addressOf } from "./address";

declare const MAIN_SCRIPT: string;

/** The main script's URL, which is the same for all rooms. */
export const mainScript = () => (addressOf(location.href)?.edge ?? ".") + MAIN_SCRIPT;

export const page = globalThis as { longspanEarlySession?: TakeEarlySession };
