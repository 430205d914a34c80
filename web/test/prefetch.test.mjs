import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { fetchPrefetched, prefetch } = await load("shared/prefetch.ts");

test("a prefetched response is used once, and a failed request is repeated", async (t) => {
  let requests = 0;
  t.mock.method(globalThis, "fetch", async () => {
    if (++requests === 2) throw new TypeError("failed to fetch");
    return Response.json(requests);
  });
  const get = async (url) => (await fetchPrefetched(url, {})).json();
  prefetch(["works", "fails"]);
  assert.deepEqual([await get("works"), await get("fails"), await get("works")], [1, 3, 4]);
});
