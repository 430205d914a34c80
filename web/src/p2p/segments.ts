// Segments from the edge, and the check of those from peers.

import { timeoutSignal } from "../../client/src/abort";
import type { P2pSource } from "../../client/src/media/p2p";

/** The library gives up on a peer after this long, too. */
const HASH_TIMEOUT_MS = 2_000;

export class Segments {
  constructor(private readonly source: P2pSource) {}

  /** The library fetches the returned request itself, and knows no failover. So that only reads what is here already. */
  async download(url: string, signal: AbortSignal): Promise<Request> {
    const { status, body } = await this.source.get(nameOf(url), signal);
    if (status !== 200) throw new Error(`HTTP ${status}`);
    const local = URL.createObjectURL(new Blob([body]));
    setTimeout(() => URL.revokeObjectURL(local));
    return new Request(local, { signal });
  }

  /** Whether the edge has the same bytes. */
  async verify(url: string, data: ArrayBuffer): Promise<boolean> {
    const { status, body } = await this.source.get(nameOf(url).replace(/\.m4s$/, ".sha256"), timeoutSignal(HASH_TIMEOUT_MS));
    return status === 200 && new TextDecoder().decode(body) === await sha256(data);
  }
}

/** The same at every edge and CDN, with any token or signed path. */
const nameOf = (url: string) => url.slice(url.lastIndexOf("/") + 1);

async function sha256(data: ArrayBuffer): Promise<string> {
  return hex(new Uint8Array(await crypto.subtle.digest("SHA-256", data)));
}

export const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
