//! Which streams WebRTC players can decode.

use longspan_media::Catalog;

/// Fails with the reason, and what to do instead.
pub(crate) fn check_playable(catalog: &Catalog) -> Result<(), String> {
    if let Some(video) = catalog.video() {
        if !video.codec.starts_with("avc1") {
            return Err(format!(
                "the stream's video is {}, but WebRTC playback supports only H.264; watch it over HLS or MP4",
                video.codec
            ));
        }
        if video.b_frames {
            let why = "the stream has B-frames, which WebRTC cannot play: set B-frames (bframes, bf) to 0 in the \
                encoder, or its tune to zerolatency, or watch over HLS or MP4";
            return Err(why.to_owned());
        }
    }
    match catalog.audio().filter(|_| catalog.opus.is_none()) {
        Some(audio) => Err(format!(
            "the stream's audio is {}, which cannot be transcoded for WebRTC; watch it over HLS or MP4",
            audio.codec
        )),
        None => Ok(()),
    }
}
