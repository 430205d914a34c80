// What a token lets its user do, as far as the page needs to know. The edges check it. Pure.

interface Claims { sub?: unknown; name?: unknown; video?: { room?: unknown; role?: unknown; hidden?: boolean; canPublishData?: boolean; roomAdmin?: boolean; canReplay?: boolean }; messages?: { publish?: { topic?: unknown }[] } }

/** Whether a token is a teacher's: it lets its user call others on stage. Null: it does not say. */
export const canTeach = (token: string) => hasGrant(token, "stage");

/** Whether a token lets its user type captions. */
export const canCaption = (token: string) => hasGrant(token, "caption") === true;

/** Whether a token lets its user draw without being given the pen. */
export const canDraw = (token: string) => hasGrant(token, "board") === true;

export const roleIn = (token: string) => claimsOf(token)?.video?.role;
const isStaff = (token: string) => roleIn(token) === "teacher" || roleIn(token) === "assistant";

function hasGrant(token: string, wanted: string): boolean | null {
  const claims = claimsOf(token);
  if (claims?.video?.canPublishData === false) return false;
  if (isStaff(token)) return true;
  const grants = claims?.messages?.publish ?? (roleIn(token) === "student" ? [] : null);
  if (!Array.isArray(grants)) return isRoomAdmin(token) || null;
  return grants.some(({ topic }) => typeof topic === "string" && (topic === wanted || (topic.endsWith("*") && wanted.startsWith(topic.slice(0, -1)))));
}

/** The name that others are shown; "" if it has none, or hides its user. */
export function nameIn(token: string): string {
  const claims = claimsOf(token);
  return typeof claims?.name === "string" && claims.video?.hidden !== true ? claims.name : "";
}

/** The role that others are shown. */
export function staffRoleIn(token: string): unknown {
  if (claimsOf(token)?.video?.hidden === true) return null;
  return isStaff(token) ? roleIn(token) : (roleIn(token) ?? null) === null && isRoomAdmin(token) ? "teacher" : null;
}

/** The name that edges give its member; "" if they choose one. */
export function identityIn(token: string): string {
  const identity = claimsOf(token)?.sub;
  return typeof identity === "string" ? identity : "";
}

/** A room's name for people: the token's text, if `room` encodes one. */
export function titleIn(token: string, room: string): string {
  const title = claimsOf(token)?.video?.room;
  return room.startsWith("~") && typeof title === "string" ? title : room;
}

/** Whether the edges enforce its user's decisions. */
export const isRoomAdmin = (token: string) => (claimsOf(token)?.video?.roomAdmin ?? isStaff(token)) === true;

/** Whether the edges give its user every group, vote and slide. */
export const receivesAll = (token: string) => isStaff(token) || isRoomAdmin(token);

export const canReplay = (token: string) => claimsOf(token)?.video?.canReplay !== false;

function claimsOf(token: string): Claims | null {
  try {
    const body = token.split(".")[1]!.replaceAll("-", "+").replaceAll("_", "/");
    return JSON.parse(new TextDecoder().decode(Uint8Array.from(atob(body), (it) => it.charCodeAt(0)))) as Claims | null;
  } catch {
    return null;
  }
}
