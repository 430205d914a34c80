// Loads the main script, which browsers keep for all rooms.

import { mainScript } from "./early";

/** During an upgrade, a load balancer may ask an edge of another version for the script. */
const RELOAD_MS = 2_000;

document.body.append(Object.assign(document.createElement("script"), {
  id: "main-script",
  src: mainScript(),
  onerror: () => setTimeout(() => location.reload(), RELOAD_MS),
}));
