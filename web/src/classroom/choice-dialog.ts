// A dialog with a question and a button for each answer.

import { element, h } from "../shared/dom";
import { dialogById } from "./dialog";
import { t } from "./text";

export interface Choice { id: string; text: string; isDangerous?: boolean; run(): unknown }

/** Cancel has the focus, so that a second press of Enter does no harm. */
export function offer(title: string, text: string, choices: Choice[]): void {
  const dialog = dialogById("choice");
  const buttons = choices.map(({ id, text, isDangerous, run }) => Object.assign(element("button", text, isDangerous ? "danger" : "", () => {
    dialog.close();
    run();
  }), { id }));
  const cancel = Object.assign(element("button", t("cancel"), "", () => dialog.close()), { autofocus: true });
  dialog.replaceChildren(h("h2", { id: "choice-title" }, title), h("p", {}, text), h("div", { class: "row" }, ...buttons, cancel));
  dialog.showModal();
}
