// Longspan as the server: two edges with HTTPS, and the classroom page. By default, users prefer the edge on port 443.

import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Backbone, within } from "../../web/client/test/backbone.mjs";
import { click } from "../../web/client/test/classroom-page.mjs";
import { tokenOf } from "../../web/client/test/tokens.mjs";
import { linkOptions, SERVER } from "./network.mjs";

const TLS_PORTS = { hk: 443, sg: 8443 };
const urlOf = (region) => new URL(`https://${SERVER}:${TLS_PORTS[region]}`).origin;

export async function start({ cert, key }, undo) {
  const backbone = await Backbone.start(Object.keys(TLS_PORTS), "--listen", SERVER);
  undo.push(() => backbone.stop());
  const urls = [];
  for (const [region, port] of Object.entries(TLS_PORTS)) {
    const { id, http } = backbone.edge(region);
    const file = join(backbone.data, "nodes", id, "config.toml");
    const url = urlOf(region);
    const config = (await readFile(file, "utf8")).replace(`public_url = "${http}"`, `public_url = "${url}"\ntls_listen = "${SERVER}:${port}"\nallow_plain = true`);
    // The controller does not trust the certificate, so it must not check the URL.
    await writeFile(file, `${config}\n[public_tls]\ncert = "${cert}"\nkey = "${key}"\n[steering]\ncheck_url = false\n`);
    backbone.longspan("lab", "node", "restart", id);
    urls.push(url);
  }
  const listed = () => fetch(`${backbone.edge("hk").http}/edges`).then((response) => response.json()).catch(() => []);
  await within("both edges are listed", async () => (await listed()).filter(({ http }) => urls.includes(http)).length === urls.length);

  return {
    tlsPort: TLS_PORTS.hk,
    async url(role, room, via, region = "hk") {
      const token = await tokenOf(backbone, role === "teacher" ? "ms-li" : "anna", undefined, { room });
      return `${urlOf(region)}/classroom/${room}?token=${token}${via === "plain" ? "" : `&via=${via}`}`;
    },
    ingest: async (room, region = "hk") => `${backbone.edge(region).rtmp}/live/${room}/teacher?token=${await tokenOf(backbone, "ms-li", undefined, { room })}`,
    setBorder: (border) => backbone.longspan("lab", "link", "degrade", "hk", "sg", ...linkOptions(border)),
    removeBorder: () => backbone.longspan("lab", "link", "restore", "hk", "sg"),
    prepare: (teacher) => click(teacher, "#teach"),
    publish: (teacher) => click(teacher, "#go"),
    listen: (student) => student.eval(`document.getElementById("unmute").click()`),
  };
}
