// JSON requests, and events of the operators' API.

import { timeoutSignal } from "../../client/src/abort";
import { fetchPrefetched } from "./prefetch";

/** A refusal, with its reason in words; status 0: no answer. */
export class ApiError extends Error {
  /** The URL of the controller that leads, where another one was asked. */
  leader: string | null = null;
  constructor(readonly status: number, message: string) { super(message); }
}

const TIMEOUT_MS = 10_000;

export async function request<T>(url: string, token?: string, body?: object): Promise<T> {
  const headers: Record<string, string> = token ? { authorization: `Bearer ${token}` } : {};
  const response = await fetchPrefetched(url, {
    headers, signal: timeoutSignal(TIMEOUT_MS), ...(body && { method: "POST", body: JSON.stringify(body) }),
  }).catch((error: Error) => { throw new ApiError(0, error.message); });
  if (response.ok) return response.json() as Promise<T>;
  const answer = await response.json().catch(() => ({})) as { message?: string; leader?: string };
  const error = new ApiError(response.status, answer.message ?? `${url}: HTTP ${response.status}`);
  error.leader = answer.leader ?? null;
  throw error;
}

export const get = <T>(url: string, token?: string) => request<T>(url, token);

/**
 * Calls `onEvent` for each server-sent event until the response ends. An EventSource cannot send the token.
 */
export async function followEvents<T>(url: string, token: string, onEvent: (event: T) => void): Promise<void> {
  const response = await fetch(url, { headers: { authorization: `Bearer ${token}` } });
  const reader = response.ok ? response.body?.pipeThrough(new TextDecoderStream()).getReader() : undefined;
  let rest = "";
  for (;;) {
    const { done, value } = await reader?.read() ?? { done: true, value: undefined };
    if (done || value === undefined) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (line.startsWith("data:")) onEvent(JSON.parse(line.slice(5)) as T);
  }
}
