// The published figures are those of docs/benchmarks.json.

import { execFileSync } from "node:child_process";
import { test } from "node:test";

const run = (program, ...args) => execFileSync(program, args, { cwd: new URL("..", import.meta.url), env: { ...process.env, PYTHONPATH: "lab" }, stdio: "pipe" });

test("the pages and plots match the results", () => { run("dev/bench", "--check"); });

test("dev/bench measures, saves and renders", () => { run("python3", "-B", "-m", "unittest", "figures.test_figures"); });
