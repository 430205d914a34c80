import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const schema = await load("../client/src/classroom.ts");
const { ShownState } = await load("classroom/shown-state.ts");
const { BOARD, fitted, moved, pageRect } = await load("classroom/board/geometry.ts");
const { Edits } = await load("classroom/board/edits.ts");
const { Ink } = await load("classroom/board/ink.ts");
const { simplified } = await load("classroom/board/shapes.ts");
const { textStrokes } = await load("classroom/board/wrap.ts");

let seed = 1;
const random = (below) => (seed = seed * 48_271 % 2_147_483_647) % below;
const line = (...points) => ({ points, color: "#1d2b3a", width: 40 });
const teacher = (name) => ({ names: [name], isTeacher: true });
const rounded = (rect) => Object.values(rect).map(Math.round);

function room() {
  const [state, shown] = [new Map(), new ShownState()];
  let [revision, id] = [0, 0];
  shown.load(state);
  const apply = ({ key, body }, from = "li") => {
    if (body === null) state.delete(key);
    else state.set(key, { revision: ++revision, from, body });
    shown.refresh(key);
  };
  return { state, shown, apply, ink: new Ink(() => shown, () => `id${++id}`) };
}

test("a packed line has its documented form, and no string makes the parser fail", () => {
  assert.equal(schema.packStroke({ ...line(100, 200, 110, 190), color: "#000000" }), "AwCoGwMUV");
  for (const other of [{ color: "red" }, { text: "" }, { width: 0.5 }]) assert.equal(schema.packStroke({ ...line(1, 2), ...other }), null);
  for (const invalid of [5, "", "AwC", "AwCoG", "AwCoGw", "AwC oGwM", "DwCoGwM", "AwC///////AA"]) assert.equal(schema.unpackStroke(invalid), null, invalid);
  for (let round = 0; round < 5_000; round++) {
    const stroke = line(...Array.from({ length: 2 + 2 * random(9) }, () => random(20_000) - 5_000));
    const packed = [...schema.packStroke(stroke)];
    assert.deepEqual(schema.unpackStroke(packed.join("")), stroke);
    packed.splice(random(packed.length), random(3), String.fromCharCode(random(128)));
    const damaged = schema.unpackStroke(packed.join(""));
    assert.ok(damaged === null || schema.isStroke(damaged), packed.join(""));
  }
});

test("50,000 strokes on 200 pages fit into a room, and come back in order", () => {
  const { state, shown, apply, ink } = room();
  const pages = Array.from({ length: 200 }, () => Array.from({ length: 250 }, () => line(...Array.from({ length: 16 }, () => 4_000 + random(400)))));
  for (const [page, strokes] of pages.entries()) for (const stroke of strokes) apply(ink.add(String(page), stroke, teacher("li")));
  assert.ok(state.size < 5_000 && JSON.stringify([...state]).length < 3e6);
  assert.equal(shown.general.size, 0);
  for (const [page, strokes] of pages.entries()) assert.deepEqual(ink.marks(String(page)).map(({ stroke }) => stroke), strokes);
  assert.equal(schema.strokesOf(state, 7).length, 250, "a client without bundles reads the first 2,000");
});

test("erasing from a bundle keeps its other strokes in place, and nobody adds to what another has written", () => {
  const { state, apply, ink } = room();
  for (let n = 0; n < 2_000; n++) apply(ink.add("1", line(n, n), teacher("li")));
  for (const stroke of [line(1, 1), line(2, 2), { ...line(3, 3), text: "a" }]) apply(ink.add("2", stroke, teacher("anna")), "anna");
  assert.match(ink.add("2", line(1, 1), { names: ["ben"], isTeacher: false }).key, /^board\/stroke/);
  const [erasure] = schema.eraseMarks(state, ink.marks("2").slice(0, 1));
  assert.equal(erasure.if, 2_002);
  apply(erasure);
  const next = ink.add("2", line(4, 4), teacher("anna"));
  assert.notEqual(next.key, erasure.key);
  apply(next);
  assert.deepEqual(ink.marks("2").map(({ stroke }) => stroke.points[0]), [2, 3, 4]);
  for (const message of schema.eraseMarks(state, ink.marks("2"))) apply(message);
  assert.equal(state.size, 2_000);
});

