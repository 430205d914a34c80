// The buttons of a member on stage, and the warning about devices that cannot be used.

import type { DeviceState } from "../../client/src/classroom";
import { byId, element, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { deviceProblems } from "./context";
import { type Icon, icon } from "./icons";
import { type Key, t } from "./text";

export interface Controls {
  /** The text of the button that opens the device dialog; null: it is not offered. */
  join: Key | null;
  isLive: boolean;
  camera: DeviceState | undefined;
  microphone: DeviceState | undefined;
  /** By the teacher, so that this member cannot undo it. */
  isMuted: boolean;
  /** Whether video may and can be sent. */
  mayShow: boolean;
  isSharing: boolean;
}

export function drawControls({ join, isLive, camera, microphone, isMuted, mayShow, isSharing }: Controls): void {
  button("teach", "camera", join ?? "teach", join !== null);
  button("mic", "mic", microphone === "on" ? "mute" : "unmute", isLive, microphone !== "on", isMuted);
  button("camera", "camera", camera === "on" ? "stopVideo" : "startVideo", isLive, camera !== "on", !mayShow);
  // Phones cannot share their screen.
  const canShare = mayShow && "getDisplayMedia" in (navigator.mediaDevices ?? {});
  button("share", "screen", isSharing ? "stopSharing" : "shareScreen", isSharing || (isLive && canShare)).classList.toggle("on", isSharing);
  button("devices", "settings", "devices", isLive);
  button("leave", "leave", "leave", isLive);
  update(byId("warning"), isLive ? [deviceProblems({ camera, microphone }).join(" ")].filter(Boolean) : []);
}

function button(id: string, name: Icon, text: Key, isShown: boolean, isOff = false, disabled = false): HTMLButtonElement {
  const it = byId<HTMLButtonElement>(id);
  setControl(it, { hidden: !isShown, disabled });
  it.classList.toggle("is-off", isOff);
  update(it, [icon(name), element("span", t(text))]);
  return it;
}
