//! The names of codecs that are refused.

/// The name of a FourCC of Enhanced RTMP.
pub(super) fn fourcc(fourcc: [u8; 4]) -> String {
    let name = match &fourcc {
        b"vp08" => "VP8",
        b"vp09" => "VP9",
        b"vvc1" => "VVC",
        b"fLaC" => "FLAC",
        b"ac-3" => "AC-3",
        b"ec-3" => "E-AC-3",
        b".mp3" => "MP3",
        other => return format!("{:?} (Enhanced RTMP)", other.escape_ascii().to_string()),
    };
    format!("{name} (Enhanced RTMP)")
}

/// The name of a `CodecID` (§E.4.3.1).
pub(super) fn video(id: u8) -> String {
    let name = match id {
        2 => "Sorenson H.263",
        3 => "Screen video",
        4 => "VP6",
        5 => "VP6 with alpha",
        6 => "Screen video 2",
        8 => "H.263",
        9 => "MPEG-4 part 2",
        // Not in the specification, and without a common header. Encoders of today send AV1 by Enhanced RTMP.
        13 => "AV1 without Enhanced RTMP",
        _ => return format!("number {id}"),
    };
    name.to_owned()
}

/// The name of a `SoundFormat` (§E.4.2.1).
pub(super) fn audio(format: u8) -> String {
    let name = match format {
        0 | 3 => "PCM",
        1 => "ADPCM",
        2 | 14 => "MP3",
        4..=6 => "Nellymoser",
        7 => "G.711 A-law",
        8 => "G.711 mu-law",
        11 => "Speex",
        // Not in the specification.
        13 => "Opus without Enhanced RTMP",
        _ => return format!("number {format}"),
    };
    name.to_owned()
}
