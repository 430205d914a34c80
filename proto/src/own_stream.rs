//! The names of a participant's own streams.

/// An identity as a stream's name: other characters become `~` and two hex digits per byte. As `streamOf` in
/// `longspan-client`.
pub fn stream_of(identity: &str) -> String {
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
    let Some(rest) = stream.strip_prefix(&stream_of(identity)) else {
        return false;
    };
    let rest = rest.strip_suffix("-screen").unwrap_or(rest);
    rest.is_empty()
        || rest
            .strip_prefix("~g")
            .is_some_and(|it| it.parse::<u16>().is_ok())
}
