// Runs before a page's own script: small devices that a test can break, and a hidden page at its most throttled.

/** Every track that the page has opened. */
window.opened = [];
/** The error of `getUserMedia` for "audio" or "video". */
window.broken = {};
/** The kinds of the tracks that capture now, with "muted" for those that send nothing. */
window.capturing = () => opened.filter(({ readyState }) => readyState === "live").map(({ kind, enabled }) => (enabled ? kind : "muted")).sort().join();
window.unplug = (kind) => {
  const track = opened.findLast((it) => it.kind === kind);
  track.stop();
  track.dispatchEvent(new Event("ended"));
};

if (navigator.mediaDevices) {
  const real = navigator.mediaDevices.getUserMedia.bind(navigator.mediaDevices);
  navigator.mediaDevices.getUserMedia = navigator.mediaDevices.getDisplayMedia = async ({ audio, video }) => {
    const error = (audio && broken.audio) || (video && broken.video);
    if (error) throw new DOMException("", error);
    // Noise suppression would remove the fake microphone's beep.
    const media = await real({ audio: audio && { noiseSuppression: false, echoCancellation: false }, video: video && { width: 320, height: 180 } });
    opened.push(...media.getTracks());
    return media;
  };
}

for (const name of ["setTimeout", "setInterval"]) {
  const real = window[name];
  window[name] = (run, ms) => real(() => { if (!document.hidden) run(); }, ms);
}
