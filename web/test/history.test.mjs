import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

process.env.TZ = "Europe/Berlin";
const { cut, period } = await load("dashboard/history.ts");
const { explain } = await load("dashboard/history-panel.ts");
const { bytes, dateTime, elapsed } = await load("dashboard/text.ts");

test("a period includes its last day, also one of 25 hours", () => {
  const hours = (zone) => Object.values(period({ from: "2026-10-25", to: "2026-10-25" }, zone)).map((at) => (at - Date.UTC(2026, 9, 25)) / 3_600_000);
  assert.deepEqual([hours("utc"), hours("local"), period({ from: "", to: "" }, "utc")], [[0, 24], [-2, 23], {}]);
});

test("a whole response is cut into pages, and none is empty", () => {
  const page = (after) => cut([...Array(100).keys()], after, (rows) => [rows[0], rows.length]);
  const first = page();
  const second = page(first.next);
  assert.deepEqual([first.draw(), second.draw(), second.next], [[0, 50], [50, 50], null]);
});

test("a refusal is shown with its message", () => {
  assert.equal(explain({ status: 404, message: "tenant x not found" }), "Request failed: tenant x not found");
});

test("sizes, durations and times are readable", () => {
  assert.deepEqual([null, 0, 999, 1_500, 2.5e12].map(bytes), ["–", "0 B", "999 B", "1.5 kB", "2.5 TB"]);
  assert.equal(elapsed({ started_ms: 0, ended_ms: 90_061_000 }), "25:01:01");
  assert.equal(dateTime(Date.UTC(2026, 11, 31, 23, 30)), "2027-01-01 00:30");
});
