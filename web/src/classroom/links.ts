// Finds the links in a chat message. Pure.

export interface Part { text: string; href?: string }

/** Chinese, Japanese and Korean letters. */
const CJK = "\\u3040-\\u30ff\\u3400-\\u9fff\\uac00-\\ud7af";
/** Such text follows a link without a space. It ends the link unless it begins a part of it, as in `/wiki/分数`. */
const CANDIDATE = new RegExp(`\\b(?:https?:/(?=/)|www\\.(?=\\w))(?:[/=#][${CJK}]+|[^\\s<>"\\u2018-\\u201f\\u3000-\\u303f\\uff00-\\uffef${CJK}])+`, "gi");

/** The text in parts. Only `http` and `https` URLs become links. */
export function withLinks(text: string): Part[] {
  const parts: Part[] = [];
  let at = 0;
  for (const match of text.matchAll(CANDIDATE)) {
    const [link, start] = [withoutPunctuation(match[0]), match.index];
    const href = parse(/^www/i.test(link) ? `https://${link}` : link);
    if (href === null) continue;
    parts.push({ text: text.slice(at, start) }, { text: link, href });
    at = start + link.length;
  }
  return [...parts, { text: text.slice(at) }].filter((part) => part.text !== "");
}

/** A closing parenthesis belongs to the link if the link opens one. */
function withoutPunctuation(link: string): string {
  let unmatched = link.split(")").length - link.split("(").length;
  let end = link.length;
  while (".,;:!?']".includes(link[end - 1] ?? " ") || (link[end - 1] === ")" && unmatched-- > 0)) end--;
  return link.slice(0, end);
}

function parse(url: string): string | null {
  try {
    return new URL(url).href;
  } catch {
    return null;
  }
}
