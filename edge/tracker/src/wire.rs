//! The JSON messages of WebTorrent's tracker protocol. It has no specification: `bittorrent-tracker` defines it.

use serde::{Deserialize, Serialize};

/// The longest message, in bytes. The description of a data channel has about 500, and 100 more for each candidate.
pub const MAX_MESSAGE: usize = 32 << 10;

/// The longest description of an offer or answer, in bytes.
const MAX_SDP: usize = 4 << 10;

/// The most offers in one announcement. Current clients send five, older ones ten.
const MAX_OFFERS: usize = 10;

/// Info hashes and IDs have this many bytes, each written as one character.
const ID_LENGTH: usize = 20;

/// Why a connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Not a message of the protocol, or beyond its limits.
    #[error("invalid tracker message: {0}")]
    Invalid(String),
    /// A connection is one peer in one swarm.
    #[error("peer_id and info_hash must not change on a connection")]
    Changed,
    /// Answers could not be addressed.
    #[error("another connection has this peer_id")]
    DuplicatePeerId,
    /// It has sent `stopped`.
    #[error("the peer has left the swarm")]
    Left,
    /// The client sends too much.
    #[error("the limit of {limit} tracker messages in {seconds} s is reached")]
    TooManyMessages {
        /// The limit.
        limit: u32,
        /// Its period.
        seconds: u64,
    },
}

/// An info hash, or the ID of a peer or an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Id(String);

/// Scraping is not supported.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Announce,
}

/// What a client sends. Its statistics are ignored.
#[derive(Debug, Deserialize)]
pub(crate) struct Announce {
    pub action: Action,
    pub info_hash: Id,
    pub peer_id: Id,
    pub event: Option<String>,
    #[serde(default)]
    pub offers: Vec<Offer>,
    pub answer: Option<Description>,
    pub to_peer_id: Option<Id>,
    pub offer_id: Option<Id>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Offer {
    pub offer_id: Id,
    pub offer: Description,
}

/// Its type follows from the field that it is in.
#[derive(Debug, Deserialize)]
pub(crate) struct Description {
    pub sdp: String,
}

impl Announce {
    pub fn parse(text: &str) -> Result<Announce, Error> {
        let invalid = |why: String| Err(Error::Invalid(why));
        let announce: Announce = match serde_json::from_str(text) {
            Ok(announce) => announce,
            Err(error) => return invalid(error.to_string()),
        };
        let offers = announce.offers.iter().map(|it| &it.offer);
        if offers.len() > MAX_OFFERS {
            return invalid(format!("more than {MAX_OFFERS} offers"));
        }
        let mut descriptions = offers.chain(&announce.answer);
        if descriptions.any(|it| it.sdp.len() > MAX_SDP) {
            return invalid(format!("an sdp is longer than {MAX_SDP} bytes"));
        }
        if announce.answer.is_some()
            && (announce.to_peer_id.is_none() || announce.offer_id.is_none())
        {
            return invalid("an answer needs to_peer_id and offer_id".to_owned());
        }
        Ok(announce)
    }
}

impl TryFrom<String> for Id {
    type Error = String;

    fn try_from(text: String) -> Result<Id, String> {
        match text.chars().count() {
            ID_LENGTH => Ok(Id(text)),
            length => Err(format!("an ID has {length} characters, not {ID_LENGTH}")),
        }
    }
}
