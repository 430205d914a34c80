// Janus as the server: its VideoRoom plug-in, behind an HTTPS proxy that also serves `janus.html`.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { request } from "node:http";
import { createServer } from "node:https";
import { join } from "node:path";
import { within } from "../../web/client/test/backbone.mjs";
import { SERVER } from "./network.mjs";

const [TLS_PORT, API_PORT] = [9443, 8088];
const disabled = (names) => `disable = "${names.split(" ").map((name) => `libjanus_${name}.so`)}"`;

const CONFIGS = {
  janus: `general: { session_timeout = 0 }
    nat: { ice_lite = true  ice_tcp = true  ignore_mdns = true }
    plugins: { ${disabled("audiobridge duktape echotest lua nosip recordplay sip streaming textroom videocall voicemail")} }
    transports: { ${disabled("mqtt nanomsg pfunix rabbitmq websockets")} }`,
  "janus.transport.http": `general: { base_path = "/janus"  http = true  ip = "127.0.0.1"  port = ${API_PORT} }`,
  "janus.plugin.videoroom": "general: { string_ids = true }",
};

export async function start({ cert, key, directory }, undo) {
  const configs = join(directory, "janus");
  await mkdir(configs);
  for (const [name, text] of Object.entries(CONFIGS)) await writeFile(join(configs, `${name}.jcfg`), text);
  const janus = spawn("janus", ["--configs-folder", configs], { stdio: "ignore" });
  undo.push(() => janus.kill("SIGKILL"));
  await within("Janus responds", () => fetch(`http://127.0.0.1:${API_PORT}/janus/info`).then(({ ok }) => ok, () => false));

  const page = await readFile(new URL("janus.html", import.meta.url));
  const proxy = createServer({ cert: await readFile(cert), key: await readFile(key) }, (incoming, outgoing) => {
    if (!incoming.url.startsWith("/janus")) return outgoing.writeHead(200, { "content-type": "text/html" }).end(page);
    const { method, url: path, headers } = incoming;
    const upstream = request({ host: "127.0.0.1", port: API_PORT, method, path, headers }, (response) => response.pipe(outgoing.writeHead(response.statusCode)));
    outgoing.on("close", () => upstream.destroy());
    incoming.pipe(upstream.on("error", () => outgoing.destroy()));
  });
  await once(proxy.listen(TLS_PORT, SERVER), "listening");
  undo.push(() => proxy.close().closeAllConnections());

  return {
    tlsPort: TLS_PORT,
    url: (_role, room) => `https://${SERVER}:${TLS_PORT}/?${room}`,
    prepare: (teacher) => teacher.eval("ready"),
    publish: (teacher) => teacher.eval("void publish()"),
    listen: (student) => student.eval("void subscribe()"),
  };
}
