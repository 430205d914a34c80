//! The names of a participant's own streams.

use crate::{
    hash::{FNV_OFFSET, fnv1a},
    ids::Stream,
};

/// The suffixes of a LiveKit client's further tracks.
pub const FURTHER: [&str; 2] = ["~t2", "~t3"];

/// The bytes that a shortened name keeps before its hash.
const KEPT: usize = 90;

/// An identity as a stream's name: other characters become `~` and two hex digits per byte. One that would be too long ends in
/// `~h` and a hash. As `streamOf` in `longspan-client`.
pub fn stream_of(identity: &str) -> String {
    stream_with(identity, "")
}

/// The same with a suffix, such as `-screen`.
pub fn stream_with(identity: &str, suffix: &str) -> String {
    let name = escaped(identity);
    match name
        .get(..KEPT)
        .filter(|_| name.len() + suffix.len() > Stream::MAX_LEN)
    {
        Some(kept) => format!(
            "{kept}~h{:016x}{suffix}",
            fnv1a(FNV_OFFSET, identity.bytes())
        ),
        None => name + suffix,
    }
}

fn escaped(identity: &str) -> String {
    let escape = |(at, byte): (usize, u8)| match byte.is_ascii_alphanumeric()
        || b"_.-".contains(&byte)
        || (byte == b'@' && at > 0)
    {
        true => char::from(byte).to_string(),
        false => format!("~{byte:02x}"),
    };
    identity.bytes().enumerate().map(escape).collect()
}

/// The identity's name, then `~gN` in a breakout group, then `-screen` for a screen.
pub fn is_own(stream: &str, identity: &str) -> bool {
    // Rosters are searched with this, so most identities are ruled out without an allocation.
    let unescaped = stream.bytes().take_while(|byte| *byte != b'~');
    if unescaped.zip(identity.bytes()).any(|(a, b)| a != b) {
        return false;
    }
    let camera = stream.strip_suffix("-screen").unwrap_or(stream);
    let group = camera
        .rsplit_once("~g")
        .filter(|(_, number)| number.parse::<u16>().is_ok());
    let names = [stream, camera, group.map_or(camera, |(name, _)| name)];
    names
        .iter()
        .any(|name| stream_with(identity, &stream[name.len()..]) == stream)
}

/// Whether an identity gets this name even if another publisher has it. A name has at most one owner: `anna-screen` is that of `anna`, also
/// if somebody has this identity. It includes the names `~t2` and `~t3` of a LiveKit client's further tracks.
pub fn is_owner(stream: &str, identity: &str) -> bool {
    let is_further = |suffix| stream.ends_with(suffix) && stream_with(identity, suffix) == stream;
    !identity.is_empty()
        && !identity.ends_with("-screen")
        && (is_own(stream, identity) || FURTHER.into_iter().any(is_further))
}

/// A short hash that is the same for all streams with one owner. Different owners rarely share it.
pub fn fingerprint(stream: &str) -> u32 {
    let mut name = stream.trim_end_matches("-screen");
    if let Some((owner, suffix)) = name.rsplit_once('~')
        && suffix.starts_with(['g', 't'])
    {
        name = owner.trim_end_matches("-screen");
    }
    let hash = fnv1a(FNV_OFFSET, name.bytes().take(KEPT));
    (hash ^ (hash >> 32)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_owner() {
        for stream in ["a~20b", "a~20b-screen", "a~20b~g2-screen", "a~20b~t3"] {
            let all = ["", "a", "a b", "a b-screen", "a~20b"];
            let owners = Vec::from_iter(all.into_iter().filter(|it| is_owner(stream, it)));
            assert_eq!(owners, ["a b"], "{stream}");
        }
    }

    #[test]
    fn an_identity_of_any_length_has_streams_of_its_own() {
        for identity in ["a b", "a-screen", &"a".repeat(125), &"я".repeat(128)] {
            for suffix in ["", "-screen", "~g2", "~g2-screen"] {
                let stream = Stream::new(&stream_with(identity, suffix)).unwrap();
                assert!(is_own(&stream, identity) && !is_own(&stream, &format!("{identity}x")));
                assert_eq!(fingerprint(&stream), fingerprint(&stream_of(identity)));
                assert_ne!(fingerprint(&stream), fingerprint("b"));
            }
        }
        assert_eq!(stream_of(&"a".repeat(128)), "a".repeat(128));
        assert_eq!(
            stream_of(&"a".repeat(129)),
            "a".repeat(90) + "~hba20d66a82fdb40c"
        );
    }
}
