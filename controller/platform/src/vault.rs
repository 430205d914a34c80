//! Encrypts secrets for the store with AES-256-GCM.
//!
//! One random data key encrypts all secrets. Each controller stores it wrapped with each secret of its own
//! configuration, so a copy of the store reveals nothing, and any one of those secrets can be rotated.

use std::collections::BTreeMap;

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use longspan_proto::ids::NodeId;
use longspan_store::{Resource, Store};
use serde::{Deserialize, Serialize};

use crate::{Error, secrets::random};

/// A secret as it is stored: nonce, ciphertext and tag in base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Sealed(String);

impl From<String> for Sealed {
    fn from(stored: String) -> Sealed {
        Sealed(stored)
    }
}

impl From<Sealed> for String {
    fn from(sealed: Sealed) -> String {
        sealed.0
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct DataKey {
    /// As each controller has wrapped it.
    wrapped: BTreeMap<NodeId, Vec<Sealed>>,
}

impl Resource for DataKey {
    const KIND: &str = "vault";
    const KEYS: &[&str] = &["platform/vault"];
    type Id = ();
}

/// One controller's access to the data key.
pub struct Vault {
    controller: NodeId,
    wrappers: Vec<Cipher>,
}

/// A key that encrypts and decrypts.
pub struct Cipher(LessSafeKey, hmac::Key);

impl Vault {
    /// `secrets`: those of the controller's configuration, of which it shares at least one with other controllers.
    pub fn new<'a>(controller: NodeId, secrets: impl IntoIterator<Item = &'a [u8]>) -> Vault {
        let wrapper = |secret: &[u8]| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, b"longspan vault");
            Cipher::new(hmac::sign(&key, secret.trim_ascii()).as_ref())
        };
        let wrappers = secrets.into_iter().filter_map(wrapper).collect();
        Vault {
            controller,
            wrappers,
        }
    }

    /// The data key, which is created if the store has none. Wraps it again if this controller's secrets have changed.
    pub async fn open(&self, store: &dyn Store) -> Result<Cipher, Error> {
        let stored = store.update_unfenced(&(), |stored: Option<DataKey>| {
            let data_key = match &stored {
                Some(stored) => self.unwrap(stored)?,
                None => random::<32>()?.to_vec(),
            };
            let mut stored = stored.unwrap_or_default();
            if !self.has_wrapped(&stored) {
                let wrapped = self.wrappers.iter().map(|key| key.encrypt(&data_key));
                stored
                    .wrapped
                    .insert(self.controller.clone(), wrapped.collect::<Result<_, _>>()?);
            }
            Ok::<_, Error>(stored)
        });
        self.cipher(&stored.await?.value)
    }

    /// Whether it is wrapped with exactly this controller's secrets.
    pub(crate) fn has_wrapped(&self, stored: &DataKey) -> bool {
        let own = stored
            .wrapped
            .get(&self.controller)
            .map_or(&[][..], |own| own);
        let mut pairs = self.wrappers.iter().zip(own);
        own.len() == self.wrappers.len()
            && pairs.all(|(key, wrapped)| key.decrypt(wrapped).is_some())
    }

    pub(crate) fn cipher(&self, stored: &DataKey) -> Result<Cipher, Error> {
        Cipher::new(&self.unwrap(stored)?).ok_or_else(undecryptable)
    }

    fn unwrap(&self, stored: &DataKey) -> Result<Vec<u8>, Error> {
        let mut all = stored.wrapped.values().flatten();
        all.find_map(|wrapped| self.wrappers.iter().find_map(|key| key.decrypt(wrapped)))
            .ok_or_else(undecryptable)
    }
}

impl Cipher {
    fn new(key: &[u8]) -> Option<Cipher> {
        Some(Cipher(
            LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?),
            hmac::Key::new(hmac::HMAC_SHA256, key),
        ))
    }

    /// A key for another purpose, which is the same at all controllers and reveals nothing of this one.
    pub fn derive(&self, purpose: &str) -> Vec<u8> {
        hmac::sign(&self.1, purpose.as_bytes()).as_ref().to_vec()
    }

    /// Encrypts a secret.
    pub fn seal(&self, secret: &str) -> Result<Sealed, Error> {
        self.encrypt(secret.as_bytes())
    }

    /// Decrypts a secret.
    pub fn reveal(&self, sealed: &Sealed) -> Result<String, Error> {
        let secret = self
            .decrypt(sealed)
            .and_then(|it| String::from_utf8(it).ok());
        secret.ok_or_else(undecryptable)
    }

    fn encrypt(&self, secret: &[u8]) -> Result<Sealed, Error> {
        let (nonce, mut data) = (random::<NONCE_LEN>()?, secret.to_vec());
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
            .map_err(|_| Error::Unavailable("cannot encrypt a secret".into()))?;
        Ok(Sealed(STANDARD.encode([&nonce[..], &data].concat())))
    }

    fn decrypt(&self, sealed: &Sealed) -> Option<Vec<u8>> {
        let mut bytes = STANDARD.decode(&sealed.0).ok()?;
        let (nonce, data) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        Some(
            self.0
                .open_in_place(nonce, Aad::empty(), data)
                .ok()?
                .to_vec(),
        )
    }
}

fn undecryptable() -> Error {
    Error::Unavailable(
        "cannot decrypt the secrets in the store; start this controller once with its previous admin token, CA key \
         or controller.encryption_key"
            .into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use longspan_store::embedded::Embedded;

    #[tokio::test]
    async fn secrets_survive_the_rotation_of_one_secret_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let store = Embedded::open(&dir.path().join("store")).await.unwrap();
        let open = async |controller: &str, secrets: &[&str]| {
            let vault = Vault::new(
                controller.parse().unwrap(),
                secrets.iter().map(|it| it.as_bytes()),
            );
            vault.open(&store).await
        };
        let sealed = open("a", &["token-1", "ca-1"])
            .await
            .unwrap()
            .seal("hush")
            .unwrap();
        for secrets in [["token-2", "ca-1\n"], ["token-2", "ca-2"]] {
            assert_eq!(
                open("a", &secrets).await.unwrap().reveal(&sealed).unwrap(),
                "hush"
            );
        }
        assert_eq!(
            open("b", &["ca-2"]).await.unwrap().reveal(&sealed).unwrap(),
            "hush"
        );
        assert_eq!(
            open("c", &["token-1", "ca-1"]).await.err(),
            Some(undecryptable())
        );
    }
}
