// MinIO as the store of a backbone.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, readdir, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { join } from "node:path";
import { within } from "./backbone.mjs";

/** Its files are in the backbone's directory. `objects` lists the bucket. */
export async function useMinio(backbone, country, undo) {
  const probe = createServer().listen(0, "127.0.0.1");
  await once(probe, "listening");
  const address = `127.0.0.1:${probe.address().port}`;
  await new Promise((resolve) => probe.close(resolve));
  const [folder, secret] = [join(backbone.data, "minio"), "a-secret-for-tests"];
  await mkdir(folder);
  const env = { MINIO_ROOT_USER: "longspan", MINIO_ROOT_PASSWORD: secret, MINIO_UPDATE: "off", MINIO_BROWSER: "off", MINIO_CALLHOME_ENABLE: "off", HOME: folder, PATH: process.env.PATH };
  const minio = spawn(process.env.LONGSPAN_TEST_MINIO ?? "minio", ["server", "--quiet", "--address", address, join(folder, "data")], { env, stdio: "ignore" });
  await once(minio, "spawn");
  undo.push(() => minio.kill("SIGKILL") && once(minio, "exit"));
  await within("MinIO is ready", () => fetch(`http://${address}/minio/health/cluster`).then(({ ok }) => ok, () => false));
  const bucket = join(folder, "data", "lessons");
  await mkdir(bucket);
  await writeFile(join(folder, "secret"), secret);
  const json = (...args) => JSON.parse(backbone.longspan(...args, "-o", "json"));
  const setIn = (code) => json("recording", "store", "set", "main", "--endpoint", `http://${address}`, "--bucket", "lessons", "--country", code,
    "--access-key", "longspan", "--secret-key-file", join(folder, "secret"));
  // The leader gives an edge a store only after it has polled that edge. It then lets the one in the store's country test it.
  for (const edge of json("node", "ls").filter(({ role }) => role === "edge")) {
    await within(`${edge.id} can use a store`, () => setIn(edge.country).tested_by === edge.id);
  }
  setIn(country);
  const objects = async () => (await readdir(bucket, { recursive: true }).catch(() => ["changing/xl.meta"])).filter((file) => file.endsWith("/xl.meta")).map((file) => file.slice(0, -8));
  return { objects };
}
