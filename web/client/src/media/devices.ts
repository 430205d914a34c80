// Opening the camera and the microphone.

import { LongspanError } from "../error.js";

/** The default camera constraints: 720p at 30 fps. */
export const CAMERA: MediaTrackConstraints = { width: { ideal: 1280 }, height: { ideal: 720 }, frameRate: { ideal: 30, max: 30 } };

/** The pause before the default device replaces one that has ended. The system takes a moment to choose it. */
export const REOPEN_MS = 500;

export const KINDS = ["audio", "video"] as const;
export type Kind = typeof KINDS[number];

export interface AvailableMedia {
  /** The tracks that could be opened; null if none. */
  media: MediaStream | null;
  /** Why a requested track is absent. */
  errors: Partial<Record<Kind, LongspanError>>;
}

/** Requests camera and microphone access. Rejects with a `LongspanError` whose `code` identifies the cause. */
export async function openMedia(constraints: MediaStreamConstraints): Promise<MediaStream> {
  const { mediaDevices } = navigator;
  if (!mediaDevices) throw new LongspanError("insecure_page", "camera and microphone access requires HTTPS");
  return mediaDevices.getUserMedia(constraints).catch((error: DOMException) => { throw deviceError(error); });
}

/** Like `openMedia`, but a device that is busy, missing or denied does not keep the other one from opening. */
export async function openAvailableMedia(constraints: MediaStreamConstraints): Promise<AvailableMedia> {
  const result: AvailableMedia = { media: null, errors: {} };
  const kinds = KINDS.filter((kind) => constraints[kind]);
  // Together first, so that the browser asks for permission once.
  if (kinds.length > 1) result.media = await openMedia(constraints).catch(() => null);
  for (const kind of result.media ? [] : kinds) {
    try {
      const media = await openMedia({ [kind]: constraints[kind] });
      for (const track of media.getTracks()) result.media?.addTrack(track);
      result.media ??= media;
    } catch (error) {
      result.errors[kind] = error as LongspanError;
    }
  }
  return result;
}

/** Error names: W3C Media Capture and Streams §10.2. */
function deviceError({ name, message }: DOMException): LongspanError {
  switch (name) {
    case "NotAllowedError": case "SecurityError": return new LongspanError("media_denied", "permission to use the camera or microphone was denied");
    case "NotFoundError": case "OverconstrainedError": return new LongspanError("media_missing", "camera or microphone not found");
    case "NotReadableError": case "AbortError": return new LongspanError("media_busy", "the camera or microphone is in use by another application");
    default: return new LongspanError("media_failed", message);
  }
}
