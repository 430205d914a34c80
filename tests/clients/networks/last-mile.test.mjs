// A student behind a slow or a narrow link hears the teacher.

import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { ASSERTS_PUNCTUALITY, BINARY } from "../../../web/client/test/backbone.mjs";

const SCRIPT = fileURLToPath(new URL("../../../dev/last-mile", import.meta.url));
/** The percentage of speech below which the script fails. A debug build stays below the aim of 98 %. */
const LEAST_HEARD = ASSERTS_PUNCTUALITY ? "85" : "1";

test("speech arrives over the last mile", (t) => {
  const args = ["--binary", BINARY, "--seconds", "8", "--min-heard", LEAST_HEARD, "rtt-300", "rate-500"];
  t.diagnostic(execFileSync(SCRIPT, args, { encoding: "utf8" }));
});
