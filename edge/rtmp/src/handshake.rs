//! The simple handshake (§5.2).
//!
//! Clients that offer the digest handshake (ffmpeg, Flash: C1 has a version other than 0) continue without
//! digests, because S1 has version 0. S2 is an exact copy of C1: librtmp (OBS), GStreamer and nginx-rtmp's
//! clients compare it.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The protocol version.
const VERSION: u8 = 3;

/// The size of C1, S1, C2 and S2 each, in bytes.
const SIZE: usize = 1536;

/// One side of the handshake, described as the server's.
#[derive(Debug)]
pub(super) struct Handshake {
    state: State,
    buffer: BytesMut,
    /// None: the hello has been sent.
    nonce: Option<u64>,
}

#[derive(Debug, PartialEq)]
enum State {
    /// Waiting for C0 and C1.
    AwaitC1,
    /// Waiting for C2.
    AwaitC2,
    Done,
}

impl Handshake {
    pub(super) fn new(nonce: u64) -> Handshake {
        Handshake {
            state: State::AwaitC1,
            buffer: BytesMut::new(),
            nonce: Some(nonce),
        }
    }

    /// For a client, which sends its [`hello`] first. S0, S1 and S2 then take the places of C0, C1 and C2.
    pub(super) fn after_hello() -> Handshake {
        Handshake {
            nonce: None,
            ..Handshake::new(0)
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// Takes bytes. Returns what to send, and the bytes that follow the handshake. The error is the version that
    /// the client requested.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Result<(Option<Bytes>, BytesMut), u8> {
        self.buffer.extend_from_slice(bytes);
        let mut answer = None;
        if self.state == State::AwaitC1 {
            // 6 is RTMPE. Clients of text protocols end here, too.
            if let Some(version) = self.buffer.first()
                && *version != VERSION
            {
                return Err(*version);
            }
            if self.buffer.len() > SIZE {
                self.buffer.advance(1);
                let c1 = self.buffer.split_to(SIZE);
                let mut out = self.nonce.map(hello).unwrap_or_default();
                out.put_slice(&c1);
                answer = Some(out.freeze());
                self.state = State::AwaitC2;
            }
        }
        if self.state == State::AwaitC2 && self.buffer.len() >= SIZE {
            // C2 is not checked: clients with digests do not send a copy of S1.
            self.buffer.advance(SIZE);
            self.state = State::Done;
        }
        let rest = match self.state {
            State::Done => self.buffer.split(),
            _ => BytesMut::new(),
        };
        Ok((answer, rest))
    }
}

/// C0 and C1, or S0 and S1.
pub(super) fn hello(nonce: u64) -> BytesMut {
    let mut out = BytesMut::with_capacity(1 + 2 * SIZE);
    out.put_u8(VERSION);
    out.put_u64(0); // time 0, version 0
    let mut random = nonce;
    for _ in 0..(SIZE - 8) / 8 {
        // Knuth's MMIX generator. The bytes only have to differ between connections.
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        out.put_u64(random);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_and_returns_the_rest_for_any_split() {
        let c1: Vec<u8> = (0..SIZE).map(|i| i as u8).collect();
        let hello = [&[VERSION], &c1[..], &[9; SIZE], b"rest"].concat();
        for step in [1, 7, 1537, 4000] {
            let mut handshake = Handshake::new(1);
            let (mut sent, mut rest) = (Vec::new(), Vec::new());
            for part in hello.chunks(step) {
                if handshake.is_done() {
                    rest.extend_from_slice(part);
                    continue;
                }
                let (answer, behind) = handshake.receive(part).unwrap();
                sent.extend(answer.into_iter().flatten());
                rest.extend_from_slice(&behind);
            }
            assert_eq!(sent.len(), 1 + 2 * SIZE);
            assert_eq!(sent[..9], [3, 0, 0, 0, 0, 0, 0, 0, 0]);
            assert_eq!(sent[1 + SIZE..], c1);
            assert_eq!(rest, b"rest");
        }
    }

    #[test]
    fn rejects_other_protocols_at_the_first_byte() {
        assert_eq!(Handshake::new(1).receive(b"GET").unwrap_err(), b'G');
        assert_eq!(Handshake::new(1).receive(&[6]).unwrap_err(), 6);
    }
}
