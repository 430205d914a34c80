// Whether edges take users: one that is drained does not, and is not in its own list (`/edges`) any more.

import { requestTimeout } from "../rtt.js";

/** How old an answer may be, in ms: a page with twelve streams asks once. */
const FRESH_MS = 4_000;
const ASK_MS = 5_000;

const answers = new Map<string, { at: number; isListed: Promise<boolean | null> }>();
/** Edges that were in their own lists. Others have another address than users see, and tell nothing. */
const listed = new Set<string>();

/** Asks the edge at a URL. False only if it is drained. */
export async function takesUsers(edge: string): Promise<boolean> {
  const known = answers.get(edge);
  const answer = known && performance.now() - known.at < FRESH_MS ? known : { at: performance.now(), isListed: ask(edge) };
  answers.set(edge, answer);
  const isListed = await answer.isListed;
  if (isListed) listed.add(edge);
  return isListed !== false || !listed.has(edge);
}

async function ask(edge: string): Promise<boolean | null> {
  try {
    const response = await fetch(`${edge}/edges`, { signal: requestTimeout(ASK_MS) });
    const edges = await response.json() as { http?: string }[];
    return edges.some(({ http }) => http === edge || http?.startsWith(`${edge}/`));
  } catch {
    return null;
  }
}
