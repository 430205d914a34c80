// Errors in the user's language. Pure.

import { hasText, type Key, t } from "./text";

const CAUSES: [codes: RegExp, text: Key][] = [
  [/^chat_locked$/, "chatClosed"],
  [/^poll_ended$/, "failed.pollEnded"],
  [/^token_expired$/, "link.expired"],
  [/^token_/, "link.invalid"],
  [/^(forbidden|webhook_denied)/, "failed.forbidden"],
  [/^(member|room)_full$/, "failed.full"],
  [/^conflict$/, "failed.conflict"],
  [/rate_limited$|^(busy|queue_full|too_many_unanswered|passed_over)$/, "failed.busy"],
  [/^(too_long|slides_too_large)$/, "failed.tooLarge"],
  [/^(unavailable|no_answer|closed|session_expired|log_lost)$/, "failed.unavailable"],
];

/** Why an action failed. For a rare cause the server's English is better than nothing. */
export function failureText({ code = "no_answer", message }: { code?: string; message: string }): string {
  const refusal = `refusal.${code}`;
  return t(CAUSES.find(([codes]) => codes.test(code))?.[1] ?? (hasText(refusal) ? refusal : "notDone"), message);
}

/** Why the edges do not accept the page's link. */
export function linkProblem({ code, message }: { code: string; message: string }): string {
  if (code.startsWith("token_")) return t(code === "token_expired" || /expired/.test(message) ? "link.expired" : "link.invalid");
  return code === "forbidden" || code === "webhook_denied" ? t("link.denied") : t("roomLeft", message);
}
