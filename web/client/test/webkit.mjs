// WebKitGTK's MiniBrowser with one page, driven by WebDriver. It shares Safari's engine, but plays media with GStreamer and has no WebRTC.

import assert from "node:assert/strict";
import { machine } from "node:os";
import { within } from "./backbone.mjs";
import { BROWSER_HOST } from "./browser-host.mjs";
import { Desktop } from "./desktop.mjs";

const BROWSER = `/usr/lib/${machine()}-linux-gnu/webkit2gtk-4.1/MiniBrowser`;
/** On the browsers' host, 127.0.0.1 leads to the servers. */
const INSPECTOR = "127.0.0.2:9223";
const DRIVER_PORT = 9224;
const VARIABLES = {
  WEBKIT_INSPECTOR_SERVER: INSPECTOR,
  // No proxy, and no services of the real desktop.
  GIO_USE_PROXY_RESOLVER: "dummy",
  GSETTINGS_BACKEND: "memory",
  DBUS_SESSION_BUS_ADDRESS: "disabled:",
  DBUS_SYSTEM_BUS_ADDRESS: "disabled:",
  NO_AT_BRIDGE: "1",
};

export class WebKitPage {
  desktop = new Desktop();
  #url = `http://${BROWSER_HOST.address}:${DRIVER_PORT}/session`;

  /** Starts the browser with an empty page. Only one can run at a time. */
  static async start() {
    assert.ok(BROWSER_HOST.address, "run this file with dev/browser-tests: WebKit needs a network of its own");
    const page = new WebKitPage();
    const { desktop } = page;
    try {
      await Promise.all([desktop.startAudio(), desktop.startDisplay()]);
      await desktop.spawn([BROWSER, "--automation", "--autoplay-policy=allow"], "ignore", VARIABLES);
      await desktop.spawn(["WebKitWebDriver", `--host=${BROWSER_HOST.address}`, `--port=${DRIVER_PORT}`, `--target=${INSPECTOR}`], "ignore");
      const { sessionId } = await within("WebKit listens", () => page.#call("", { capabilities: {} }).catch(() => null));
      page.#url += `/${sessionId}`;
    } catch (error) {
      await page.close();
      throw error;
    }
    return page;
  }

  open(url) { return this.#call("/url", { url }); }

  /** Evaluates an expression in the page. */
  eval(expression) { return this.#call("/execute/sync", { script: "return (0, eval)(arguments[0])", args: [expression] }); }

  close() { return this.desktop.close(); }

  async #call(path, body) {
    const response = await within(`WebKit answers ${path}`, fetch(this.#url + path, { method: "POST", body: JSON.stringify(body) }));
    const { value } = await response.json();
    if (!response.ok) throw new Error(`${path}: ${value.error}: ${value.message}`);
    return value;
  }
}
