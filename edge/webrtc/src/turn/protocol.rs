//! The server's side of one TURN connection (RFC 8656). Pure: bytes and the nonce are arguments.
//!
//! It differs from a general server in that there is a single peer, and an allocation lasts until it is released or its
//! connection ends. So permissions and channels need no timers.

use std::net::SocketAddr;

use aws_lc_rs::hmac;
use md5::{Digest, Md5};
use str0m::ice::{StunMessage, StunMessageBuilder, TransId};

const REALM: &str = "longspan";

/// What clients are told, in seconds: the default of RFC 8656 §7.2.
const LIFETIME: u32 = 600;

/// The longest frame: a packet of a browser has at most 1,500 bytes, and a request less.
const MAX_FRAME: usize = 4_096;

/// A STUN message has at most this many bytes beside its data.
const MAX_OVERHEAD: usize = 256;

/// How many frames a connection may send without having an allocation. Browsers need two.
const MAX_ATTEMPTS: u8 = 6;

/// An error response's code and reason.
type Status = (u16, &'static str);

const BAD_REQUEST: Status = (400, "Bad Request");
const UNAUTHORIZED: Status = (401, "Unauthorized");
const FORBIDDEN: Status = (403, "Forbidden");
const MISMATCH: Status = (437, "Allocation Mismatch");
const STALE_NONCE: Status = (438, "Stale Nonce");
const WRONG_CREDENTIALS: Status = (441, "Wrong Credentials");

/// The addresses of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Endpoints {
    /// Where it comes from.
    pub client: SocketAddr,
    /// What the client is told as its relayed address. Nothing listens there.
    pub relayed: SocketAddr,
    /// The only address that it may send to.
    pub peer: SocketAddr,
}

/// What a connection needs of its server.
pub trait Host {
    /// The password of a user name.
    fn password(&self, username: &str) -> String;

    /// Makes the connection's allocation, for a client that has proven to know the password.
    fn allocate(&mut self, username: &str) -> Result<(), Refusal>;

    /// Takes a packet for the peer. Called only after an allocation was made.
    fn deliver(&mut self, packet: &[u8]);

    /// The client has released its allocation: the connection is to be closed.
    fn release(&mut self);
}

/// Why an allocation is not made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The credentials are no longer valid.
    Expired,
    /// The user has too many.
    Quota,
    /// The server has too many.
    Capacity,
}

/// Why a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client sends something else than TURN, or too long a frame.
    #[error("neither a STUN message nor channel data of at most {MAX_FRAME} bytes")]
    Frame,
    /// The client has no valid credentials, or was refused.
    #[error("no allocation after {MAX_ATTEMPTS} messages")]
    NoAllocation,
}

/// See the module.
#[derive(Debug)]
pub struct Connection {
    endpoints: Endpoints,
    nonce: String,
    /// Whose allocation it has.
    username: Option<String>,
    channel: Option<u16>,
    attempts: u8,
}

impl Connection {
    /// `nonce` is random, and has at most 128 bytes.
    pub fn new(endpoints: Endpoints, nonce: String) -> Connection {
        Connection {
            endpoints,
            nonce,
            username: None,
            channel: None,
            attempts: 0,
        }
    }

    /// Handles the frame at the start of `input`, and returns its length; `None` if it is incomplete. A response is
    /// appended to `replies`.
    pub fn receive(
        &mut self,
        input: &[u8],
        host: &mut impl Host,
        replies: &mut Vec<u8>,
    ) -> Result<Option<usize>, Error> {
        let [first, second, high, low, ..] = *input else {
            return Ok(None);
        };
        let len = usize::from(u16::from_be_bytes([high, low]));
        let frame_len = match first {
            0..0x40 => 20 + len,
            // Over TCP, channel data is padded (§12.5).
            0x40..0x80 => 4 + len.next_multiple_of(4),
            _ => return Err(Error::Frame),
        };
        if frame_len > MAX_FRAME {
            return Err(Error::Frame);
        }
        let Some(frame) = input.get(..frame_len) else {
            return Ok(None);
        };
        if self.username.is_none() {
            if self.attempts == MAX_ATTEMPTS {
                return Err(Error::NoAllocation);
            }
            self.attempts += 1;
        }
        if self.channel == Some(u16::from_be_bytes([first, second])) {
            host.deliver(&frame[4..4 + len]);
        } else if first < 0x40
            && let Ok(message) = StunMessage::parse(frame)
        {
            self.message(&message, host, replies);
        }
        Ok(Some(frame_len))
    }

    /// Appends a packet of the peer for the client.
    pub fn put(&self, output: &mut Vec<u8>, packet: &[u8]) {
        let Some(channel) = self.channel else {
            let data = StunMessageBuilder::new().data().indication();
            let data = data.xor_peer_address(self.endpoints.peer).data(packet);
            return encode(data.build(TransId::new()), None, output);
        };
        output.extend(channel.to_be_bytes());
        // Packets are made for UDP, and much shorter than 64 KB.
        output.extend((packet.len() as u16).to_be_bytes());
        output.extend(packet);
        output.extend(&[0; 3][..packet.len().next_multiple_of(4) - packet.len()]);
    }

