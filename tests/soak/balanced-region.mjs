// A region that `init` and `join` have made, behind a load balancer. Both are configured as in docs/operator/load-balancers.md.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { BINARY, within } from "../../web/client/test/backbone.mjs";

export const path = (name) => fileURLToPath(new URL(`../../${name}`, import.meta.url));
const tool = (name) => process.env[`LONGSPAN_TEST_${name.toUpperCase().replace("-", "_")}`] ?? execFileSync(path(`dev/${name}`), { encoding: "utf8" }).trim();
const MANUAL = readFileSync(path("docs/operator/load-balancers.md"), "utf8");
/** The balancer's source address, which no client has. */
const SOURCE = "127.0.0.2";
const responds = (url) => within(url, () => fetch(url).then(({ ok }) => ok, () => false));

/** The manual's block in this language, with these texts replaced. */
function example(language, replacements) {
  return Object.entries(replacements).reduce((text, [from, to]) => {
    assert.ok(text.includes(from), `the manual has no ${from}`);
    return text.replaceAll(from, () => to);
  }, MANUAL.split(`\`\`\`${language}\n`)[1].split("```")[0]);
}

/** The settings of a TOML text, as the variables that Ansible writes. */
function variables(toml) {
  return Object.fromEntries(toml.split(/^\[/m).flatMap((section) => [...section.matchAll(/^(\w+) = (?:\[?"(.*)"|(\d+))/gm)]
    .map(([, key, text, number]) => [`LONGSPAN_${section.split("]")[0]}_${key}`.toUpperCase(), text ?? number])));
}

async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

export class Region {
  directory = mkdtempSync(join(tmpdir(), "longspan-balancer-"));
  pem = join(this.directory, "class.pem");
  #processes = [];

  /** `balancer` is haproxy or nginx. The edges ask `webhook` about each user. */
  static async start(t, balancer, webhook) {
    const it = new Region();
    t.after(() => it.#stop());
    it.free = await freeAddresses(20);
    [it.https, it.rtmp, it.rtmps, it.grpc, it.api] = it.free.splice(0, 5);
    const request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=class -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -keyout -";
    writeFileSync(it.pem, execFileSync("openssl", request.split(" "), { stdio: "pipe" }));
    process.env.SSL_CERT_FILE = it.pem;
    await it.#node("controller", "controller", {
      LONGSPAN_CONTROLLER_GRPC_LISTEN: it.grpc, LONGSPAN_CONTROLLER_GRPC_URL: `https://${it.grpc}`,
      LONGSPAN_CONTROLLER_HTTP_LISTEN: it.api, LONGSPAN_CONTROLLER_HTTPS_LISTEN: it.free.pop(),
    });
    const relay = it.free.pop();
    await it.#node("relay", "relay", { LONGSPAN_QUIC_LISTEN: relay, LONGSPAN_QUIC_ADVERTISE: relay });
    const addresses = { "/etc/ssl/private/class.pem": it.pem };
    it.edges = [];
    for (const n of [1, 2]) {
      const [http, rtmp, quic, webrtc] = it.free.splice(0, 4);
      Object.assign(addresses, { [`10.0.1.${n}:8080`]: http, [`10.0.1.${n}:1935`]: rtmp });
      it.edges.push(await it.#node("edge", `edge-${n}`, {
        ...variables(example("toml", { "class.example.org/edge-1": `${it.https}/edge-${n}`, "class.example.org:1935": it.rtmp, "10.0.0.2": SOURCE })),
        LONGSPAN_HTTP_LISTEN: http, LONGSPAN_RTMP_LISTEN: rtmp, LONGSPAN_QUIC_LISTEN: quic, LONGSPAN_WEBRTC_LISTEN: webrtc, LONGSPAN_AUTH_WEBHOOK: webhook,
      }));
    }
    it[balancer](addresses);
    return it;
  }

  /** An operator's command. */
  longspan(...args) {
    return execFileSync(BINARY, ["--controller", `http://${this.api}`, "--token-file", "controller/admin-token", ...args], { cwd: this.directory, encoding: "utf8" });
  }

  /** The balancer's log of requests, each as "STATUS METHOD PATH". */
  requests() { return readFileSync(join(this.directory, "balancer.log"), "utf8").match(/(?<=^request ).*/gm); }

  haproxy(addresses) {
    writeFileSync(join(this.directory, "haproxy.cfg"), example("haproxy", {
      ...addresses, "bind :443": `bind ${this.https}`, "bind :1935": `bind ${this.rtmp}`, "bind :1936": `bind ${this.rtmps}`,
      "user haproxy": "maxconn 400", "group haproxy": "", "defaults": `defaults\nsource ${SOURCE}`,
      "listen https\n    mode http": 'listen https\nmode http\nlog stdout format raw daemon\nlog-format "request %ST %HM %HPO %s %ts"',
    }));
    this.#spawn("balancer", tool("haproxy"), ["-db", "-f", "haproxy.cfg"]);
  }

  nginx(addresses) {
    const temporary = ["client_body", "fastcgi", "proxy", "scgi", "uwsgi"].map((it) => `${it}_temp_path temp;`).join(" ");
    writeFileSync(join(this.directory, "nginx.conf"), example("nginx", {
      ...addresses, "listen 443": `listen ${this.https}`, "listen 1935": `listen ${this.rtmp}`, "listen 1936": `listen ${this.rtmps}`,
      "modules/ngx_stream_module.so": tool("nginx-stream"), "user www-data;": "daemon off; master_process off; pid nginx.pid;",
      "proxy_connect_timeout": `proxy_bind ${SOURCE}; proxy_connect_timeout`,
      "access_log off;": `log_format short "request $status $request_method $uri"; access_log balancer.log short; ${temporary}`,
    }));
    this.#spawn("balancer", tool("nginx"), ["-e", "stderr", "-p", this.directory, "-c", "nginx.conf"]);
  }

  async #node(role, name, settings) {
    const env = { ...process.env, ...settings, LONGSPAN_ADMIN_LISTEN: this.free.pop() };
    const token = () => JSON.parse(this.longspan("token", "create", "--role", role, "--region", "sg", "-o", "json")).token;
    const command = role === "controller" ? ["init"] : ["join", `https://${this.grpc}`, "--token", token(), "--name", name];
    execFileSync(BINARY, [...command, "--advertise", "127.0.0.1", "--data-dir", join(this.directory, name)], { env, stdio: "pipe" });
    let running;
    const start = () => {
      running = this.#spawn(name, BINARY, [role, "--config", `${name}/config.toml`], env);
      return responds(`http://${env.LONGSPAN_ADMIN_LISTEN}/readyz`);
    };
    await start();
    return {
      name,
      async restart() {
        running.kill("SIGTERM");
        assert.deepEqual(await within(`${name} stops`, once(running, "exit")), [0, null]);
        await start();
      },
    };
  }

  #spawn(name, program, args, env) {
    const log = openSync(join(this.directory, `${name}.log`), "a");
    const child = spawn(program, args, { cwd: this.directory, env, stdio: ["ignore", log, log] });
    this.#processes.push(child);
    return child;
  }

  async #stop() {
    await Promise.all(this.#processes.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    delete process.env.SSL_CERT_FILE;
    if (!process.env.LONGSPAN_TEST_VERBOSE) rmSync(this.directory, { recursive: true, force: true });
  }
}
