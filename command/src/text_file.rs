//! Reads text files that people have written.

use std::{fs, io, path::Path};

use longspan_proto::text;

/// The text of a file in any supported encoding (`longspan_proto::text`).
pub fn read(file: &Path) -> io::Result<String> {
    Ok(text::decode(&fs::read(file)?)?)
}

/// The bearer token in a file, which must have nothing else.
pub fn token(file: &Path) -> io::Result<String> {
    bare_token(&fs::read(file)?)
}

/// Parses the content of a token file.
pub fn bare_token(content: &[u8]) -> io::Result<String> {
    let text = text::decode(content)?;
    let refused = |why: &str| Err(io::Error::new(io::ErrorKind::InvalidData, why));
    let token = text.trim();
    if token.is_empty() {
        return refused("it is empty; write the token into it");
    }
    if token.lines().count() > 1 {
        return refused("it contains several lines; keep only the token");
    }
    // RFC 6750 allows fewer characters, but tokens that worked before must remain valid.
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return refused("the token contains whitespace or non-ASCII characters; remove them");
    }
    if token.starts_with(['"', '\'']) && token.ends_with(['"', '\'']) {
        return refused("the token is enclosed in quotes; remove them");
    }
    Ok(token.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_read_in_all_encodings() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("token");
        let read = |content: &[u8]| {
            fs::write(&file, content).expect("written");
            token(&file).map_err(|error| error.to_string())
        };
        let utf16: Vec<u8> = "\u{feff}secret-1\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let forms: [&[u8]; 5] = [
            b"secret-1",
            b"secret-1\r\n",
            b"\xef\xbb\xbfsecret-1\n\n",
            b" secret-1 \n",
            &utf16,
        ];
        for form in forms {
            assert_eq!(read(form).as_deref(), Ok("secret-1"), "{form:?}");
        }
        for (content, why) in [
            ("\n", "empty"),
            ("# the token\nsecret-1\n", "several lines"),
            ("\"secret-1\"\n", "quotes"),
            ("“secret-1”\n", "non-ASCII"),
            ("secret 1\n", "whitespace"),
        ] {
            let error = read(content.as_bytes()).expect_err("refused");
            assert!(error.contains(why), "{content:?}: {error}");
        }
    }
}
