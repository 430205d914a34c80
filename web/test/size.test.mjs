import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";

test("the classroom page is below 150 KB compressed, for phones on slow links", () => {
  const { length } = gzipSync(readFileSync(new URL("../dist/index.html", import.meta.url)));
  assert.ok(length < 150_000, `${length} bytes`);
});
