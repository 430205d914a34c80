// Shows a failure beside the place where the user acted, until it is dismissed.

import { byId } from "../shared/dom";

/** Between the alert and the place or the window's edge, in pixels. */
const MARGIN = 8;

let place: DOMRect | null = null;

for (const type of ["pointerdown", "click", "keydown"]) {
  addEventListener(type, (event) => {
    const control = (event.target as Element).closest?.("button, input, select, textarea");
    if (control?.id === "dismiss") return;
    place = control?.getBoundingClientRect() ?? (event instanceof MouseEvent ? new DOMRect(event.clientX, event.clientY, 1, 1) : null);
  }, true);
}
byId("dismiss").addEventListener("click", () => { byId("alert").hidden = true; });

/** Returns a function that reports the failure of what the user has just done. */
export function alertHere(): (text: string) => void {
  const { left, width, top, bottom } = place?.width ? place : new DOMRect(innerWidth / 2, 40, 0, 0);
  return (text) => {
    const alert = byId("alert");
    byId("alert-text").textContent = text;
    alert.hidden = false;
    const { offsetWidth, offsetHeight } = alert;
    const within = (at: number, size: number) => `clamp(${MARGIN}px, ${at}px, 100% - ${size + MARGIN}px)`;
    alert.style.left = within(left + (width - offsetWidth) / 2, offsetWidth);
    const y = top > offsetHeight + 2 * MARGIN ? top - offsetHeight - MARGIN : bottom + MARGIN;
    alert.style.top = within(y, offsetHeight);
    // On a phone the tabs are just above the chat's field.
    const [own, tabs] = [alert.getBoundingClientRect(), byId("tabs").getBoundingClientRect()];
    const coversTabs = own.top < tabs.bottom && own.bottom > tabs.top && own.left < tabs.right && own.right > tabs.left;
    if (coversTabs) alert.style.top = within(tabs.top > offsetHeight + 2 * MARGIN ? tabs.top - offsetHeight - MARGIN : tabs.bottom + MARGIN, offsetHeight);
  };
}
