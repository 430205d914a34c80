//! File names below `/hls/ROOM/STREAM/`. The same on every edge.

use std::fmt;

use longspan_proto::{
    hash::{FNV_OFFSET, fnv1a},
    ids::Generation,
};

/// A file below `/hls/ROOM/STREAM/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Name {
    /// `index.m3u8`: the media playlist.
    Playlist,
    /// `master.m3u8`: the multivariant playlist.
    Multivariant,
    /// `init-HASH.mp4`: an init segment, with a hash of its content.
    Init(u64),
    /// `GENERATION-SEQUENCE.m4s`: a segment.
    Segment {
        /// The stream's generation.
        generation: Generation,
        /// The media sequence number.
        sequence: u64,
    },
    /// `GENERATION-SEQUENCE.sha256`: the hash of a segment, in hex.
    Digest {
        /// The stream's generation.
        generation: Generation,
        /// The segment's media sequence number.
        sequence: u64,
    },
    /// `GENERATION-SEQUENCE.INDEX.m4s`: a part of a segment.
    Part {
        /// The stream's generation.
        generation: Generation,
        /// The segment's media sequence number.
        sequence: u64,
        /// The part's index in the segment.
        index: usize,
    },
}

impl Name {
    /// Parses a file name.
    pub fn parse(file: &str) -> Option<Name> {
        let name = Name::parse_any_spelling(file)?;
        // Only one spelling is valid, so that caches hold each file once.
        (name.to_string() == file).then_some(name)
    }

    fn parse_any_spelling(file: &str) -> Option<Name> {
        if file == "index.m3u8" {
            return Some(Name::Playlist);
        }
        if file == "master.m3u8" {
            return Some(Name::Multivariant);
        }
        if let Some(hash) = file.strip_prefix("init-") {
            let hash = hash.strip_suffix(".mp4")?;
            return Some(Name::Init(u64::from_str_radix(hash, 16).ok()?));
        }
        let hashed = file.strip_suffix(".sha256");
        let (generation, sequence) = hashed.or(file.strip_suffix(".m4s"))?.split_once('-')?;
        let (era, counter) = generation.split_once('.')?;
        let counter: u64 = counter.parse().ok()?;
        if counter >= 1 << 48 {
            return None;
        }
        let generation = Generation::new(era.parse().ok()?, counter);
        Some(match sequence.split_once('.') {
            None if hashed.is_some() => Name::Digest {
                generation,
                sequence: sequence.parse().ok()?,
            },
            None => Name::Segment {
                generation,
                sequence: sequence.parse().ok()?,
            },
            Some((sequence, index)) => Name::Part {
                generation,
                sequence: sequence.parse().ok()?,
                index: index.parse().ok()?,
            },
        })
    }

    /// The name of an init segment, from the FNV-1a hash of its bytes. It distinguishes the configs of one
    /// stream, so a publisher can only harm its own stream with a collision.
    pub fn of_init(init: &[u8]) -> Name {
        Name::Init(fnv1a(FNV_OFFSET, init.iter().copied()))
    }

    /// The `Content-Type`.
    pub fn content_type(&self) -> &'static str {
        match self {
            Name::Playlist | Name::Multivariant => "application/vnd.apple.mpegurl",
            Name::Init(_) | Name::Segment { .. } | Name::Part { .. } => "video/mp4",
            Name::Digest { .. } => "text/plain",
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Playlist => f.write_str("index.m3u8"),
            Name::Multivariant => f.write_str("master.m3u8"),
            Name::Init(hash) => write!(f, "init-{hash:016x}.mp4"),
            Name::Segment {
                generation,
                sequence,
            } => write!(f, "{generation}-{sequence}.m4s"),
            Name::Digest {
                generation,
                sequence,
            } => write!(f, "{generation}-{sequence}.sha256"),
            Name::Part {
                generation,
                sequence,
                index,
            } => write!(f, "{generation}-{sequence}.{index}.m4s"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden() {
        let segment = Name::Segment {
            generation: Generation::new(1, 7),
            sequence: 4_711,
        };
        let part = Name::Part {
            generation: Generation::new(1, 7),
            sequence: 4_711,
            index: 3,
        };
        let digest = Name::Digest {
            generation: Generation::new(1, 7),
            sequence: 4_711,
        };
        for (file, name) in [
            ("1.7-4711.sha256", digest),
            ("index.m3u8", Name::Playlist),
            ("master.m3u8", Name::Multivariant),
            ("1.7-4711.3.m4s", part),
            ("init-00000000000000ff.mp4", Name::Init(255)),
            ("1.7-4711.m4s", segment),
        ] {
            assert_eq!(Name::parse(file), Some(name));
            assert_eq!(name.to_string(), file);
        }
        // The published test vector of FNV-1a.
        assert_eq!(Name::of_init(b"a"), Name::Init(0xaf63_dc4c_8601_ec8c));
    }

    #[test]
    fn rejects_other_spellings() {
        for file in [
            "",
            "index.m3u",
            "init-ff.mp4",
            "init-00000000000000FF.mp4",
            "1.7-04711.m4s",
            "1.7-+1.m4s",
            "1.281474976710656-1.m4s",
            "65536.1-1.m4s",
            "1.7-1.2.sha256",
            "1.7-1.m4s.m4s",
            "1.7-1.03.m4s",
            "1.7-1.2.3.m4s",
            "../1.7-1.m4s",
        ] {
            assert_eq!(Name::parse(file), None, "{file}");
        }
    }
}
