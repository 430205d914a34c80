// Where browsers run: on the distant host of `dev/browser-tests`, or else on this one.

import { spawnSync } from "node:child_process";
import { dirname, join } from "node:path";

const { LONGSPAN_BIN, LONGSPAN_TEST_BROWSER_LAB } = process.env;

/**
 * `wrapper` is the command that runs another one there, `controlPort` a port of its own loopback interface (0: any), and
 * `minRttMs` the least RTT from there to the servers of a test. `address` is its own, and `serverAddress` reaches them as 127.0.0.1 does.
 */
export const BROWSER_HOST = LONGSPAN_TEST_BROWSER_LAB
  ? { wrapper: ["env", `LONGSPAN_LAB_SOCKET=${LONGSPAN_TEST_BROWSER_LAB}`, join(dirname(LONGSPAN_BIN), "longspan-bench"), "lab", "exec", "browser", "--"], controlPort: 9222, minRttMs: 150, address: "10.77.0.2", serverAddress: "10.77.0.1" }
  : { wrapper: [], controlPort: 0, minRttMs: 0, address: null, serverAddress: null };

/** Runs the test file `file` under `dev/browser-tests` and exits, unless this process is there already. */
export function enterBrowserNetwork(file) {
  if (BROWSER_HOST.address) return;
  const { NODE_TEST_CONTEXT: _, ...env } = process.env;
  const script = join(import.meta.dirname, "../../../dev/browser-tests");
  process.exit(spawnSync(script, ["--test-reporter=spec", file], { env, stdio: "inherit" }).status ?? 1);
}
