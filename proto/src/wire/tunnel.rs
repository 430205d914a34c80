//! The opening of a stream that carries a node's connection to a controller (WIRE.md, "Tunnels").

use bytes::{Bytes, BytesMut};

use super::{
    codec::{Error, Reader, Writer},
    control::MAX_PATH,
};
use crate::ids::NodeId;

/// The type of the stream.
pub const TUNNEL_STREAM: u64 = 6;
/// The byte with which a relay reports that the tunnel is open.
pub const OPENED: u8 = 0;
/// The longest URL, in bytes.
const MAX_URL: usize = 512;

/// Asks a relay for a byte stream to a controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tunnel {
    /// The controller's URL.
    pub url: String,
    /// The nodes crossed so far, the sender last.
    pub crossed: Vec<NodeId>,
}

impl Tunnel {
    /// Appends the stream's type and the opening with its length.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut body = BytesMut::new();
        body.text_up_to(&self.url, MAX_URL);
        body.names(&self.crossed);
        out.varint(TUNNEL_STREAM);
        out.prefixed(&body);
    }

    /// Reads an opening without type and length.
    pub fn decode(body: Bytes) -> Result<Tunnel, Error> {
        let mut r = Reader::new(body);
        Ok(Tunnel {
            url: r.text("controller URL", MAX_URL)?,
            crossed: r.names("crossed", MAX_PATH)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let tunnel = Tunnel {
            url: "https://c".into(),
            crossed: vec![NodeId::new("e").expect("a name")],
        };
        let mut out = BytesMut::new();
        tunnel.encode(&mut out);
        assert_eq!(&out[..], b"\x06\x0d\x09https://c\x01\x01e");
        assert_eq!(Tunnel::decode(out.freeze().slice(2..)), Ok(tunnel));
    }
}
