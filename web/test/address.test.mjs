import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { addressOf, edgeAt } = await load("classroom/address.ts");

test("the page finds its edge and its room under any path", () => {
  assert.deepEqual(addressOf("https://a.test/classroom/math?token=x"), { edge: "https://a.test", room: "math" });
  assert.deepEqual(addressOf("https://a.test:8443/school/live/classroom/a%40b/"), { edge: "https://a.test:8443/school/live", room: "a@b" });
  assert.deepEqual(addressOf("https://a.test/classroom/classroom/classroom"), { edge: "https://a.test/classroom", room: "classroom" });
  for (const url of ["https://a.test/lesson", "https://a.test/school/lesson#room=math"]) assert.equal(addressOf(url), null);
});

test("edges behind one proxy are told apart by their paths", () => {
  const edges = ["https://a.test", "https://a.test/sg", "https://a.test:443/sg2/", ""].map((http) => ({ http }));
  const at = (url) => edges.indexOf(edgeAt(edges, url));
  assert.deepEqual(["https://a.test/", "https://a.test/sg", "https://a.test/sg/live/x.mp4", "https://a.test/sg2", "https://b.test/sg"].map(at), [0, 1, 1, 2, -1]);
});
