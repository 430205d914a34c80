//! The HLS playlists of a recording (RFC 8216).

use std::fmt::Write;

use longspan_media::recording::Format;

use crate::index::{Segment, sha256};

/// The name of a format's init segment.
pub fn init_name(format: &Format) -> String {
    let json = serde_json::to_vec(format).expect("all keys are text");
    format!("init-{}.mp4", &sha256(&json)[..16])
}

/// A media playlist of [placed](crate::timeline::placed) segments, at the URIs that `uri` gives.
pub fn write(
    segments: &[(u64, &Segment)],
    has_ended: bool,
    uri: impl Fn(&Segment) -> String,
) -> String {
    write_with(segments, has_ended, init_name, uri)
}

/// The same with other URIs for the init segments.
pub fn write_with(
    segments: &[(u64, &Segment)],
    has_ended: bool,
    init_name: impl Fn(&Format) -> String,
    uri: impl Fn(&Segment) -> String,
) -> String {
    let longest = segments.iter().map(|it| it.1.duration).max().unwrap_or(0);
    let target = ((longest + 500_000) / 1_000_000).max(1);
    let kind = if has_ended { "VOD" } else { "EVENT" };
    let mut out = format!(
        "#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-TARGETDURATION:{target}\n#EXT-X-PLAYLIST-TYPE:{kind}\n"
    );
    out.push_str("#EXT-X-MEDIA-SEQUENCE:0\n#EXT-X-DISCONTINUITY-SEQUENCE:0\n");
    let mut before: Option<&Segment> = None;
    for &(at, segment) in segments {
        let is_new_format = before.is_none_or(|it| it.format != segment.format);
        let follows = before.is_some_and(|it| it.is_followed_by(segment.position));
        if before.is_some() && (is_new_format || !follows) {
            out.push_str("#EXT-X-DISCONTINUITY\n");
        }
        if is_new_format {
            let _ = writeln!(out, "#EXT-X-MAP:URI=\"{}\"", init_name(&segment.format));
        }
        if is_new_format || !follows {
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_micros(at);
            let time = humantime::format_rfc3339_millis(time);
            let _ = writeln!(out, "#EXT-X-PROGRAM-DATE-TIME:{time}");
        }
        let (seconds, micros) = (segment.duration / 1_000_000, segment.duration % 1_000_000);
        let _ = writeln!(out, "#EXTINF:{seconds}.{micros:06},\n{}", uri(segment));
        before = Some(segment);
    }
    if has_ended {
        out.push_str("#EXT-X-ENDLIST\n");
    }
    out
}
