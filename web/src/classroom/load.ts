// Loads the main script, which browsers keep for all rooms.

import { addressOf } from "./address";

declare const MAIN_SCRIPT: string;

/** During an upgrade, a load balancer may ask an edge of another version for the script. */
const RELOAD_MS = 2_000;

document.body.append(Object.assign(document.createElement("script"), {
  id: "main-script",
  src: (addressOf(location.href)?.edge ?? ".") + MAIN_SCRIPT,
  onerror: () => setTimeout(() => location.reload(), RELOAD_MS),
}));
