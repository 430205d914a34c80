// A room's slides at an edge.

import { throwIfAborted } from "../../../client/src/abort";
import { LongspanError } from "../../../client/src/error";
import { after } from "../../../client/src/timers";
import { withToken } from "../api";

export interface Deck { id: string; title: string; pages: number }

/** The edges' limit of a deck. */
export const MAX_SLIDES = 500;
/** A download that receives nothing for this long has failed. */
const STALL_MS = 10_000;
/** On a slow link a whole slide would fill the queue, and delay the audio by seconds. This many bytes take 0.15 s at 150 kbit/s. */
const PIECE = 2_400;
const MAX_PAUSE_MS = 1_500;

/** A slide is fetched whole, in pieces, or in pieces with pauses between them. */
export type Pace = "whole" | "pieces" | "pauses";

const urlOf = (edge: string, room: string, rest = "") => withToken(`${edge}/rooms/${encodeURIComponent(room)}/decks${rest}`);

function failure(status: number, body: string): Error {
  try {
    const { error, message } = JSON.parse(body) as { error: string; message: string };
    return new LongspanError(error, message);
  } catch {
    return new LongspanError(status === 413 ? "too_long" : "unavailable", `HTTP ${status}`);
  }
}

async function request(url: string, options: RequestInit = {}): Promise<Response> {
  const response = await fetch(url, options);
  if (!response.ok) throw failure(response.status, await response.text());
  return response;
}

export const listDecks = async (edge: string, room: string) => (await (await request(urlOf(edge, room))).json() as { decks: Deck[] }).decks;
export const deleteDeck = (edge: string, room: string, id: string) => request(urlOf(edge, room, `/${id}`), { method: "DELETE" });

/** `slide` is `DECK/PAGE`. `pace` is asked again for each piece. */
export async function getSlide(edge: string, room: string, slide: string, cancelled: AbortSignal, pace: () => Pace): Promise<Blob> {
  const pieces = [];
  for (let from = 0; ; from += PIECE) {
    const [isWhole, began] = [pace() === "whole", performance.now()];
    const range = `bytes=${from}-${isWhole ? "" : from + PIECE - 1}`;
    const piece = await download(urlOf(edge, room, `/${slide}`), isWhole && from === 0 ? {} : { headers: { range }, cache: "no-store" }, cancelled);
    pieces.push(piece);
    if (isWhole || piece.size !== PIECE) return new Blob(pieces);
    // A piece takes longer when the link has a queue.
    if (pace() === "pauses") await new Promise<void>((resolve) => after(Math.min(2 * (performance.now() - began), MAX_PAUSE_MS), resolve));
    throwIfAborted(cancelled);
  }
}

/** Empty for a range after the end. */
async function download(url: string, options: RequestInit, cancelled: AbortSignal): Promise<Blob> {
  const stop = new AbortController();
  const abort = () => stop.abort();
  cancelled.addEventListener("abort", abort);
  let timer = setTimeout(abort, STALL_MS);
  try {
    const response = await fetch(url, { ...options, signal: stop.signal });
    if (response.status === 416) return new Blob();
    if (!response.ok) throw failure(response.status, await response.text());
    const reader = response.body?.getReader();
    const chunks = [];
    for (let read = await reader?.read(); read?.value; read = await reader?.read()) {
      clearTimeout(timer);
      timer = setTimeout(abort, STALL_MS);
      chunks.push(read.value);
    }
    return new Blob(chunks);
  } finally {
    clearTimeout(timer);
  }
}

/** `progress` gets the part that is sent, which `fetch` does not tell. */
export function addDeck(edge: string, room: string, title: string, pages: Blob[], progress: (part: number) => void): Promise<Deck> {
  const body = new FormData();
  for (const page of pages) body.append("page", page);
  const upload = new XMLHttpRequest();
  upload.open("POST", urlOf(edge, room, `?title=${encodeURIComponent(title)}`));
  upload.upload.onprogress = ({ loaded, total }) => progress(loaded / total);
  return new Promise((resolve, reject) => {
    upload.onload = () => (upload.status === 201 ? resolve(JSON.parse(upload.responseText) as Deck) : reject(failure(upload.status, upload.responseText)));
    upload.onerror = () => reject(new TypeError("the connection has failed"));
    upload.send(body);
  });
}
