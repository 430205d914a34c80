//! Rooms that a token or LiveKit's server API names with any text: their titles.
//!
//! A title that is a valid name is the room's name. Any other becomes `~` and, in URL-safe base64, a checksum and its text.
//! The checksum tells such names from those that people choose. A title that is such a name is encoded again, so two titles
//! never share a room.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use crate::{
    hash::{FNV_OFFSET, fnv1a, mix64},
    ids::{NameError, Room},
};

const CHECKSUM: usize = 5;

/// What fits into a name, in bytes of UTF-8 or of UTF-16, whichever is shorter.
const MAX_TEXT: usize = (Room::MAX_LEN - 1) * 3 / 4 - CHECKSUM;

impl Room {
    /// The room with this title.
    pub fn titled(title: &str) -> Result<Room, NameError> {
        match Room::new(title) {
            Ok(room) if decode(title).is_none() => Ok(room),
            Err(empty @ NameError::Empty { .. }) => Err(empty),
            _ => Room::new(&encode(title)).map_err(|_| NameError::TooLong {
                what: "room",
                len: title.len(),
                limit: if title.len() > Room::MAX_LEN {
                    Room::MAX_LEN
                } else {
                    MAX_TEXT
                },
            }),
        }
    }
}

/// The title of the room with this name.
pub fn title_of(name: &str) -> String {
    decode(name).unwrap_or_else(|| name.to_owned())
}

fn encode(title: &str) -> String {
    let wide = Vec::from_iter(title.encode_utf16().flat_map(u16::to_be_bytes));
    let is_wide = wide.len() < title.len();
    let text = if is_wide { &wide } else { title.as_bytes() };
    let checksum =
        (mix64(fnv1a(FNV_OFFSET, title.bytes())) << 1 | u64::from(is_wide)).to_le_bytes();
    format!(
        "~{}",
        URL_SAFE_NO_PAD.encode([&checksum[..CHECKSUM], text].concat())
    )
}

fn decode(name: &str) -> Option<String> {
    let bytes = URL_SAFE_NO_PAD.decode(name.strip_prefix('~')?).ok()?;
    let (checksum, text) = bytes.split_first_chunk::<CHECKSUM>()?;
    let title = match checksum[0] & 1 {
        0 => str::from_utf8(text).ok()?.to_owned(),
        _ => {
            let units = text.as_chunks().0.iter().map(|it| u16::from_be_bytes(*it));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()?
        }
    };
    (Room::titled(&title).ok()?.as_str() == name).then_some(title)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_title_comes_back_unchanged() {
        for title in [
            "math",
            "~abcdefgh",
            "a+b/c=",
            "../x",
            "<b> \0",
            "🎓",
            &"数".repeat(45),
            &"/".repeat(90),
        ] {
            assert_eq!(title_of(&Room::titled(title).unwrap()), title);
        }
        for title in ["", &"数".repeat(46), &"/".repeat(91), &"a".repeat(129)] {
            assert!(Room::titled(title).is_err(), "{title}");
        }
    }

    #[test]
    fn a_name_stays_and_an_encoded_one_is_another_room() {
        assert_eq!(Room::titled("~abcdefgh").unwrap().as_str(), "~abcdefgh");
        let room = Room::titled("数学").unwrap();
        assert_eq!(room.as_str(), "~R3J9LqdlcFtm");
        let refusal = Room::new("数学").unwrap_err().to_string();
        assert!(refusal.ends_with("use '~R3J9LqdlcFtm'"), "{refusal}");
        let other = Room::titled(&room).unwrap();
        assert_ne!(other, room);
        assert_eq!(title_of(&other), room.as_str());
    }
}
