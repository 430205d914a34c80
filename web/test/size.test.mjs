import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";

const [page, script] = ["index.html", "classroom.js"].map((file) => gzipSync(readFileSync(new URL(`../dist/${file}`, import.meta.url))).length);

test("the classroom page and its script are below 150 KB compressed, for phones on slow links", () => {
  assert.ok(page + script < 150_000, `${page + script} bytes`);
});

test("the page alone fits TCP's first ten segments", () => {
  assert.ok(page < 13_500, `${page} bytes`);
});
