// Builds dist/index.html (the classroom), check.html and dashboard.html: one file each with the style, the code and the map
// inside, so that a node can embed it and serve it under any path. Only the classroom's main script is apart, in classroom.js.
// Beside them dist/hls-VERSION.js, p2p.js and pdf.js, which the classroom loads from an edge when it needs them.
// The output depends on nothing but the sources and the locked packages: the same input gives the same bytes.
import { build } from "esbuild";
import { geoEquirectangular, geoPath } from "d3-geo";
import { feature } from "topojson-client";
import { createHash } from "node:crypto";
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { ifSupported, TARGET } from "./browsers.mjs";
import { p2pScript } from "./p2p-script.mjs";
import { pdfScript } from "./pdf-script.mjs";

const here = new URL(".", import.meta.url);
const require = createRequire(import.meta.url);
const dist = new URL("dist/", here);
/** The contents of dist/, by file name. */
const outputs = new Map();

// One unit a degree, longitude -180..180 to x 0..360, latitude 90..-90 to y 0..180.
function land() {
  const atlas = require("world-atlas/land-110m.json");
  const shape = feature(atlas, atlas.objects.land);
  const projection = geoEquirectangular().scale(180 / Math.PI).translate([180, 90]).precision(1);
  return geoPath(projection).digits(1)(shape).replace(/M([^Z]+)/g, (_, ring) => relative(ring));
}

// Relative coordinates compress better, by 9 KB.
function relative(ring) {
  const points = ring.split("L").map((point) => point.split(","));
  const steps = points.slice(1).map((point, i) => point.map((value, axis) => Number((value - points[i][axis]).toFixed(1))));
  return `M${points[0]}l${steps}`;
}

const hashOf = (code) => `sha256-${createHash("sha256").update(code).digest("base64")}`;

// The light build lacks subtitles, alternate audio and DRM, none of which the page uses.
async function hlsScript() {
  const file = `hls-${require("hls.js/package.json").version}.js`;
  const licence = await readFile(new URL("hls.js.LICENSE", here), "utf8");
  const library = await readFile(require.resolve("hls.js/dist/hls.light.min.js"), "utf8");
  const code = `/*!\n${licence}*/\n${library.replace(/^\/\/# sourceMappingURL=.*\n?/m, "")}`;
  outputs.set(file, code);
  return { path: `/scripts/${file}`, integrity: hashOf(code) };
}

async function bundled(entry, options) {
  const entryPoints = [new URL(`src/${entry}`, here).pathname];
  return (await build({ entryPoints, target: TARGET, minify: true, write: false, ...options })).outputFiles[0].text.trim();
}

const scriptOf = async (entry, define = {}) => (await bundled(entry, {
  bundle: true,
  format: "iife",
  charset: "utf8",
  legalComments: "none",
  define: { LAND_PATH: JSON.stringify(land()), ...define },
})).replaceAll("</script", "<\\/script");

async function page(folder, file, entry, define) {
  const code = await scriptOf(`${folder}/${entry}`, define);
  const style = await bundled(`${folder}/style.css`);
  const html = await readFile(new URL(`src/${folder}/index.html`, here), "utf8");
  const tooOld = await readFile(new URL("src/shared/too-old.html", here), "utf8");
  const script = html.includes("<!--TOO-OLD-->") ? ifSupported(code) : code;
  const head = html.includes("/*HEAD*/") ? await scriptOf(`${folder}/head.ts`, define) : "";
  const text = html
    .replace("/*HEAD*/", () => head)
    .replace("<!--TOO-OLD-->", () => tooOld.trim())
    .replace("/*CODE-HASH*/", () => hashOf(script))
    .replace("/*STYLE*/", () => style)
    .replace("/*CODE*/", () => script);
  outputs.set(file, text);
}

outputs.set("p2p.js", await p2pScript());
outputs.set("pdf.js", await pdfScript());
outputs.set("classroom.js", await scriptOf("classroom/main.ts", {
  HLS_SCRIPT: JSON.stringify(await hlsScript()),
  P2P_SCRIPT: JSON.stringify({ path: "/scripts/p2p.js", integrity: hashOf(outputs.get("p2p.js")) }),
  PDF_SCRIPT: JSON.stringify({ path: "/scripts/pdf.js", integrity: hashOf(outputs.get("pdf.js")) }),
}));
const version = createHash("sha256").update(outputs.get("classroom.js")).digest("hex").slice(0, 16);
outputs.set("classroom.version", version);
await page("classroom", "index.html", "load.ts", { MAIN_SCRIPT: JSON.stringify(`/scripts/classroom.js?v=${version}`) });
await page("check", "check.html", "main.ts");
await page("dashboard", "dashboard.html", "main.ts");

await mkdir(dist, { recursive: true });
// An edge that still embeds an earlier hls.js must not compile.
for (const file of await readdir(dist)) if (!outputs.has(file)) await rm(new URL(file, dist));
for (const [file, text] of outputs) {
  // Cargo rebuilds the nodes whenever an embedded file has a new modification time.
  const before = await readFile(new URL(file, dist), "utf8").catch(() => null);
  if (text !== before) await writeFile(new URL(file, dist), text);
}
