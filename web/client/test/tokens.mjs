// The tokens of docs/developer/classroom.md, as they stand there.

import { createHmac } from "node:crypto";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

const DOC = new URL("../../../docs/developer/classroom.md", import.meta.url);

/** A JWT (RFC 7515, HS256) with the claims of "anna" or "ms-li", for the member `sub`. `video` overrides grants, `more` other claims. */
export async function tokenOf(backbone, example, sub = example, video = {}, more = {}) {
  const [, id, secret] = /^(\S+) = "(.+)"$/m.exec(await readFile(join(backbone.data, "jwt-keys.toml"), "utf8"));
  const examples = [...(await readFile(DOC, "utf8")).matchAll(/```json\n(\{"sub"[^`]*)```/g)].map(([, json]) => JSON.parse(json));
  const [documented, iat] = [examples.find((it) => it.sub === example), Date.now() / 1_000];
  const claims = { ...documented, sub, iat, exp: Math.floor(iat) + 3_600, video: { ...documented.video, ...video }, ...more };
  return sign(claims, secret, id);
}

/** A JWT with any claims. Without `kid`, the claim `iss` names the key. */
export function sign(claims, secret, kid) {
  const part = (it) => Buffer.from(JSON.stringify(it)).toString("base64url");
  const text = `${part({ alg: "HS256", typ: "JWT", kid })}.${part(claims)}`;
  return `${text}.${createHmac("sha256", secret).update(text).digest("base64url")}`;
}
