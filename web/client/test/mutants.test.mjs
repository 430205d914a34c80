// Checks that the simulation catches a client with one wrong line.

import assert from "node:assert/strict";
import { cp, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { simulate } from "./simulation.mjs";

const DIST = fileURLToPath(new URL("../dist", import.meta.url));
const SEEDS = 150;

/** The mutation, the file, and the replaced text with its replacement. */
const MUTANTS = [
  ["repeats are delivered", "reader.js", "if (ev.seq <= this.seq)\n            return [];\n        this.skipped -= ev.seq - this.seq - 1;", ""],
  ["a resume skips a message", "reader.js", "{ seq: this.seq, log: this.log }", "{ seq: this.seq + 1, log: this.log }"],
  ["the position changes before the state is complete", "reader.js", "this.gap = gap;", "this.gap = gap; this.seq = gap.to;"],
  ["a part of the state replaces the previous one", "reader.js", "this.loading ??= new Map()", "this.loading = new Map()"],
  ["deletions are ignored", "reader.js", "state.delete(key)", "state.set(key, { revision, from, at, topic, body })"],
  ["a repeated message gets a new number", "outbox.js", "const n = item.n || this.n + 1", "const n = this.n + 1"],
  ["unanswered messages are not sent again", "outbox.js", "for (const item of this.items)\n            item.isInFlight = false;", ""],
  ["unused numbers are not filled", "outbox.js", "if (unused < n)", "if (false)"],
  ["temporary errors are final", "outbox.js", "if (TEMPORARY.has(error.error)) {\n            item.temporaryError", "if (false) {\n            item.temporaryError"],
  ["messages that may be committed are sent again in a new session", "outbox.js", "const sent = this.items.filter(({ n }) => n > 0);", "const sent = []; for (const item of this.items) item.n = 0;"],
  ["a silent edge is not suspected", "core.js", "link.deadline = this.now + this.rtt.limit(SUSPECT_MS, 2)", "link.deadline = Infinity"],
];

for (const [what, file, from, to] of MUTANTS) {
  test(what, async () => {
    const folder = await mkdtemp(join(tmpdir(), "longspan-mutant-"));
    try {
      await cp(DIST, folder, { recursive: true });
      await writeFile(join(folder, "package.json"), '{ "type": "module" }');
      const text = await readFile(join(folder, file), "utf8");
      assert.equal(text.split(from).length, 2, `${file} has this once: ${from}`);
      await writeFile(join(folder, file), text.replace(from, () => to));
      const { Core } = await import(pathToFileURL(join(folder, "core.js")).href);
      assert.throws(() => { for (let seed = 0; seed < SEEDS; seed++) simulate(Core, seed); }, `${SEEDS} seeds do not notice`);
    } finally {
      await rm(folder, { recursive: true });
    }
  });
}
