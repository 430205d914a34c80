//! The file with the keys of JWTs for users: TOML lines `id = "secret"`, readable only by its owner.

use std::{collections::BTreeMap, fs, io, os::unix::fs::PermissionsExt, path::Path};

use aws_lc_rs::rand;
use longspan_files::Readers;
use longspan_proto::{ids::NameError, text};

use crate::{
    failure::{Failure, Outcome},
    text_file,
};

/// Bytes of a new secret: 256 bits, the hash's own length (RFC 7518 §3.2), as 64 hex digits.
const SECRET_BYTES: usize = 32;

/// Limit for the keys in a file. A token without key id may be tried with each.
pub const MAX_KEYS: usize = 64;

/// Reads the secrets by key id. A missing file has none.
pub fn read(file: &Path) -> Outcome<BTreeMap<String, String>> {
    let failure = |why: &dyn std::fmt::Display| {
        Failure::failed(format!(
            "cannot use the JWT keys in {}: {why}",
            file.display()
        ))
    };
    let text = match text_file::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(failure(&error)),
    };
    let mode = fs::metadata(file)
        .map_err(|error| failure(&error))?
        .permissions()
        .mode();
    if mode & 0o007 != 0 {
        return Err(failure(&format!(
            "it is world-readable; run chmod o-rwx {}",
            file.display()
        )));
    }
    let keys: BTreeMap<String, String> = toml::from_str(&text).map_err(|error| {
        let why = text::explain(&text, error.span(), error.message());
        failure(&format!("{why}; each line must be ID = \"SECRET\""))
    })?;
    // Blanks belong to the secret: other programs that sign tokens may use the same one.
    for (id, _) in keys.iter().filter(|(_, secret)| secret.trim() != *secret) {
        tracing::warn!(file = %file.display(), id, "the secret starts or ends with whitespace");
    }
    if keys.len() > MAX_KEYS {
        return Err(failure(&format!(
            "it contains {} keys; the limit is {MAX_KEYS}",
            keys.len()
        )));
    }
    Ok(keys)
}

/// Adds a key with a random secret and returns the secret.
pub fn create(file: &Path, id: &str) -> Outcome<String> {
    // Key ids follow the rules of node ids, as they are used in URLs, logs and TOML keys.
    longspan_proto::ids::NodeId::new(id)
        .map_err(|error: NameError| Failure::usage(format!("key ID {id:?}: {error}")))?;
    let mut keys = read(file)?;
    if keys.contains_key(id) {
        return Err(Failure::refused(format!(
            "{} already contains key {id:?}; choose another --id",
            file.display()
        )));
    }
    if keys.len() >= MAX_KEYS {
        return Err(Failure::refused(format!(
            "{} has reached the limit of {MAX_KEYS} keys; remove one",
            file.display()
        )));
    }
    let secret = secret()?;
    keys.insert(id.to_owned(), secret.clone());
    let text = toml::to_string(&keys).map_err(Failure::failed)?;
    write_private(file, text.as_bytes())?;
    Ok(secret)
}

/// 64 random hex digits.
pub fn secret() -> Outcome<String> {
    let mut bytes = [0; SECRET_BYTES];
    rand::fill(&mut bytes)
        .map_err(|_| Failure::failed("the system's random number generator failed"))?;
    Ok(text::hex(&bytes))
}

/// Writes a file that only its owner can read.
pub fn write_private(file: &Path, content: &[u8]) -> Outcome {
    longspan_files::replace(file, content, Readers::Owner)
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;

    #[test]
    fn keys_are_read_in_all_encodings() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("jwt-keys.toml");
        write_private(&file, b"").expect("written");
        let read = |content: &[u8]| {
            fs::write(&file, content).expect("written");
            read(&file).map_err(|failure| failure.to_string())
        };
        let wanted = BTreeMap::from([("school-3".to_owned(), "0123".to_owned())]);
        let utf16 = "\u{feff}school-3 = \"0123\"\r\n".encode_utf16();
        let utf16: Vec<u8> = utf16.flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&utf16), Ok(wanted.clone()));
        assert_eq!(read(b"\xef\xbb\xbfschool-3 = \"0123\"\r\n"), Ok(wanted));
        let blank = read(b"school-3 = \"0123 \"\n").expect("a part of the secret");
        assert_eq!(blank["school-3"], "0123 ");
        for (content, why) in [
            ("\nschool-3 = “0123”\n", "line 2: "),
            ("\nschool-3 = “0123”\n", "write '\"' instead of '“'"),
            ("school-3 = 0123x\n", "ID = \"SECRET\""),
        ] {
            let error = read(content.as_bytes()).expect_err("refused");
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn keys_are_created_once_in_a_private_file() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("jwt-keys.toml");
        assert!(read(&file).expect("none").is_empty());
        let secret = create(&file, "school-3").expect("made");
        assert_eq!(secret.len(), 64);
        create(&file, "school-4").expect("made");
        let keys = read(&file).expect("both");
        assert_eq!(keys.len(), 2);
        assert_eq!(keys["school-3"], secret);
        let mode = fs::metadata(&file).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let again = create(&file, "school-3").expect_err("refused");
        assert_eq!(again.kind, Kind::Refused);
        let bad = create(&file, "School 3").expect_err("refused");
        assert_eq!(bad.kind, Kind::Usage);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).expect("changed");
        assert!(
            read(&file)
                .expect_err("refused")
                .to_string()
                .contains("chmod")
        );
    }
}
