import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { withLinks } = await load("classroom/links.ts");
const links = (text) => {
  const parts = withLinks(text);
  assert.equal(parts.map((part) => part.text).join(""), text);
  return parts.flatMap(({ href }) => href ?? []);
};

test("links end before the punctuation of their sentence", () => {
  assert.deepEqual(links("See https://a.test/x?y=1,2. Or (http://b.test/z), or www.c.test!"), ["https://a.test/x?y=1,2", "http://b.test/z", "https://www.c.test/"]);
  assert.deepEqual(links("(https://a.test/Set_(mathematics))"), ["https://a.test/Set_(mathematics)"]);
  assert.deepEqual(links("请看https://a.test/x，然后回答。"), ["https://a.test/x"]);
});

test("Chinese text ends a link, unless it is a part of its path", () => {
  assert.deepEqual(links("打开https://a.test/x1然后回答www.b.test的问题"), ["https://a.test/x1", "https://www.b.test/"]);
  assert.deepEqual(links("https://a.test/wiki/分数。"), [encodeURI("https://a.test/wiki/分数")]);
});

test("other schemes, markup and invalid URLs stay text", () => {
  assert.deepEqual(links("javascript:alert(1) data:text/html,x file:///a <b>x</b> http://[ https://... www.!"), []);
});
