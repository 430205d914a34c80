//! Seals the parts that relays keep for a leader whose store has lost changes (docs/decisions/controllers.md).

use aws_lc_rs::{
    aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use prost::Message;

use crate::{
    control::{SafeguardPart, SealedPart},
    hash::{FNV_OFFSET, fnv1a},
};

/// The number of parts. A change sends one of them to each relay: 0.4 % of all resources.
pub const PARTS: usize = 256;
/// A message with parts ends when it has reached this size, in bytes.
pub const MESSAGE_BYTES: usize = 1 << 20;

const VERSION: u8 = 1;
/// With a fixed nonce, AES-GCM-SIV reveals only whether two plaintexts are equal (RFC 8452, section 9). So sealing needs no randomness.
const NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// The part to which the resource with this key belongs.
pub fn part_of(key: &str) -> usize {
    (fnv1a(FNV_OFFSET, key.bytes()) % PARTS as u64) as usize
}

/// The keys of a controller. It seals with the first, and opens with any.
pub struct Seal(Vec<LessSafeKey>);

impl Seal {
    /// From secrets that all controllers share.
    pub fn new<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Seal {
        let purpose = hmac::Key::new(hmac::HMAC_SHA256, b"longspan safeguards");
        let keys = secrets.into_iter().filter_map(|secret| {
            let key = hmac::sign(&purpose, secret.trim_ascii());
            UnboundKey::new(&AES_256_GCM_SIV, key.as_ref()).ok()
        });
        Seal(keys.map(LessSafeKey::new).collect())
    }

    /// Encrypts and authenticates a part. `None`: there is no secret.
    pub fn close(&self, part: &SafeguardPart) -> Option<SealedPart> {
        let mut data = part.encode_to_vec();
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let key = self.0.first()?;
        key.seal_in_place_append_tag(nonce, Aad::from([VERSION]), &mut data)
            .ok()?;
        data.insert(0, VERSION);
        Some(SealedPart {
            number: part.number,
            revision: part.revision,
            sealed: data.into(),
        })
    }

    /// `None`: no controller of this backbone has sealed it.
    pub fn open(&self, part: &SealedPart) -> Option<SafeguardPart> {
        let sealed = part.sealed.strip_prefix(&[VERSION])?;
        self.0.iter().find_map(|key| {
            let mut data = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(NONCE);
            let plain = key.open_in_place(nonce, Aad::from([VERSION]), &mut data);
            SafeguardPart::decode(&*plain.ok()?).ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{control::Safeguard, text::hex};

    #[test]
    fn version_1_is_stable_and_opens_only_unchanged_and_with_its_secret() {
        let part = SafeguardPart {
            number: 3,
            revision: 9,
            era: 1,
            audit: 4,
            safeguards: vec![Safeguard {
                key: "k".into(),
                revision: 8,
                value: "anna".into(),
            }],
        };
        let seal = |secrets: &[&str]| Seal::new(secrets.iter().map(|secret| secret.as_bytes()));
        let sealed = seal(&["old"]).close(&part).unwrap();
        assert_eq!(seal(&["new", "old\n"]).open(&sealed), Some(part));
        assert_eq!(seal(&["new"]).open(&sealed), None);
        for at in 0..sealed.sealed.len() {
            let mut changed = sealed.sealed.to_vec();
            changed[at] ^= 1;
            let changed = SealedPart {
                sealed: changed.into(),
                ..sealed.clone()
            };
            assert_eq!(seal(&["old"]).open(&changed), None);
        }
        assert_eq!(
            (
                part_of("/longspan/v1/revoked/hk-relay-1"),
                &*hex(&sealed.sealed)
            ),
            (
                161,
                "01d57ba755b00498457640c9f1ecf5fc37d3ae8b7596dc4775b40c30ef6dea97fa3c68b0f4ff"
            )
        );
    }
}
