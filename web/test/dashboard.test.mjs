import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { load } from "./module.mjs";

process.env.TZ = "Asia/Shanghai";
const { href, parse } = await load("dashboard/address.ts");
const { inChinese, said, withDates } = await load("dashboard/sentences.ts");

test("an address keeps any text, and leads a tenant only to its own pages", () => {
  const [operator, school] = [{ tenant: null }, { tenant: "north" }];
  const parameters = { search: "王 & #/?=%", select: "link/a/b" };
  assert.deepEqual(parse(href("classes", { ...parameters, room: "" }), school), { page: "classes", parameters });
  assert.deepEqual(["#/nodes", "", "#/%"].flatMap((it) => [parse(it, operator).page, parse(it, school).page]),
    ["nodes", "running", "overview", "running", "overview", "running"]);
});

test("every response and next step of a problem has a Chinese text", () => {
  const folder = new URL("../../controller/core/src/problems/", import.meta.url);
  const sources = readdirSync(folder).filter((name) => !/tests|notices/.test(name)).map((name) => readFileSync(new URL(name, folder), "utf8"));
  const sentences = [...sources.join().matchAll(/"([A-Z][a-z]* [^"\n]+)"/g)].map((match) => match[1]);
  assert.ok(sentences.length > 30);
  assert.deepEqual(sentences.filter((it) => inChinese(it) === it), []);
});

test("a sentence is translated with its parts, and its names stay", () => {
  assert.equal(inChinese("a → b is down, like 1 other link; on the detour, c → b loses 38.5 % of its packets"),
    "a → b 中断，另有 1 条链路相同；在绕行路径上，c → b 丢包 38.5 %");
  assert.equal(inChinese("stream t over a → b: frames up to 90 ms old, 1.5 s of video lost"), "流 t（经 a → b）：帧延迟最多 90 ms，视频丢失 1.5 s");
  assert.equal(inChinese("connection refused"), "connection refused");
});

test("the controller's times are shown in the reader's zone", () => {
  const now = Date.UTC(2027, 0, 11, 0, 5);
  assert.equal(said(withDates("down between 23:58:00 and 00:01:00 UTC", now), now), "down between 07:58:00 and 08:01:00");
});
