// The processes of one browser on the browsers' host, with a temporary home directory.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { within } from "./backbone.mjs";
import { BROWSER_HOST } from "./browser-host.mjs";

export class Desktop {
  home = mkdtempSync(join(tmpdir(), "longspan-desktop-"));
  #environment = { ...process.env, HOME: this.home, XDG_RUNTIME_DIR: this.home };
  #processes = [];

  async spawn(command, stdio, variables = {}) {
    const [program, ...args] = [...BROWSER_HOST.wrapper, ...command];
    const child = spawn(program, args, { stdio, env: { ...this.#environment, ...variables } });
    await once(child, "spawn");
    this.#processes.push(child);
    return child;
  }

  /** Gives later processes an audio output that discards everything. */
  async startAudio() {
    const socket = join(this.home, "audio");
    const modules = ["--load=module-null-sink", `--load=module-native-protocol-unix socket=${socket}`];
    await this.spawn(["pulseaudio", "-n", "--exit-idle-time=-1", "--use-pid-file=no", "--realtime=no", "--high-priority=no", ...modules], "ignore");
    await within("PulseAudio listens", () => existsSync(socket));
    this.#environment.PULSE_SERVER = `unix:${socket}`;
  }

  /** Returns a function that tells whether the audio output is playing more than silence. */
  async monitorAudio() {
    const recorder = await this.spawn(["parec", "--device=null.monitor", "--format=u8", "--latency-msec=100"], ["ignore", "pipe", "ignore"]);
    let isAudible = false;
    recorder.stdout.on("data", (samples) => { isAudible = samples.some((sample) => Math.abs(sample - 128) > 2); });
    return () => isAudible;
  }

  /** Gives later processes a virtual screen. It has only an abstract socket, which belongs to the host's network namespace. */
  async startDisplay() {
    const server = await this.spawn(["Xvfb", "-displayfd", "1", "-nolisten", "unix", "-screen", "0", "800x600x24"], ["ignore", "pipe", "ignore"]);
    this.#environment.DISPLAY = `:${parseInt(await within("Xvfb listens", once(server.stdout, "data")), 10)}`;
  }

  async close() {
    for (const child of this.#processes.reverse()) if (child.kill("SIGKILL")) await once(child, "exit");
    await rm(this.home, { recursive: true, force: true, maxRetries: 5 });
  }
}
