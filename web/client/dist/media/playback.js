// What a video element plays, as the screen sees it; and the two that the browser plays by itself: a WebRTC session, and HLS.
/** How long a stream may have no picture before its sound is played alone: elements wait for a picture otherwise. */
const PICTURE_MS = 1_500;
/** A stream of tracks; `ended` is called when it is not shown any more. */
export class StreamPlayback {
    video;
    stream;
    ended;
    timer;
    constructor(video, stream, ended) {
        this.video = video;
        this.stream = stream;
        this.ended = ended;
        video.srcObject = stream;
        this.timer = setTimeout(() => {
            const [picture] = stream.getVideoTracks();
            if (!picture?.muted || video.readyState > 0 || stream.getAudioTracks().length === 0)
                return;
            stream.removeTrack(picture);
            picture.addEventListener("unmute", () => stream.addTrack(picture), { once: true });
            // Loads it anew.
            video.srcObject = stream;
        }, PICTURE_MS);
    }
    get hasPictures() { return this.stream.getVideoTracks().length > 0; }
    originTime() { return null; }
    check() { }
    close() {
        clearTimeout(this.timer);
        if (this.video.srcObject === this.stream)
            this.video.srcObject = null;
        this.ended();
    }
}
/** Whether the browser plays HLS without help, as iPhones do. */
export const playsHls = () => document.createElement("video").canPlayType("application/vnd.apple.mpegurl") !== "";
/** How far behind the newest media HLS may fall before it skips ahead, in seconds: after a phone's sleep. */
const MAX_LAG = 15;
export class HlsPlayback {
    video;
    url;
    hasPictures = true;
    listening = new AbortController();
    constructor(video, url, failed) {
        this.video = video;
        this.url = url;
        const { signal } = this.listening;
        video.addEventListener("error", () => failed(video.error?.message || "the playlist cannot be played"), { signal });
        video.addEventListener("ended", () => failed("the stream ended"), { signal });
        video.src = url;
    }
    /** `getStartDate` is in Safari only (WHATWG HTML removed it): the wall clock of the playlist's dates. */
    originTime(mediaS) {
        const start = this.video.getStartDate?.().getTime();
        return start ? start + mediaS * 1_000 : null;
    }
    check() {
        const { seekable, currentTime } = this.video;
        const live = seekable.length > 0 ? seekable.end(seekable.length - 1) : NaN;
        if (live - currentTime > MAX_LAG)
            this.video.currentTime = live;
    }
    close() {
        this.listening.abort();
        if (this.video.src === this.url)
            this.video.removeAttribute("src");
    }
}
