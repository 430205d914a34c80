//! Opus streams (RFC 7845). Their packets need no decoder config.

/// Why a stream is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The ID header is of another version, or too short.
    #[error("invalid Opus ID header")]
    Header,
    /// WebRTC has no more than two channels.
    #[error("Opus with {0} channels is not supported; publish mono or stereo")]
    Channels(u8),
}

/// Checks an ID header (RFC 7845 §5.1), with which encoders begin.
pub fn check_id_header(header: &[u8]) -> Result<(), Error> {
    const MIN: usize = 19;
    /// Versions up to this one are compatible.
    const MAX_VERSION: u8 = 15;
    let fields = header.strip_prefix(b"OpusHead").ok_or(Error::Header)?;
    match fields {
        [..=MAX_VERSION, channels, ..] if header.len() >= MIN => match channels {
            1 | 2 => Ok(()),
            other => Err(Error::Channels(*other)),
        },
        _ => Err(Error::Header),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_mono_and_stereo() {
        // ffmpeg's libopus, mono.
        let mut header = *b"OpusHead\x01\x01\x38\x01\x80\xbb\0\0\0\0\0";
        assert_eq!(check_id_header(&header), Ok(()));
        header[9] = 6;
        assert_eq!(check_id_header(&header), Err(Error::Channels(6)));
        header[8] = 16;
        assert_eq!(check_id_header(&header), Err(Error::Header));
        assert_eq!(check_id_header(&header[..18]), Err(Error::Header));
        assert_eq!(check_id_header(b""), Err(Error::Header));
    }
}
