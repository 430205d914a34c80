// A backbone with a tenant, and LiveKit's SDKs around it. Everything ends with the test.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect, createServer as createTcpServer } from "node:net";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { Backbone, within } from "../../../web/client/test/backbone.mjs";
import { Page } from "../../../web/client/test/chromium.mjs";
import { sign } from "../../../web/client/test/tokens.mjs";
import { build } from "../../../web/node_modules/esbuild/lib/main.js";

const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
const SDKS = process.env.LONGSPAN_TEST_LIVEKIT ?? execFileSync(path("../../../dev/livekit"), { encoding: "utf8" }).trim();
export const json = JSON.stringify;
const chromium = (url) => Page.open(url, "1280,800", "", { flags: ["--autoplay-policy=no-user-gesture-required", "--ignore-certificate-errors"] });

/** Serves on a free port of loopback, and returns its URL. */
export async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => { server.close(); server.closeAllConnections?.(); });
  return `http://127.0.0.1:${server.address().port}`;
}

/** Waits until each counter has grown by `count`. `read` returns all by name. */
export async function grows(read, names, count = 10) {
  const before = await read();
  for (const name of names) {
    let least = before[name] ?? 0;
    await within(`${name} plays`, async () => {
      const now = (await read())[name] ?? 0;
      least = Math.min(least, now);
      return now >= least + count;
    });
  }
}

export class World {
  static async start(t, regions, ...options) {
    process.env.LONGSPAN_CONTROLLER_OUTBOUND_ALLOW = "127.0.0.1/32";
    const backbone = await Backbone.start(regions, ...options);
    t.after(() => backbone.stop());
    const world = Object.assign(new World(), { backbone, longspan: (...args) => backbone.longspan(...args) });
    world.key = world.tenant("school");
    world.python = python(t);
    return world;
  }

  /** Creates a tenant, and returns its key. */
  tenant(name) {
    this.longspan("tenant", "create", name);
    return JSON.parse(this.longspan("key", "create", "--tenant", name, "-o", "json"));
  }

  url(region) { return this.backbone.edge(region).http.replace("http", "ws"); }

  token(room, sub, video = {}, claims = {}, key = this.key) {
    const now = Date.now() / 1_000;
    const all = { iss: key.id, sub, name: sub.toUpperCase(), iat: now, exp: Math.floor(now) + 3_600, video: { room, roomJoin: true, ...video }, ...claims };
    return sign(all, key.secret);
  }

  /** A Python client, which expressions know as `name`. It leaves with `t`. */
  async join(t, name, url, token, options = {}) {
    await this.python(`join(${json(name)}, ${json(url)}, ${json(token)}, **${json(options)})`);
    t.after(() => this.python(`${name}.leave()`));
  }

  plays(name, ...tracks) { return grows(() => this.python(`${name}.frames`), tracks); }

  /** Waits until a Python expression has this value. */
  async becomes(expression, value) {
    let last;
    await within(expression, async () => json(last = await this.python(expression)) === json(value)).catch(() => assert.deepEqual(last, value));
  }

  /** A method of RoomService, called by livekit-api. */
  call(region, method, fields, key = this.key) {
    const { http } = this.backbone.edge(region);
    return this.python(`call(${json(http)}, ${json(key.id)}, ${json(key.secret)}, ${json(method)}, **${json(fields).replace(/"data":(".*?")/, '"data":b$1')})`);
  }

  /** Publishes like OBS without B-frames. */
  encoder(t, region, room, stream, identity) {
    const target = `${this.backbone.edge(region).rtmp}/live/${room}/${stream}?token=${this.token(room, identity)}`;
    const options = "-v error -re -f lavfi -i testsrc2=size=320x180:rate=10 -f lavfi -i sine=sample_rate=48000 -c:v libx264 -preset ultrafast -g 10 -pix_fmt yuv420p -c:a aac -f flv";
    const ffmpeg = spawn("ffmpeg", [...options.split(" "), target], { stdio: "ignore" });
    t.after(() => ffmpeg.kill("SIGKILL"));
  }

  /** One address for several edges, as a load balancer without health checks: the first edge of `regions` that accepts. */
  async balancer(t, regions) {
    const balancer = { regions, sockets: new Set(), cut: () => balancer.sockets.forEach((socket) => socket.resetAndDestroy()) };
    const pass = (client, [region, ...others]) => {
      if (!region) return client.destroy();
      const edge = connect({ port: new URL(this.url(region)).port, host: "127.0.0.1", noDelay: true });
      edge.once("error", () => pass(client, others)).once("connect", () => {
        edge.removeAllListeners("error").on("error", () => {}).on("close", () => client.end());
        client.on("close", () => edge.destroy()).pipe(edge).pipe(client);
      });
    };
    const accept = (client) => {
      balancer.sockets.add(client.on("error", () => {}).on("close", () => balancer.sockets.delete(client)));
      pass(client, balancer.regions);
    };
    t.after(balancer.cut);
    return Object.assign(balancer, { url: (await listen(t, createTcpServer({ noDelay: true }, accept))).replace("http", "ws") });
  }

  /** A browser with page.jsx. */
  async page(t, query = "", open = chromium) {
    const { outputFiles } = await build({ entryPoints: [path("page.jsx")], bundle: true, write: false, outdir: "/", jsx: "automatic", nodePaths: [`${SDKS}/node_modules`], define: { "process.env.NODE_ENV": '"production"' } });
    const html = '<!doctype html><meta charset="utf-8"><link rel="stylesheet" href="page.css"><body style="margin: 0"><script src="page.js"></script>';
    const url = await listen(t, createServer((request, response) => {
      const file = outputFiles.find(({ path }) => path === request.url);
      if (!file) response.setHeader("content-type", "text/html");
      response.end(file?.contents ?? html);
    }));
    const page = await open(`${url}/?${query}`);
    t.after(() => page.close());
    await within("the page is loaded", () => page.eval("Boolean(window.livekit)"));
    return Object.assign(page, { url, plays: (...tracks) => grows(async () => JSON.parse(await page.eval("decoded().then(JSON.stringify)")), tracks) });
  }
}

/** Starts sdk.py, and returns a function that evaluates an expression there. */
export function python(t) {
  const child = spawn(`${SDKS}/bin/python`, [path("sdk.py")], { stdio: ["pipe", "pipe", process.env.LONGSPAN_TEST_VERBOSE ? "inherit" : "ignore"] });
  t.after(() => child.kill("SIGKILL"));
  const waiting = [];
  createInterface({ input: child.stdout }).on("line", (line) => {
    const { id, value, error } = line.startsWith('{"id"') ? JSON.parse(line) : {};
    if (id !== undefined) waiting[id](error ? Promise.reject(new Error(error)) : value);
  });
  return (expression) => within(expression.slice(0, 200), new Promise((resolve) => child.stdin.write(`${json([waiting.push(resolve) - 1, expression])}\n`)));
}
