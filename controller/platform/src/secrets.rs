//! Random secrets, and hashes.

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    digest::{SHA256, digest},
    rand,
};
use longspan_proto::text::hex;

use crate::Error;

/// Random bytes from the system.
pub fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes)
        .map_err(|_| Error::Unavailable("the system's random number generator failed".into()))?;
    Ok(bytes)
}

/// What is stored of a secret: SHA-256, in hex.
pub fn secret_hash(secret: &[u8]) -> String {
    hex(digest(&SHA256, secret).as_ref())
}

/// Whether a secret has this [`secret_hash`], in constant time.
pub fn has_hash(secret: &[u8], hash: &str) -> bool {
    verify_slices_are_equal(secret_hash(secret).as_bytes(), hash.as_bytes()).is_ok()
}

/// A name for any text that can be part of a key in the store.
pub fn hashed(text: &str) -> String {
    hex(&digest(&SHA256, text.as_bytes()).as_ref()[..16])
}
