// The page's dialogs, also before iOS 15.4, which has no `<dialog>`. There they are not modal.

import { byId } from "../shared/dom";

/** What works in every supported browser. */
export interface Dialog extends HTMLElement { readonly open: boolean; showModal(): void; close(): void }

export function dialogById(id: string): Dialog {
  const dialog = byId<Dialog>(id);
  if (typeof dialog.showModal === "function") return dialog;
  Object.defineProperty(dialog, "open", { get: () => dialog.hasAttribute("open") });
  dialog.setAttribute("role", "dialog");
  dialog.showModal = () => dialog.setAttribute("open", "");
  dialog.close = () => {
    if (!dialog.open) return;
    dialog.removeAttribute("open");
    dialog.dispatchEvent(new Event("close"));
  };
  dialog.querySelector("form[method=dialog]")?.addEventListener("submit", (event) => {
    event.preventDefault();
    dialog.close();
  });
  return dialog;
}
