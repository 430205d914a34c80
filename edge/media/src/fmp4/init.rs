//! The init segment, which a decoder needs before the first fragment.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    boxes::{put_box, put_full_box},
    track_format::timescale,
    track_id,
};
use crate::{AudioTrack, Catalog, TrackInfo, VideoCodec, VideoTrack, opus, vp8};

/// What a `trak` says of a track, apart from its sample tables.
pub(super) struct TrackBox<'a> {
    /// At least one. The last one gives the track its size.
    pub descriptions: &'a [TrackInfo],
    pub timescale: u32,
    /// In its timescale; 0: the samples are in fragments.
    pub duration: u64,
    /// How much later than the movie it begins.
    pub delay_ms: u32,
}

/// The init segment (`ftyp`, `moov`) of a stream. The same catalog gives the same bytes.
pub fn init(catalog: &Catalog) -> Bytes {
    let mut out = BytesMut::with_capacity(2_048);
    put_box(&mut out, b"ftyp", |out| {
        out.put_slice(b"iso6\0\0\0\0iso6avc1mp41");
    });
    put_box(&mut out, b"moov", |out| {
        put_movie_header(out, 0);
        for track in &catalog.tracks {
            let header = TrackBox {
                descriptions: std::slice::from_ref(track),
                timescale: timescale(track.kind()),
                duration: 0,
                delay_ms: 0,
            };
            // Empty: all samples are in the fragments.
            put_track(out, &header, |out| {
                put_full_box(out, b"stts", 0, 0, |out| out.put_u32(0));
                put_full_box(out, b"stsc", 0, 0, |out| out.put_u32(0));
                put_full_box(out, b"stsz", 0, 0, |out| out.put_u64(0));
                put_full_box(out, b"stco", 0, 0, |out| out.put_u32(0));
            });
        }
        put_box(out, b"mvex", |out| {
            for track in &catalog.tracks {
                // Defaults (§8.8.3), all overridden in the fragments.
                put_full_box(out, b"trex", 0, 0, |out| {
                    out.put_u32(track_id(track.kind()));
                    out.put_u32(1);
                    out.put_bytes(0, 12);
                });
            }
        });
    });
    out.freeze()
}

/// The unity matrix (§6.2.2).
fn put_matrix(out: &mut BytesMut) {
    for value in [0x10000, 0, 0, 0, 0x10000, 0, 0, 0, 0x4000_0000] {
        out.put_u32(value);
    }
}

/// `mvhd` (§8.2.2).
pub(super) fn put_movie_header(out: &mut BytesMut, duration_ms: u32) {
    put_full_box(out, b"mvhd", 0, 0, |out| {
        out.put_bytes(0, 8);
        out.put_u32(1_000); // its timescale, for the duration
        out.put_u32(duration_ms);
        out.put_u32(0x10000); // rate
        out.put_u16(0x100); // volume
        out.put_bytes(0, 10);
        put_matrix(out);
        out.put_bytes(0, 24);
        out.put_u32(3); // next track id
    });
}

/// `tables` appends the sample tables.
pub(super) fn put_track(out: &mut BytesMut, header: &TrackBox, tables: impl FnOnce(&mut BytesMut)) {
    let track = &header.descriptions[header.descriptions.len() - 1];
    let duration_ms = (u128::from(header.duration) * 1_000 / u128::from(header.timescale)) as u32;
    let id = track_id(track.kind());
    let (volume, width, height) = match track {
        TrackInfo::Video(v) => (0, v.width, v.height),
        TrackInfo::Audio(_) => (0x100, 0, 0),
    };
    put_box(out, b"trak", |out| {
        // Flags (§8.3.2): enabled, in the movie.
        put_full_box(out, b"tkhd", 0, 3, |out| {
            out.put_bytes(0, 8);
            out.put_u32(id);
            out.put_u32(0);
            out.put_u32(duration_ms.saturating_add(header.delay_ms));
            out.put_bytes(0, 8 + 2 + 2);
            out.put_u16(volume);
            out.put_u16(0);
            put_matrix(out);
            out.put_u32(width << 16);
            out.put_u32(height << 16);
        });
        if header.delay_ms > 0 {
            // An empty edit, then the whole track (§8.6.6).
            put_box(out, b"edts", |out| {
                put_full_box(out, b"elst", 0, 0, |out| {
                    let edits = [
                        2,
                        header.delay_ms,
                        u32::MAX,
                        0x10000,
                        duration_ms,
                        0,
                        0x10000,
                    ];
                    edits.into_iter().for_each(|it| out.put_u32(it));
                });
            });
        }
        put_box(out, b"mdia", |out| put_media(out, header, tables));
    });
}

