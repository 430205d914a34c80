// A controller, a relay and an edge as `init` and `join` make them. They take their default ports, so they need a network of their own.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { BINARY, within } from "../backbone.mjs";

/** Any other variable of Longspan would be a setting. */
const ENVIRONMENT = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("LONGSPAN_")));

export class DefaultNodes {
  #directory = mkdtempSync(join(tmpdir(), "longspan-nodes-"));
  #processes = [];
  /** The controller's directory, which has the signing keys. */
  data = join(this.#directory, "controller");

  /** They advertise `address`, and end with `t`. */
  static async start(t, address) {
    const it = new DefaultNodes();
    t.after(() => it.#stop());
    await it.#add("controller", "init", "--advertise", address);
    for (const role of ["relay", "edge"]) {
      const { token } = await it.json("token", "create", "--role", role, "--region", "sg");
      await it.#add(role, "join", `https://${address}:7440`, "--token", token, "--advertise", address);
    }
    return Object.assign(it, { http: it.#setting("edge", "http", "public_url"), rtmp: it.#setting("edge", "rtmp", "public_url") });
  }

  /** An operator's command. */
  longspan(...args) { return longspan(this.data, args); }

  async json(...args) { return JSON.parse(await this.longspan(...args, "-o", "json")); }

  async #add(role, ...command) {
    const directory = join(this.#directory, role);
    await longspan(directory, command);
    const stdio = process.env.LONGSPAN_TEST_VERBOSE ? "inherit" : "ignore";
    this.#processes.push(spawn(BINARY, [role, "--config", join(directory, "config.toml")], { env: ENVIRONMENT, stdio }));
    const readiness = `http://${this.#setting(role, "admin", "listen")}/readyz`;
    await within(`the ${role} is ready`, () => fetch(readiness).then(({ ok }) => ok, () => false));
  }

  #setting(role, section, key) {
    const config = readFileSync(join(this.#directory, role, "config.toml"), "utf8");
    return new RegExp(`^${key} = "(.*)"`, "m").exec(config.split(`[${section}]\n`)[1])[1];
  }

  async #stop() {
    await Promise.all(this.#processes.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 5 });
  }
}

async function longspan(directory, args) {
  const { stdout } = await promisify(execFile)(BINARY, [...args, "--data-dir", directory], { env: ENVIRONMENT });
  return stdout;
}