    fn message(&mut self, message: &StunMessage<'_>, host: &mut impl Host, replies: &mut Vec<u8>) {
        let builder = StunMessageBuilder::new();
        let response = if message.is_allocate_request() {
            builder.allocate()
        } else if message.is_refresh_request() {
            builder.refresh()
        } else if message.is_create_permission_request() {
            builder.create_permission()
        } else if message.is_channel_bind_request() {
            builder.channel_bind()
        } else {
            let is_for_peer = message.xor_peer_address() == Some(self.endpoints.peer);
            if message.is_send_indication() && is_for_peer && self.username.is_some() {
                host.deliver(message.data().unwrap_or_default());
            }
            return;
        };
        let id = message.trans_id();
        let (username, key) = match self.authenticate(message, host) {
            Ok(authenticated) => authenticated,
            Err((code, reason)) => {
                let failure = response.failure().error_code(code, reason);
                let challenge = failure.realm(REALM).nonce(&self.nonce);
                return encode(challenge.build(id), None, replies);
            }
        };
        let response = match self.request(message, username, host) {
            Err((code, reason)) => response.failure().error_code(code, reason),
            Ok(()) if message.is_allocate_request() => response
                .success()
                .xor_relayed_address(self.endpoints.relayed)
                .xor_mapped_address(self.endpoints.client)
                .lifetime(LIFETIME),
            Ok(()) if is_release(message) => response.success().lifetime(0),
            Ok(()) if message.is_refresh_request() => response.success().lifetime(LIFETIME),
            Ok(()) => response.success(),
        };
        encode(response.build(id), Some(&key), replies);
    }

    /// The long-term credential mechanism (RFC 8489 §9.2.4). Returns the user name and its key.
    fn authenticate<'a>(
        &self,
        request: &StunMessage<'a>,
        host: &impl Host,
    ) -> Result<(&'a str, [u8; 16]), Status> {
        let username = request.username().ok_or(UNAUTHORIZED)?;
        let key = key(username, &host.password(username));
        if !request.verify(&key, hmac_sha1) {
            return Err(UNAUTHORIZED);
        }
        if request.nonce() != Some(&self.nonce) {
            return Err(STALE_NONCE);
        }
        Ok((username, key))
    }

    /// Performs an authenticated request.
    fn request(
        &mut self,
        request: &StunMessage<'_>,
        username: &str,
        host: &mut impl Host,
    ) -> Result<(), Status> {
        match (&self.username, request.is_allocate_request()) {
            (None, true) => {
                host.allocate(username).map_err(|refusal| match refusal {
                    Refusal::Expired => FORBIDDEN,
                    Refusal::Quota => (486, "Allocation Quota Reached"),
                    Refusal::Capacity => (508, "Insufficient Capacity"),
                })?;
                self.username = Some(username.to_owned());
                return Ok(());
            }
            (None, false) | (Some(_), true) => return Err(MISMATCH),
            (Some(own), false) if own != username => return Err(WRONG_CREDENTIALS),
            (Some(_), false) => {}
        }
        if request.is_refresh_request() {
            if is_release(request) {
                host.release();
            }
            return Ok(());
        }
        let peer = request.xor_peer_address().ok_or(BAD_REQUEST)?;
        if request.is_create_permission_request() {
            // Permissions have no port (§9).
            let is_permitted = peer.ip() == self.endpoints.peer.ip();
            return is_permitted.then_some(()).ok_or(FORBIDDEN);
        }
        if peer != self.endpoints.peer {
            return Err(FORBIDDEN);
        }
        let channel = request.channel_number().ok_or(BAD_REQUEST)?;
        let is_bound = *self.channel.get_or_insert(channel) == channel;
        is_bound.then_some(()).ok_or(BAD_REQUEST)
    }
}

fn is_release(request: &StunMessage<'_>) -> bool {
    request.is_refresh_request() && request.lifetime() == Some(0)
}

/// The key of long-term credentials (RFC 8489 §9.2.2).
fn key(username: &str, password: &str) -> [u8; 16] {
    Md5::digest(format!("{username}:{REALM}:{password}")).into()
}

fn hmac_sha1(key: &[u8], parts: &[&[u8]]) -> [u8; 20] {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key);
    let mut context = hmac::Context::with_key(&key);
    parts.iter().for_each(|part| context.update(part));
    let tag = context.sign();
    tag.as_ref().try_into().expect("SHA-1 has 20 bytes")
}

fn encode(message: StunMessage<'_>, key: Option<&[u8]>, output: &mut Vec<u8>) {
    let start = output.len();
    let data = message.data().unwrap_or_default();
    output.resize(start + MAX_OVERHEAD + data.len(), 0);
    let len = message.to_bytes(key, &mut output[start..], hmac_sha1);
    output.truncate(start + len.unwrap_or(0));
}

#[cfg(test)]
mod tests;
