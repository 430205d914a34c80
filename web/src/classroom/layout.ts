// The menu, the parts of the page that it opens, and full screen.

import { byId } from "../shared/dom";
import { type Icon, icon } from "./icons";

export const isExpanded = (button: string): boolean => byId(button).ariaExpanded === "true";

/** Shows or hides what a button controls. */
export function expand(button: string, isOn: boolean): void {
  byId(button).ariaExpanded = String(isOn);
  byId(byId(button).getAttribute("aria-controls") ?? "").hidden = !isOn;
}

/** The main area fills the window, and the window the screen where the browser allows that. An iPhone does not. */
export function setFullScreen(isOn: boolean): void {
  document.body.classList.toggle("full", isOn);
  byId("full-screen").ariaPressed = String(isOn);
  if (isOn) document.documentElement.requestFullscreen?.().catch(() => {});
  else if (document.fullscreenElement) void document.exitFullscreen();
}

export function setUpLayout(): void {
  for (const control of document.querySelectorAll<HTMLElement>("[data-icon]")) control.prepend(icon(control.dataset.icon as Icon));
  for (const button of document.querySelectorAll("button[aria-expanded]")) button.addEventListener("click", () => expand(button.id, !isExpanded(button.id)));
  const closeMenu = () => {
    if (byId("menu").contains(document.activeElement)) byId("more").focus();
    expand("more", false);
  };
  // Before the item acts, so that a dialog returns the focus to the menu's button.
  byId("menu").addEventListener("click", ({ target }) => { if ((target as Element).closest("button, a")) closeMenu(); }, true);
  for (const type of ["pointerdown", "focusin"]) addEventListener(type, ({ target }) => { if (!(target as Element).closest?.("#menu, #more")) expand("more", false); });
  addEventListener("keydown", ({ key }) => { if (key === "Escape") closeMenu(); });
  byId("type-captions").addEventListener("click", () => byId("caption-text").focus());
  byId("full-screen").addEventListener("click", () => setFullScreen(!document.body.classList.contains("full")));
  document.addEventListener("fullscreenchange", () => { if (!document.fullscreenElement) setFullScreen(false); });
}
