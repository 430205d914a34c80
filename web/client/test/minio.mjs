// MinIO as the store of a backbone.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { within } from "./backbone.mjs";
import { freePort } from "./ports.mjs";

/** Its files are in the backbone's directory. `objects` lists the bucket. */
export async function useMinio(backbone, country, undo) {
  const address = `127.0.0.1:${await freePort()}`;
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
  backbone.longspan("recording", "store", "set", "main", "--endpoint", `http://${address}`, "--bucket", "lessons", "--country", country,
    "--access-key", "longspan", "--secret-key-file", join(folder, "secret"));
  const objects = async () => (await readdir(bucket, { recursive: true }).catch(() => ["changing/xl.meta"])).filter((file) => file.endsWith("/xl.meta")).map((file) => file.slice(0, -8));
  /** What MinIO keeps about an object, in its own format. */
  const describe = (key) => readFile(join(bucket, key, "xl.meta"), "latin1");
  return { objects, describe, s3: { endpoint: `http://${address}`, bucket: "lessons", access_key: "longspan", secret } };
}
