//! Decoding of text files that people write with editors, on Windows and in spreadsheets.

use std::{io, ops::Range};

use data_encoding::HEXLOWER;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All but the unreserved characters (RFC 3986 §2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Why a file cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It has another encoding, such as GBK or Windows-1252, or is not text.
    #[error("line {line} is not UTF-8 text; save the file as UTF-8")]
    Encoding {
        /// The line, counted from 1.
        line: usize,
    },
    /// It has a zero byte.
    #[error(
        "line {line} is not UTF-8 text: it has a zero byte, as UTF-16 without a byte order mark does; save the file as UTF-8"
    )]
    ZeroByte {
        /// The line, counted from 1.
        line: usize,
    },
    /// A PEM section is indented, or files were joined without a line end.
    #[error("line {line}: -----BEGIN must be at the start of a line")]
    MisplacedSection {
        /// The line, counted from 1.
        line: usize,
    },
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell's `>` writes. Removes byte order marks and converts
/// all line ends to `\n`.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let line_with = |c: char| text.find(c).map(|at| line_of(&text, at));
    if let Some(line) = line_with('\0') {
        return Err(Error::ZeroByte { line });
    }
    if is_malformed && let Some(line) = line_with(char::REPLACEMENT_CHARACTER) {
        return Err(Error::Encoding { line });
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Joined files have a mark at the beginning of each part.
    Ok(text.replace("\n\u{feff}", "\n"))
}

/// Decodes a PEM file. Refuses a section that a parser would skip, because a chain would then lack a certificate.
pub fn decode_pem(bytes: &[u8]) -> Result<String, Error> {
    let text = decode(bytes)?;
    let is_misplaced = |line: &str| line.rfind("-----BEGIN ").is_some_and(|at| at > 0);
    match text.lines().position(is_misplaced) {
        Some(at) => Err(Error::MisplacedSection { line: at + 1 }),
        None => Ok(text),
    }
}

/// Bytes as hex digits.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// Percent-encodes a path segment or a query value.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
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
            text.replace("city", "\u{feff}city").into_bytes(),
        ];
        for form in forms {
            assert_eq!(decode(&form).as_deref(), Ok(text), "{form:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        let gbk = b"id = 1\ncity = \"\xcf\xe3\xb8\xdb\"\n";
        assert_eq!(decode(gbk), Err(Error::Encoding { line: 2 }));
        let mut cut = utf16("\u{feff}a\nb", u16::to_le_bytes);
        cut.pop();
        assert_eq!(decode(&cut), Err(Error::Encoding { line: 2 }));
        assert_eq!(decode(b"ab\n\0"), Err(Error::ZeroByte { line: 2 }));
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let unmarked = utf16("city = \"香港\"\n", unit);
            assert_eq!(decode(&unmarked), Err(Error::ZeroByte { line: 1 }));
        }
    }

    #[test]
    fn only_unreserved_characters_are_not_escaped() {
        assert_eq!(escape("aZ9-._~ /+%é"), "aZ9-._~%20%2F%2B%25%C3%A9");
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
