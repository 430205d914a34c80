//! Decoding of text files that people write with editors, on Windows and in spreadsheets.

use std::{fmt::Write as _, io, ops::Range};

/// Why a file cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It has another encoding, such as GBK or Windows-1252, or is not text.
    #[error("line {line} is not UTF-8 text; save the file as UTF-8")]
    Encoding {
        /// The line, counted from 1.
        line: usize,
    },
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8 and UTF-16, which PowerShell's `>` writes. Removes byte order marks and converts
/// all line ends to `\n`.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // UTF-16 without a mark: one byte of an ASCII character is 0, which UTF-8 text never has.
        [1..=255, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=255, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => match str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(error) => {
                let before = &bytes[..error.valid_up_to()];
                let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
                return Err(Error::Encoding { line });
            }
        },
    };
    if let Some(at) = text.find('\0') {
        let line = line_of(&text, at);
        return Err(Error::Encoding { line });
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Joined files have a mark at the beginning of each part.
    let text = text.replace("\n\u{feff}", "\n");
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        let line = || line_of(&text, text.len());
        let decoded = decoded.map_err(|_| Error::Encoding { line: line() })?;
        text.push(decoded);
    }
    match rest {
        [] => Ok(text),
        _ => Err(Error::Encoding {
            line: line_of(&text, text.len()),
        }),
    }
}

/// Bytes as hex digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Percent-encodes a path segment or a query value (RFC 3986 §2.3).
pub fn escape(text: &str) -> String {
    use std::fmt::Write;
    text.bytes().fold(String::new(), |mut escaped, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
        escaped
    })
}

/// The line of the byte `at` in a text, counted from 1.
pub fn line_of(text: &str, at: usize) -> usize {
    let before = &text.as_bytes()[..at.min(text.len())];
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}

/// The ASCII character for one that word processors, web pages and Chinese keyboards write instead.
pub fn ascii_for(c: char) -> Option<char> {
    match c {
        '\u{201c}'..='\u{201f}' | '«' | '»' => Some('"'),
        '\u{2018}'..='\u{201b}' => Some('\''),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some('-'),
        // Full-width forms have the order of ASCII.
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xff01 + 0x21),
        _ if c.is_whitespace() && !c.is_ascii() => Some(' '),
        _ => None,
    }
}

/// `line 7: {why}` for a parser's error at the bytes `at`. Adds a correction if there is a
/// character of [`ascii_for`], or a decimal comma in that line.
pub fn explain(text: &str, at: Option<Range<usize>>, why: &str) -> String {
    let Some(at) = at else {
        return why.to_owned();
    };
    let line = line_of(text, at.start);
    let found = text.get(at.start..).and_then(|rest| rest.chars().next());
    let mend = match found.and_then(|found| Some((found, ascii_for(found)?))) {
        Some((found, meant)) => format!("; write {meant:?} instead of {found:?}"),
        None if has_decimal_comma(text, at.start) => "; write 12.5, not 12,5".to_owned(),
        None => String::new(),
    };
    format!("line {line}: {why}{mend}")
}

/// Whether the line of the byte `at` has a comma between digits.
fn has_decimal_comma(text: &str, at: usize) -> bool {
    let line = text.lines().nth(line_of(text, at) - 1).unwrap_or("");
    let mut triples = line.as_bytes().windows(3);
    triples.any(|three| matches!(three, [b'0'..=b'9', b',', b'0'..=b'9']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn all_encodings_of_a_text_decode_alike() {
        let text = "id = 1\ncity = \"香港\"\n";
        let marked = format!("\u{feff}{text}");
        let forms = [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked.replace('\n', "\r\n"), u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            text.replace("city", "\u{feff}city").into_bytes(),
        ];
        for form in forms {
            assert_eq!(decode(&form).as_deref(), Ok(text), "{form:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        let line = |bytes: &[u8]| match decode(bytes) {
            Err(Error::Encoding { line }) => line,
            Ok(text) => panic!("{text:?}"),
        };
        // GBK.
        assert_eq!(line(b"id = 1\ncity = \"\xcf\xe3\xb8\xdb\"\n"), 2);
        assert_eq!(line(b"ab\n\0"), 2);
        let mut cut = utf16("\u{feff}a\nb", u16::to_le_bytes);
        cut.pop();
        assert_eq!(line(&cut), 2);
    }

    #[test]
    fn an_explanation_has_the_line_and_a_correction() {
        let text = "a = 1\nb = “x”\n";
        let at = text.find('“').expect("a quote");
        assert_eq!(
            explain(text, Some(at..at + 3), "no value"),
            "line 2: no value; write '\"' instead of '“'"
        );
        assert_eq!(explain(text, Some(0..1), "no value"), "line 1: no value");
        assert_eq!(explain(text, None, "no value"), "no value");
        assert_eq!(
            explain("a = { b = 22,3 }", Some(13..14), "no key"),
            "line 1: no key; write 12.5, not 12,5"
        );
        assert_eq!(ascii_for('７'), Some('7'));
        assert_eq!(ascii_for('，'), Some(','));
        assert_eq!(ascii_for('\u{a0}'), Some(' '));
        assert_eq!(ascii_for('港'), None);
    }
}
