// A headless Firefox with one page, driven by WebDriver BiDi.

import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { within } from "./backbone.mjs";
import { BROWSER_HOST } from "./browser-host.mjs";
import { Desktop } from "./desktop.mjs";

const PIPE = fileURLToPath(new URL("websocket-pipe.mjs", import.meta.url));
const PREFERENCES = {
  // A camera with a test picture, a microphone with a tone, and no questions about them.
  "media.navigator.streams.fake": true,
  "media.navigator.permission.disabled": true,
  // No requests of its own. Without DNS, a service that is missing here cannot be reached either.
  "network.dns.disabled": true,
  "network.trr.mode": 5,
  "network.proxy.type": 0,
  "network.captive-portal-service.enabled": false,
  "network.connectivity-service.enabled": false,
  "app.normandy.enabled": false,
  "app.update.disabledForTesting": true,
  "browser.newtabpage.enabled": false,
  "browser.region.network.url": "",
  "browser.safebrowsing.update.enabled": false,
  "datareporting.policy.dataSubmissionEnabled": false,
  "datareporting.usage.uploadEnabled": false,
  "dom.push.connection.enabled": false,
  "extensions.update.enabled": false,
  "media.gmp-manager.updateEnabled": false,
  "media.peerconnection.default_iceservers": "[]",
  "media.peerconnection.ice.obfuscate_host_addresses": false,
  "services.settings.server": "data:,#remote-settings-dummy/v1",
  "toolkit.telemetry.server": "",
};

export class FirefoxPage {
  #desktop = new Desktop();
  #requests;
  #waiting = new Map();
  #lastId = 0;
  #context;

  /** Starts the browser and opens `url`. `script` runs before the page's own. */
  static async open(url, script = "") {
    const page = new FirefoxPage();
    try {
      // Firefox runs no AudioContext without an output device.
      await page.#desktop.startAudio();
      await page.#connect(await page.#startFirefox());
      await page.call("session.new", { capabilities: {} });
      page.#context = (await page.call("browsingContext.getTree", {})).contexts[0].context;
      await page.call("script.addPreloadScript", { functionDeclaration: `() => { ${script} }` });
      await page.navigate(url);
    } catch (error) {
      await page.close();
      throw error;
    }
    return page;
  }

  /** Returns the URL of its remote control. */
  async #startFirefox() {
    const lines = Object.entries(PREFERENCES).map(([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});\n`);
    await writeFile(join(this.#desktop.home, "user.js"), lines.join(""));
    const command = ["firefox-esr", "--headless", "--no-remote", "--profile", this.#desktop.home, `--remote-debugging-port=${BROWSER_HOST.controlPort}`];
    // Without the last variable, Firefox ignores `services.settings.server`.
    const variables = { MOZ_CRASHREPORTER_DISABLE: "1", MOZ_REMOTE_SETTINGS_DEVTOOLS: "1" };
    const firefox = await this.#desktop.spawn(command, ["ignore", "ignore", "pipe"], variables);
    return within("Firefox listens", new Promise((resolve, reject) => {
      firefox.on("exit", (code) => reject(new Error(`firefox-esr ended with ${code}`)));
      createInterface({ input: firefox.stderr }).on("line", (line) => {
        if (line.startsWith("WebDriver BiDi listening")) resolve(line.split(" ").at(-1));
      });
    }));
  }

  /** Firefox accepts only clients on its own host, so a process there holds the connection. */
  async #connect(url) {
    const pipe = await this.#desktop.spawn([process.execPath, PIPE, `${url}/session`], ["pipe", "pipe", "inherit"]);
    createInterface({ input: pipe.stdout }).on("line", (line) => {
      const response = JSON.parse(line);
      this.#waiting.get(response.id)?.(response);
    });
    const fail = () => { for (const answer of this.#waiting.values()) answer({ error: "disconnected", message: "Firefox is gone" }); };
    this.#requests = pipe.on("exit", fail).stdin.on("error", fail);
  }

  navigate(url) { return this.call("browsingContext.navigate", { context: this.#context, url, wait: "complete" }); }

  /** Evaluates an expression in the page, as if after a click. Its value must be a primitive. */
  async eval(expression) {
    const target = { context: this.#context };
    const { result, exceptionDetails } = await this.call("script.evaluate", { expression, target, awaitPromise: true, userActivation: true });
    if (exceptionDetails) throw new Error(`${expression}: ${exceptionDetails.text}`);
    return result.value;
  }

  async call(method, params) {
    const id = ++this.#lastId;
    this.#requests.write(`${JSON.stringify({ id, method, params })}\n`);
    const { result, error, message } = await within(`${method} is answered`, new Promise((resolve) => this.#waiting.set(id, resolve)));
    this.#waiting.delete(id);
    if (error) throw new Error(`${method}: ${error}: ${message}`);
    return result;
  }

  close() { return this.#desktop.close(); }
}
