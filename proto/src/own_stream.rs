//! The names of a participant's own streams.

use crate::{
    hash::{FNV_OFFSET, fnv1a},
    ids::Stream,
};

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
    let camera = stream.strip_suffix("-screen").unwrap_or(stream);
    let group = camera
        .rsplit_once("~g")
        .filter(|(_, number)| number.parse::<u16>().is_ok());
    let names = [stream, camera, group.map_or(camera, |(name, _)| name)];
    names
        .iter()
        .any(|name| stream_with(identity, &stream[name.len()..]) == stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_of_any_length_has_streams_of_its_own() {
        for identity in ["a b", "a-screen", &"a".repeat(125), &"я".repeat(128)] {
            for suffix in ["", "-screen", "~g2", "~g2-screen"] {
                let stream = Stream::new(&stream_with(identity, suffix)).unwrap();
                assert!(is_own(&stream, identity) && !is_own(&stream, &format!("{identity}x")));
            }
        }
        assert_eq!(stream_of(&"a".repeat(128)), "a".repeat(128));
        assert_eq!(
            stream_of(&"a".repeat(129)),
            "a".repeat(90) + "~hba20d66a82fdb40c"
        );
    }
}