test("a teacher clears a sheet with one message and can undo that, and a student erases only her own strokes", () => {
  const { shown, apply, ink } = room();
  apply(schema.stroke(1, "a", line(1, 1)));
  apply(schema.stroke(1, "b", line(2, 2)), "anna");
  const sent = [];
  const editsOf = (member) => new Edits({ ...member, shown, publish: (message) => sent.push(message) }, ink);
  editsOf({ names: ["anna"], isTeacher: false }).clear("1");
  assert.deepEqual(sent.splice(0), [schema.stroke(1, "b", null)]);
  const edits = editsOf(teacher("li"));
  edits.clear("1");
  assert.deepEqual(sent.splice(0), [{ topic: "board", class: "state", key: "board/clear/1", body: null }]);
  for (const id of ["a", "b"]) apply(schema.stroke(1, id, null));
  edits.undo("1");
  assert.deepEqual(sent.map(({ body }) => body), [line(1, 1), line(2, 2)]);
});

test("a page has its slide's shape, unless a stroke is beside the slide", () => {
  const a4 = { width: 1_190, height: 1_684 };
  assert.deepEqual(rounded(pageRect(a4, [line(3_012, 0, 6_988, 5_625)])), [3_013, 0, 3_975, 5_625]);
  for (const beside of [line(100, 100), { ...line(6_900, 100), text: "long", length: 500 }]) assert.deepEqual(pageRect(a4, [beside]), BOARD);
});

test("a zoom keeps the point under the fingers, and no view leaves the page", () => {
  const area = { width: 1_600, height: 900 };
  const zoomed = moved(BOARD, area, BOARD, 2, [400, -450], [400, -450]);
  assert.deepEqual(rounded(zoomed), [3_750, 0, 5_000, 2_813]);
  assert.deepEqual(rounded(moved(BOARD, area, zoomed, 1, [9_000, 9_000], [0, 0])), [5_000, 2_813, 5_000, 2_813]);
  assert.deepEqual(moved(BOARD, area, zoomed, 0, [0, 0], [0, 0]), BOARD);
  assert.deepEqual(rounded(fitted(BOARD, { width: 400, height: 400 }, zoomed)), [3_750, 0, 5_000, 5_000], "another screen shows at least the same");
});

test("a line keeps its ends and corners, also if it is closed", () => {
  assert.deepEqual(simplified([0, 0, 50, 4, 100, 0, 100, 50, 100, 100, 0, 0], 5), [0, 0, 100, 0, 100, 100, 0, 0]);
});

test("text wraps within the view, between words or characters, and from the right in Arabic", () => {
  const view = { x: 0, y: 0, width: 1_050, height: 1_000 };
  const write = (text, at = [0, 100]) => textStrokes(text, at, "#000", 100, view, (part) => [...part].length);
  const lines = (text) => write(text).map((stroke) => stroke.text);
  assert.deepEqual(lines("add the two fractions\n\nnow"), ["add the", "two", "fractions", "now"]);
  assert.deepEqual(lines("异分母分数相加要先通，再相加"), ["异分母分数相加要先", "通，再相加"]);
  assert.deepEqual(lines("abcdefgh👩‍🏫x"), ["abcdefgh", "👩‍🏫x"]);
  assert.deepEqual(write("اجمع الكسور\nx", [900, 100]).map(({ text, points, length }) => [text, points[0] + length]), [["اجمع", 900], ["الكسور", 900], ["\u200fx", 900]]);
  const long = write("word ".repeat(60), [1_000, 990]);
  assert.ok(long.every(({ points: [x, y], length }) => x >= 0 && x + length <= view.width && y > 0 && y < view.height));
  assert.equal(long.map(({ text }) => text).join(" "), "word ".repeat(60).trim());
});
