// Finds what the oldest supported browsers lack, according to MDN's compatibility data.
import { createRequire } from "node:module";
import { relative } from "node:path";
import * as ts from "typescript/ast";
import { API } from "typescript/sync";
import { OLDEST } from "../browsers.mjs";

const require = createRequire(import.meta.url);
const { api, css, javascript: { builtins } } = require("@mdn/browser-compat-data");
const interfaces = { ...api, ...builtins };

const isTooNew = (feature) => feature?.__compat !== undefined && Object.entries(OLDEST).some(([browser, oldest]) =>
  ![feature.__compat.support[browser]].flat().some((it) =>
    !it.flags && !it.prefix && !it.alternative_name && Number.parseFloat(`${it.version_added}`.replace("≤", "")) <= oldest));

const members = Object.values(interfaces).flatMap(Object.entries);
const newNames = new Set(members.filter(([, it]) => isTooNew(it)).map(([name]) => name.replace(/_static$/, "")));
const oldNames = new Set(members.filter(([, it]) => !isTooNew(it)).map(([name]) => name));
const memberOf = (owner, name) => interfaces[owner]?.[name] ?? interfaces[owner]?.[`${name}_static`];
const globalOf = (name) => interfaces[name] ?? api.Window[name];

function* nodesOf(file) {
  for (const stack = [file]; stack.length > 0;) {
    const node = stack.pop();
    if (ts.isPartOfTypeNode(node)) continue;
    yield node;
    node.forEachChild((child) => { stack.push(child); });
  }
}

/** "FILE: API" for the TypeScript files and all that they import. */
export function newInSources(root, entries) {
  using compiler = new API();
  const program = compiler.createProgram(entries.map((it) => root + it), compiler.parseConfigFile(`${root}tsconfig.json`).options);
  const { checker } = program.getProject();
  const isBuiltIn = (symbol) => symbol?.declarations.some((it) => program.getSourceFileMetadataByPath(it.path).isDefaultLibrary);
  // MDN lists the members of a mixin under the interfaces that include it.
  const lineage = (type) => (type.getTypes() ?? [type]).map((it) => checker.getApparentType(it))
    .flatMap((it) => [it.getSymbol()?.name ?? "", ...((it.isTypeReference() ? it.getTarget() : it).getBaseTypes() ?? []).flatMap(lineage)]);

  function member(object, name) {
    if (!newNames.has(name)) return null;
    const type = checker.getApparentType(checker.getTypeAtLocation(object).getNonNullableType());
    if (!isBuiltIn(type.getProperty(name))) return null;
    const owner = [object.text ?? "", ...lineage(type)]
      .map((it) => it.replace(/^Readonly/, "").replace(/^\w+\dArray$/, "TypedArray")).find((it) => memberOf(it, name));
    return isTooNew(memberOf(owner, name)) && `${owner}.${name}`;
  }

  function newIn(node) {
    if (ts.isPropertyAccessExpression(node)) return member(node.expression, node.name.text);
    if (ts.isBindingElement(node) && ts.isObjectBindingPattern(node.parent)) return member(node.parent, (node.propertyName ?? node.name).getText());
    if (ts.isIdentifier(node)) return node.parent.name !== node && isTooNew(globalOf(node.text)) && isBuiltIn(checker.getSymbolAtLocation(node)) && node.text;
    // esbuild lowers no inline style.
    if (ts.isStringLiteralLikeNode(node) && /^[a-z-]+:.*;/.test(node.text)) return newInStyle(`{${node.text}}`).join();
    if (!ts.isCallExpression(node)) return null;
    const [method, [first, , third]] = [node.expression.name?.text ?? node.expression.text, node.arguments];
    if (method === "abort" && first) return isTooNew(api.AbortController.abort.reason_parameter) && "abort(reason)";
    return method === "addEventListener" && third && checker.getTypeAtLocation(third).getProperty("signal")
      && isTooNew(api.EventTarget.addEventListener.options_parameter.options_signal_parameter) && "addEventListener({ signal })";
  }

  return distinct(program.getSourceFileNames().map((name) => program.getSourceFile(name)).filter((file) => !file.isDeclarationFile)
    .flatMap((file) => [...nodesOf(file)].map(newIn).filter(Boolean).map((name) => `${relative(root, file.fileName)}: ${name}`)));
}

/** A bundle has no types, so this finds only globals, their members, and methods whose name is new wherever it occurs. */
export function newInBundle(code) {
  const isNewMethod = (name) => newNames.has(name) && !oldNames.has(name)
    && [...Object.values(builtins), api.AbortSignal, api.Crypto].some((it) => Object.hasOwn(it, name));
  using compiler = new API();
  return distinct([...nodesOf(compiler.createSourceFile("/bundle.js", code).sourceFile)].map((node) => {
    if (ts.isIdentifier(node)) return node.parent.expression === node && isTooNew(globalOf(node.text)) && node.text;
    if (!ts.isPropertyAccessExpression(node)) return null;
    const [owner, name] = [node.expression.text, node.name.text];
    if (isTooNew(["self", "window", "globalThis"].includes(owner) ? globalOf(name) : memberOf(owner, name))) return `${owner}.${name}`;
    return ts.isCallExpression(node.parent) && node.parent.expression === node && isNewMethod(name) && `.${name}()`;
  }));
}

/** Properties, their keywords, selectors, at-rules and units in minified CSS. */
export function newInStyle(style) {
  const find = (pattern, featureOf) => [...style.matchAll(pattern)].filter(([, ...names]) => isTooNew(featureOf(...names))).map(([text]) => text);
  return distinct([
    ...find(/(?<=[{;])([a-z][a-z-]*)(?=:)/g, (name) => css.properties[name]),
    ...find(/(?<=[{;])([a-z-]+):([a-z-]+)(?=[;}])/g, (name, value) => css.properties[name]?.[value]),
    ...find(/::?([a-z-]+)(?=[^;{}]*\{)/g, (name) => css.selectors[name]),
    ...find(/:not\([^()]*,/g, () => css.selectors.not.selector_list),
    ...find(/@([a-z-]+)/g, (name) => css["at-rules"][name]),
    ...find(/(?<=\d)[dsl]v[hw]/g, () => css.types.length.viewport_percentage_units_dynamic),
    ...find(/(?<=\d)cq[a-z]+/g, () => css.types.length.container_query_length_units),
  ]);
}

const distinct = (names) => [...new Set(names.filter(Boolean))].sort();
