/** The oldest browsers that run the classroom, the check page and the client, by their names in MDN's compatibility data. */
export const OLDEST = { chrome: 86, safari_ios: 15 };

/** The same for esbuild. */
export const TARGET = [`chrome${OLDEST.chrome}`, `ios${OLDEST.safari_ios}`];

/**
 * Runs a page's code only in those browsers; otherwise src/shared/too-old.html shows its message.
 * `replaceChildren` is new in Chromium 86, and `createImageBitmap` in iOS 15.
 */
export const ifSupported = (code) => `"use strict";if(document.body.replaceChildren&&window.createImageBitmap){window.longspanStarted=true;${code}}`;
