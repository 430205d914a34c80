// What the page's own URL says. A proxy may serve an edge under a path. Pure.

export interface Address {
  /** The URL of the edge that served the page, without a trailing slash. */
  edge: string;
  room: string;
}

/** Null: it is not an edge's `/classroom/ROOM`, so the controller served the page. */
export function addressOf(url: string): Address | null {
  const { origin, pathname } = new URL(url);
  const [, path, room] = /^(.*)\/classroom\/([^/]+)\/?$/.exec(pathname) ?? [];
  return room === undefined ? null : { edge: origin + path, room: decodeURIComponent(room) };
}

/** The edge that a URL belongs to: of those with its origin, the one with the longest matching path. */
export function edgeAt<Edge extends { http: string }>(edges: readonly Edge[], url: string): Edge | undefined {
  const directory = (it: string) => new URL(it).href.replace(/\/?$/, "/");
  const sameOrigin = edges.filter(({ http }) => http && new URL(http).origin === new URL(url).origin);
  return sameOrigin.sort((a, b) => b.http.length - a.http.length).find(({ http }) => directory(url).startsWith(directory(http)));
}
