// Bundles src/p2p and p2p-media-loader into one script, with the licences of the packages in it.
import { build } from "esbuild";
import { readdir, readFile } from "node:fs/promises";
import { TARGET } from "./browsers.mjs";

const here = new URL(".", import.meta.url);

/** The URL of a public tracker or STUN server, as in the defaults of p2p-media-loader. */
const PUBLIC_SERVER = /["'`](wss:\/\/|(stun|turn)s?:)\w/;

/** Removes those defaults, so that no mistake in the configuration can contact them. Each has its own line. */
const withoutPublicServers = {
  name: "without-public-servers",
  setup: ({ onLoad }) => onLoad({ filter: /p2p-media-loader-core\/lib\/core-config\.js$/ }, async ({ path }) => {
    const lines = (await readFile(path, "utf8")).split("\n");
    return { contents: lines.filter((line) => !PUBLIC_SERVER.test(line)).join("\n") };
  }),
};

const withOwnTrackerClient = {
  name: "with-own-tracker-client",
  setup: ({ onResolve }) => onResolve({ filter: /\/webtorrent-manager\/index\.js$/ }, () => ({ path: `${here.pathname}src/p2p/tracker-client.ts` })),
};

export async function p2pScript() {
  const { outputFiles: [{ text }], metafile } = await build({
    absWorkingDir: here.pathname, entryPoints: ["src/p2p/main.ts"], outfile: "p2p.js", write: false, metafile: true,
    bundle: true, minify: true, format: "iife", target: TARGET, legalComments: "none",
    plugins: [withoutPublicServers, withOwnTrackerClient],
  });
  if (PUBLIC_SERVER.test(text)) throw new Error("p2p.js names a public tracker or STUN server");
  const files = Object.entries(metafile.outputs["p2p.js"].inputs).filter(([, it]) => it.bytesInOutput > 0);
  const packages = files.flatMap(([file]) => /^.*node_modules\/(@[^/]+\/)?[^/]+\//.exec(file)?.[0] ?? []);
  return `/*!\n${await notices([...new Set(packages)].sort())}\n*/\n${text}`;
}

/** Each licence text once, after the packages that have it. Fails for a licence that deny.toml does not allow. */
async function notices(directories) {
  const allowed = JSON.parse(/^allow = (.*)$/m.exec(await readFile(new URL("../deny.toml", here), "utf8"))[1]);
  const texts = new Map();
  for (const directory of directories) {
    const read = (file) => readFile(new URL(directory + file, here), "utf8");
    const { name, version, license, author } = JSON.parse(await read("package.json"));
    if (!allowed.includes(license)) throw new Error(`${name} has the licence ${license}, which deny.toml does not allow`);
    const files = (await readdir(new URL(directory, here))).filter((it) => /^(licen[cs]e|notice)/i.test(it)).sort();
    const text = (await Promise.all(files.map(read))).join("\n").replaceAll("\r", "").trim()
      || `By ${author?.name ?? author}. The package has no licence file.`;
    texts.set(text, [...texts.get(text) ?? [], `${name} ${version} (${license})`]);
  }
  return [...texts].map(([text, names]) => `${names.join(", ")}\n\n${text}`).join("\n\n-----\n\n");
}
