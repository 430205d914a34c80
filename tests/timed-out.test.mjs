// CI may run a test again after a timeout, and never after a wrong value.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const SCRIPT = fileURLToPath(new URL("../dev/timed-out", import.meta.url));
const [TIMEOUT, WRONG] = ["not within 60s: a viewer", "assertion `left == right` failed: not within 1"];

const panic = (message) => `\nthread 'a' (7) panicked at tests/src/lib.rs:1:1:\n${message}\n`;
const rust = (...messages) => `<testcase classname="bin" name="a"><failure/><system-err>${messages.map(panic).join("")}</system-err></testcase>`;
const retried = (...cases) => judge(`<testsuites><testcase name="passed"/>${cases.join("")}</testsuites>`);

function judge(input) {
  const { status, stdout, stderr } = spawnSync("sh", ["-c", 'cat | "$0" /dev/stdin', SCRIPT], { input, encoding: "utf8" });
  assert.equal(stderr, "");
  return status === 0 && stdout;
}

test("a wait that has timed out is retried", () => {
  assert.equal(retried(rust(TIMEOUT)), "bin a\n");
  assert.equal(retried(rust("a message in time: Elapsed(())")), "bin a\n");
  assert.equal(retried(rust("it has failed in its namespace:", TIMEOUT)), "bin a\n");
});

test("a wrong value, a crash, and many timeouts are not", () => {
  for (const cases of [[], [rust()], [rust(WRONG)], [rust(WRONG, TIMEOUT)], [rust(TIMEOUT), rust(WRONG)], Array(4).fill(rust(TIMEOUT))]) {
    assert.equal(retried(...cases), false, String(cases));
  }
});

test("the timeout of a subtest is retried unless its parent finds a wrong value", () => {
  for (const [rest, expected] of [["", "child\n"], ["assert.equal(1, 2)", false]]) {
    const source = `require("node:test")("parent", async (t) => { await t.test("child", () => { throw new Error("${TIMEOUT}"); }); ${rest} })`;
    const { stdout } = spawnSync(process.execPath, ["--test-reporter=tap", "-e", source], { env: {}, encoding: "utf8" });
    assert.equal(judge(stdout), expected, stdout);
  }
});
