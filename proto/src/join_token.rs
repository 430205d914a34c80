//! The token with which a machine joins a backbone: `longspan token create` prints it once.
//!
//! It holds the SHA-256 hash of the CA's certificate, by which the new machine knows the controller, and a
//! random secret, by which the controller knows the machine. What the token allows stands in the controller's store.

use std::{fmt, str::FromStr};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};

use crate::text::hex;

/// So that a token is known for what it is where it is found.
const PREFIX: &str = "longspan-join-";

/// What a machine becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A backbone node.
    Relay,
    /// A node near users.
    Edge,
    /// Another controller.
    Controller,
}

impl Role {
    const ALL: [Role; 3] = [Role::Relay, Role::Edge, Role::Controller];

    /// As it is typed, and as it stands in nodes' names.
    pub fn name(self) -> &'static str {
        match self {
            Role::Relay => "relay",
            Role::Edge => "edge",
            Role::Controller => "controller",
        }
    }
}

/// A token.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// What the machine becomes. The controller's own record of the token decides.
    pub role: Role,
    /// Names the token in the store, in lists and in logs.
    pub id: [u8; 4],
    /// 128 random bits.
    pub secret: [u8; 16],
    /// Of the CA's certificate in DER.
    pub ca: [u8; 32],
}

/// Why a text is no token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It begins with something else.
    #[error("a token must start with {PREFIX}relay-, {PREFIX}edge- or {PREFIX}controller-")]
    Prefix,
    /// Digits are missing, or there are too many.
    #[error("the token ends with {0} characters instead of {DIGITS}; copy the complete token")]
    Length(usize),
    /// A character is wrong, or two are swapped.
    #[error("the token is malformed; copy it again")]
    Damaged,
}

/// Id, secret, hash and two bytes of checksum.
const BYTES: usize = 4 + 16 + 32 + 2;
const DIGITS: usize = 2 * BYTES;

impl JoinToken {
    /// The id as people read it.
    pub fn id_text(&self) -> String {
        hex(&self.id)
    }

    fn bytes(&self) -> Vec<u8> {
        let mut bytes = [&self.id[..], &self.secret, &self.ca].concat();
        let check = digest(&SHA256, &[self.role.name().as_bytes(), &bytes].concat());
        bytes.extend(&check.as_ref()[..2]);
        bytes
    }
}

/// As it is typed.
impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}-{}", self.role.name(), hex(&self.bytes()))
    }
}

/// Never shows the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.id_text())
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<JoinToken, Error> {
        // `$(cat FILE)` keeps a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let rest = text.trim().strip_prefix(PREFIX).ok_or(Error::Prefix)?;
        let (name, digits) = rest.split_once('-').ok_or(Error::Prefix)?;
        let role = Role::ALL.into_iter().find(|role| role.name() == name);
        let role = role.ok_or(Error::Prefix)?;
        if digits.len() != DIGITS {
            return Err(Error::Length(digits.chars().count()));
        }
        let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
        let bytes = bytes.map_err(|_| Error::Damaged)?;
        let (Some(id), Some(secret), Some(ca)) = (
            bytes.first_chunk().copied(),
            bytes[4..].first_chunk().copied(),
            bytes[20..].first_chunk().copied(),
        ) else {
            return Err(Error::Damaged);
        };
        let token = JoinToken {
            role,
            id,
            secret,
            ca,
        };
        match token.bytes() == bytes {
            true => Ok(token),
            false => Err(Error::Damaged),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            role: Role::Relay,
            id: [1, 2, 3, 4],
            secret: [7; 16],
            ca: [9; 32],
        }
    }

    #[test]
    fn a_token_reads_back_however_it_was_pasted() {
        let text = token().to_string();
        assert_eq!(text.parse(), Ok(token()));
        assert_eq!(format!(" {text}\r\n").parse(), Ok(token()));
        assert_eq!(format!("\u{feff}{text}").parse(), Ok(token()));
        assert!(!format!("{:?}", token()).contains("0707"));
    }

    #[test]
    fn what_is_wrong_with_a_token_is_said() {
        let text = token().to_string();
        for text in ["abc", "longspan-join-", "longspan-join-phone-00"] {
            assert_eq!(text.parse::<JoinToken>(), Err(Error::Prefix));
        }
        let cut = &text[..text.len() - 3];
        assert_eq!(cut.parse::<JoinToken>(), Err(Error::Length(DIGITS - 3)));
        for wrong in [
            text.replacen("07", "08", 1),
            text.replacen("07", "0x", 1),
            text.replacen("relay", "edge", 1),
        ] {
            assert_eq!(wrong.parse::<JoinToken>(), Err(Error::Damaged));
        }
    }
}
