// A headless Chromium, told what to do over its DevTools protocol.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { within } from "./backbone.mjs";
import { BROWSER_HOST } from "./browser-host.mjs";

export class Page {
  /** The requests in flight, shared by the browser's pages. */
  #calls = { last: 0, waiting: new Map() };
  #session;
  #pipe;
  /** Is called with the events of all of the browser's pages, if this is its first. */
  onEvent = () => {};

  /** Starts the browser and opens `url`. `script` runs before the page's own. `wrapper`: a command that runs the browser. */
  static async open(url, size = "1280,800", script = "", { wrapper = BROWSER_HOST.wrapper, flags = [], cameraFps = 5 } = {}) {
    const page = new Page();
    page.profile = await mkdtemp(join(tmpdir(), "longspan-chromium-"));
    const [program, ...args] = [...wrapper, "chromium", ...flags];
    page.process = spawn(program, [
      ...args,
      "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--mute-audio",
      "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage",
      // The address bar's own pages take seconds of processor time for each window.
      "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
      // A camera with a test picture, a microphone that beeps, and no questions about them.
      `--use-fake-device-for-media-stream=fps=${cameraFps}`, "--use-fake-ui-for-media-stream", "--allow-loopback-in-peer-connection",
      // Edges with TLS have self-signed certificates.
      "--ignore-certificate-errors",
      "--remote-debugging-pipe", `--window-size=${size}`, `--user-data-dir=${page.profile}`,
    ], { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
    page.ended = new Promise((resolve) => page.process.on("exit", resolve));
    try {
      await once(page.process, "spawn");
      const [, , , requests, responses] = page.process.stdio;
      page.#pipe = requests;
      let rest = "";
      responses.setEncoding("utf8").on("data", (text) => {
        const messages = (rest + text).split("\0");
        rest = messages.pop();
        for (const message of messages) page.#answered(JSON.parse(message));
      });
      const fail = ({ message }) => { for (const id of [...page.#calls.waiting.keys()]) page.#answered({ id, error: { message } }); };
      for (const pipe of [requests, responses]) pipe.on("error", fail);
      page.process.on("exit", () => fail(new Error("chromium has exited")));
      await page.#attach(url, script, false);
    } catch (error) {
      await page.close();
      throw error;
    }
    return page;
  }

  /** Opens another window of the same browser, which ends with this page. `isSeparate`: with its own cache and connections. */
  async window(url, script = "", isSeparate = false) {
    const page = new Page();
    page.#pipe = this.#pipe;
    page.#calls = this.#calls;
    await page.#attach(url, script, true, isSeparate ? await page.call("Target.createBrowserContext") : {});
    return page;
  }

  async #attach(url, script, newWindow, context) {
    const { targetId } = await this.call("Target.createTarget", { url: script ? "about:blank" : url, ...(newWindow && { newWindow }), ...context });
    this.#session = (await this.call("Target.attachToTarget", { targetId, flatten: true })).sessionId;
    if (!script) return;
    await this.call("Page.enable");
    await this.call("Page.addScriptToEvaluateOnNewDocument", { source: script });
    await this.call("Page.navigate", { url });
  }

  /** Evaluates an expression in the page. */
  async eval(expression) {
    const { result, exceptionDetails } = await this.call("Runtime.evaluate", { expression, returnByValue: true, awaitPromise: true });
    if (exceptionDetails) throw new Error(`${expression}: ${exceptionDetails.exception?.description ?? exceptionDetails.text}`);
    return result.value;
  }

  /** "minimized": the page is out of sight; "normal": it is seen again. */
  async turn(windowState) {
    const { windowId } = await this.call("Browser.getWindowForTarget");
    await this.call("Browser.setWindowBounds", { windowId, bounds: { windowState } });
    await within("the page knows it", () => this.eval(`document.hidden === ${windowState === "minimized"}`));
  }

  /** A PNG of what is seen. */
  async screenshot() { return Buffer.from((await this.call("Page.captureScreenshot", { format: "png" })).data, "base64"); }

  call(method, params) {
    const id = ++this.#calls.last;
    const answer = new Promise((resolve, reject) => this.#calls.waiting.set(id, { resolve, reject }));
    this.#pipe.write(`${JSON.stringify({ id, method, params, ...(this.#session && { sessionId: this.#session }) })}\0`);
    return within(`${method} is answered`, answer);
  }

  #answered({ id, result, error, method, params }) {
    if (method) this.onEvent(method, params);
    const waiting = this.#calls.waiting.get(id);
    this.#calls.waiting.delete(id);
    if (error) waiting?.reject(new Error(error.message));
    else waiting?.resolve(result);
  }

  async close() {
    this.#pipe?.destroy();
    if (this.process.exitCode === null && this.process.signalCode === null && this.process.pid) {
      this.process.kill("SIGKILL");
      await this.ended;
    }
    await rm(this.profile, { recursive: true, force: true, maxRetries: 5 });
  }
}