fn put_media(out: &mut BytesMut, header: &TrackBox, tables: impl FnOnce(&mut BytesMut)) {
    let track = &header.descriptions[0];
    let is_long = header.duration > u32::MAX.into();
    let field = if is_long { 8 } else { 4 };
    put_full_box(out, b"mdhd", is_long.into(), 0, |out| {
        out.put_bytes(0, 2 * field);
        out.put_u32(header.timescale);
        out.put_uint(header.duration, field);
        out.put_u16(0x55c4); // language "und" (§8.4.2.3)
        out.put_u16(0);
    });
    let (handler, name): (&[u8; 4], &[u8]) = match track {
        TrackInfo::Video(_) => (b"vide", b"video\0"),
        TrackInfo::Audio(_) => (b"soun", b"audio\0"),
    };
    put_full_box(out, b"hdlr", 0, 0, |out| {
        out.put_u32(0);
        out.put_slice(handler);
        out.put_bytes(0, 12);
        out.put_slice(name);
    });
    put_box(out, b"minf", |out| {
        match track {
            TrackInfo::Video(_) => put_full_box(out, b"vmhd", 0, 1, |out| out.put_bytes(0, 8)),
            TrackInfo::Audio(_) => put_full_box(out, b"smhd", 0, 0, |out| out.put_bytes(0, 4)),
        }
        put_box(out, b"dinf", |out| {
            put_full_box(out, b"dref", 0, 0, |out| {
                out.put_u32(1);
                put_full_box(out, b"url ", 0, 1, |_| {}); // in this file
            });
        });
        put_box(out, b"stbl", |out| {
            put_full_box(out, b"stsd", 0, 0, |out| {
                out.put_u32(header.descriptions.len() as u32);
                for description in header.descriptions {
                    match description {
                        TrackInfo::Video(video) => put_visual_sample_entry(out, video),
                        TrackInfo::Audio(audio) => put_audio_sample_entry(out, audio),
                    }
                }
            });
            tables(out);
        });
    });
}

/// `avc1`, `hvc1`, `av01` or `vp08` (§12.1.3), with the decoder config. Players of Apple take HEVC only as `hvc1`.
fn put_visual_sample_entry(out: &mut BytesMut, video: &VideoTrack) {
    let codec = video.codec();
    put_box(out, &codec.fourcc(), |out| {
        out.put_bytes(0, 6);
        out.put_u16(1); // data reference
        out.put_bytes(0, 16);
        out.put_u16(u16::try_from(video.width).unwrap_or(u16::MAX));
        out.put_u16(u16::try_from(video.height).unwrap_or(u16::MAX));
        out.put_u32(0x48_0000); // 72 dpi, as the specification requires
        out.put_u32(0x48_0000);
        out.put_u32(0);
        out.put_u16(1); // frames per sample
        out.put_bytes(0, 32); // compressor name
        out.put_u16(24); // depth
        out.put_i16(-1);
        put_box(out, &codec.config_box(), |out| match codec {
            VideoCodec::Vp8 => out.put_slice(&vp8::VPCC),
            _ => out.put_slice(&video.config),
        });
    });
}

/// `mp4a` (ISO/IEC 14496-14 §5.6) or `Opus`, with the decoder config.
fn put_audio_sample_entry(out: &mut BytesMut, audio: &AudioTrack) {
    let is_opus = audio.config == opus::CONFIG;
    put_box(out, if is_opus { b"Opus" } else { b"mp4a" }, |out| {
        out.put_bytes(0, 6);
        out.put_u16(1); // data reference
        out.put_bytes(0, 8);
        out.put_u16(u16::from(audio.channels));
        out.put_u16(16); // bits per sample
        out.put_u32(0);
        // 16.16 fixed point. A higher rate is in the decoder config only (ISO/IEC 14496-12 §12.2.3).
        out.put_u32(u16::try_from(audio.sample_rate).map_or(0, |rate| u32::from(rate) << 16));
        match is_opus {
            true => put_box(out, b"dOps", |out| out.put_slice(&audio.config)),
            false => put_full_box(out, b"esds", 0, 0, |out| put_es_descriptor(out, audio)),
        }
    });
}

/// The ES descriptor (ISO/IEC 14496-1 §7.2.6.5).
fn put_es_descriptor(out: &mut BytesMut, audio: &AudioTrack) {
    const ES: u8 = 3;
    const DECODER_CONFIG: u8 = 4;
    const DECODER_SPECIFIC: u8 = 5;
    const SYNC_LAYER: u8 = 6;
    const HEADER: usize = 5;
    let specific = audio.config.len();
    let decoder = 13 + HEADER + specific;
    put_descriptor(out, ES, 3 + HEADER + decoder + HEADER + 1);
    out.put_u16(0); // id: that of the track
    out.put_u8(0);
    put_descriptor(out, DECODER_CONFIG, decoder);
    out.put_u8(0x40); // MPEG-4 audio
    out.put_u8(0x15); // an audio stream
    out.put_uint(0, 3);
    let bitrate = audio
        .bitrate
        .and_then(|b| u32::try_from(b).ok())
        .unwrap_or(0);
    out.put_u32(bitrate); // maximum
    out.put_u32(bitrate); // average
    put_descriptor(out, DECODER_SPECIFIC, specific);
    out.put_slice(&audio.config);
    put_descriptor(out, SYNC_LAYER, 1);
    out.put_u8(2); // predefined for MP4 files
}

/// A descriptor's tag and length, in the four-byte form (ISO/IEC 14496-1 §8.3.3).
fn put_descriptor(out: &mut BytesMut, tag: u8, len: usize) {
    out.put_u8(tag);
    for shift in [21, 14, 7] {
        out.put_u8(0x80 | (len >> shift & 0x7f) as u8);
    }
    out.put_u8((len & 0x7f) as u8);
}
