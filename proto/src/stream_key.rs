//! The key that a teacher types into an encoder once: `longspan key stream create` prints it.
//!
//! `lsk-7k2m9p-x4h8-q2w6-t5r7-y9n3`: the first group names the key in lists and logs, the others are its secret.
//! Who may publish what with it stands in the controller's store.

use std::{fmt, str::FromStr};

/// So that a key is known for what it is where it is found.
const PREFIX: &str = "lsk-";

/// The letters and digits of Crockford's Base32, which people do not confuse: without i, l, o and u.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

const ID: usize = 6;
/// 80 bits: each guess costs a request to a controller.
const SECRET: usize = 16;
/// Characters of the secret between two hyphens.
const GROUP: usize = 4;

/// Random bytes that a key is made of.
pub const RANDOM: usize = ID + SECRET;

/// A stream key.
#[derive(Clone, PartialEq, Eq)]
pub struct StreamKey {
    /// Id and secret, characters of [`ALPHABET`].
    text: String,
}

/// Why a text is no stream key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is something else.
    #[error("a stream key must start with {PREFIX}")]
    Prefix,
    /// Characters are missing, too many or impossible.
    #[error("the stream key is malformed; copy the complete key, including {PREFIX}")]
    Damaged,
}

impl StreamKey {
    /// Makes a key of random bytes.
    pub fn new(random: [u8; RANDOM]) -> StreamKey {
        let letter = |byte: u8| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]);
        StreamKey {
            text: random.into_iter().map(letter).collect(),
        }
    }

    /// Names the key in the store, in lists and in logs.
    pub fn id(&self) -> &str {
        &self.text[..ID]
    }

    /// What only its owner knows.
    pub fn secret(&self) -> &str {
        &self.text[ID..]
    }

    /// Whether a text is the id of a key.
    pub fn is_id(text: &str) -> bool {
        text.len() == ID && text.bytes().all(|byte| ALPHABET.contains(&byte))
    }
}

/// As it is typed.
impl fmt::Display for StreamKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.id())?;
        let secret = self.secret();
        (0..SECRET)
            .step_by(GROUP)
            .try_for_each(|at| write!(f, "-{}", &secret[at..at + GROUP]))
    }
}

/// Without the secret.
impl fmt::Debug for StreamKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StreamKey({})", self.id())
    }
}

impl FromStr for StreamKey {
    type Err = Error;

    /// Takes capital letters, other hyphens and letters that look like digits, as people type them.
    fn from_str(text: &str) -> Result<StreamKey, Error> {
        let text = text.trim().to_ascii_lowercase();
        let rest = text.strip_prefix(PREFIX).ok_or(Error::Prefix)?;
        let letters = rest.bytes().filter(|byte| *byte != b'-').map(|byte| {
            let byte = match byte {
                b'o' => b'0',
                b'i' | b'l' => b'1',
                other => other,
            };
            ALPHABET.contains(&byte).then_some(char::from(byte))
        });
        match letters.collect::<Option<String>>() {
            Some(text) if text.len() == RANDOM => Ok(StreamKey { text }),
            _ => Err(Error::Damaged),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> StreamKey {
        StreamKey::new(std::array::from_fn(|at| (at * 37) as u8))
    }

    #[test]
    fn a_key_is_read_as_people_type_it() {
        let text = key().to_string();
        assert_eq!(text, "lsk-05afms-y38d-jqw1-6bgn-tz49");
        assert_eq!(text.len(), 30);
        for typed in [
            text.clone(),
            text.to_uppercase(),
            format!(" {text}\n"),
            text.replace('0', "O").replace('1', "l"),
            format!("lsk-{}", text[4..].replace('-', "")),
        ] {
            assert_eq!(typed.parse(), Ok(key()), "{typed}");
        }
        assert!(StreamKey::is_id(key().id()));
        assert!(!StreamKey::is_id("../x/y"));
        assert!(!format!("{:?}", key()).contains(key().secret()));
    }

    #[test]
    fn what_is_no_key_is_refused() {
        let text = key().to_string();
        for (typed, why) in [
            ("math/teacher", Error::Prefix),
            ("", Error::Prefix),
            (&text[4..], Error::Prefix),
            (&text[..29], Error::Damaged),
            (&format!("{text}0"), Error::Damaged),
            (&text.replacen(&text[4..5], "ü", 1), Error::Damaged),
            (&text.replacen(&text[4..5], "u", 1), Error::Damaged),
        ] {
            assert_eq!(typed.parse::<StreamKey>(), Err(why), "{typed}");
        }
    }
}
