//! The keys that an edge keeps on its disk, to admit users after a restart without a controller.
//!
//! Public keys and revoked IDs are stored as they are. Secrets are encrypted with AES-256-GCM.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey},
    hmac, rand,
};
use longspan_files::{Readers, replace};
use longspan_proto::control::{Keyring, user_key::Material};
use prost::Message;

use crate::auth::{Config, MIN_SECRET};

const VERSION: u32 = 1;
const CURRENT: &str = "keyring";
/// The file after newer keys could not be written. Only its revocations count.
const OUTDATED: &str = "keyring.outdated";
/// The encryption key, unless the operator gives one.
const OWN_KEY: &str = "keyring.key";

/// What is saved.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Saved {
    /// When a controller last confirmed it, Unix ms.
    #[prost(uint64, tag = 1)]
    pub confirmed_ms: u64,
    #[prost(message, required, tag = 2)]
    pub keyring: Keyring,
    /// The key that all edges share for redirects, CDN paths and LiveKit sessions; empty: none.
    #[prost(bytes, tag = 3)]
    pub shared_key: Vec<u8>,
}

impl Saved {
    pub fn without_secrets(mut self) -> Saved {
        (self.keyring.keys).retain(|key| matches!(key.material, Some(Material::Jwk(_))));
        self.shared_key.clear();
        if let Some(webhook) = &mut self.keyring.auth_webhook {
            webhook.url.clear();
        }
        self
    }

    /// What holds at any age.
    pub fn revocations(&self) -> Keyring {
        Keyring {
            superseded: self.keyring.superseded.clone(),
            backbone_version: self.keyring.backbone_version,
            ..Keyring::default()
        }
    }
}

#[derive(Message)]
#[prost(skip_debug)]
struct File {
    #[prost(uint32, tag = 1)]
    version: u32,
    #[prost(message, required, tag = 2)]
    public: Saved,
    #[prost(bytes, tag = 3)]
    nonce: Vec<u8>,
    /// The whole [`Saved`]; empty: it has no secret.
    #[prost(bytes, tag = 4)]
    sealed: Vec<u8>,
}

/// Reads and writes the keys in an edge's data directory. Both block.
#[derive(Clone)]
pub struct SavedKeys {
    directory: PathBuf,
    secrets_in_memory: bool,
    encryption_key: Option<Vec<u8>>,
}

impl SavedKeys {
    /// Touches no file yet.
    pub fn new(directory: &Path, config: &Config) -> SavedKeys {
        SavedKeys {
            directory: directory.to_owned(),
            secrets_in_memory: config.secrets_in_memory,
            encryption_key: config.encryption_key.clone(),
        }
    }

    /// What the last process has saved. Removes from the disk what the configuration no longer allows there.
    pub(crate) fn load(&self) -> Option<Saved> {
        let saved = self.read(CURRENT).or_else(|| {
            let keyring = self.read(OUTDATED)?.revocations();
            Some(Saved {
                keyring,
                ..Saved::default()
            })
        });
        if self.secrets_in_memory || self.encryption_key.is_some() {
            self.remove(OWN_KEY);
        }
        if self.secrets_in_memory && saved.as_ref().is_none_or(|it| self.write(it).is_err()) {
            let has_secrets =
                |name: &&str| self.decode(name).map_or(true, |it| !it.sealed.is_empty());
            [CURRENT, OUTDATED]
                .into_iter()
                .filter(has_secrets)
                .for_each(|name| self.remove(name));
        }
        saved
    }

    /// Replaces the file. If that fails although the keys have `changed`, the earlier ones are never used again.
    pub(crate) fn save(&self, saved: &Saved, changed: bool) -> io::Result<()> {
        self.write(saved).inspect_err(|_| {
            let [from, to] = [CURRENT, OUTDATED].map(|name| self.directory.join(name));
            if changed && fs::rename(from, to).is_err() {
                self.remove(CURRENT);
            }
        })
    }

    fn write(&self, saved: &Saved) -> io::Result<()> {
        let mut file = File {
            version: VERSION,
            public: saved.clone().without_secrets(),
            ..File::default()
        };
        if !self.secrets_in_memory && file.public != *saved {
            let cipher = self.cipher().or_else(|_| self.create_key())?;
            file.sealed = saved.encode_to_vec();
            let nonce = cipher.seal_in_place_append_tag(Aad::empty(), &mut file.sealed);
            file.nonce = nonce.map_err(io::Error::other)?.as_ref().to_vec();
        }
        replace(
            &self.directory.join(CURRENT),
            &file.encode_to_vec(),
            Readers::Owner,
        )?;
        self.remove(OUTDATED);
        Ok(())
    }

    fn decode(&self, name: &str) -> io::Result<File> {
        let file = File::decode(&*fs::read(self.directory.join(name))?)?;
        match file.version {
            VERSION => Ok(file),
            other => Err(io::Error::other(format!("unknown version {other}"))),
        }
    }

    fn read(&self, name: &str) -> Option<Saved> {
        let mut file = self
            .decode(name)
            .inspect_err(|why| warn("read", name, why))
            .ok()?;
        if self.secrets_in_memory || file.sealed.is_empty() {
            return Some(file.public);
        }
        self.decrypt(&mut file).or_else(|| {
            tracing::warn!("cannot decrypt the saved secrets; has auth.encryption_key changed?");
            Some(file.public)
        })
    }

    fn decrypt(&self, file: &mut File) -> Option<Saved> {
        let nonce = Nonce::try_assume_unique_for_key(&file.nonce).ok()?;
        let opened = (self.cipher().ok()?).open_in_place(nonce, Aad::empty(), &mut file.sealed);
        Saved::decode(&*opened.ok()?).ok()
    }

    fn cipher(&self) -> io::Result<RandomizedNonceKey> {
        let secret = match &self.encryption_key {
            Some(configured) => configured.clone(),
            None => fs::read(self.directory.join(OWN_KEY))?,
        };
        if secret.len() < MIN_SECRET {
            return Err(io::Error::other("the encryption key is too short"));
        }
        let key = hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, &secret),
            b"longspan keyring",
        );
        RandomizedNonceKey::new(&AES_256_GCM, key.as_ref()).map_err(io::Error::other)
    }

    fn create_key(&self) -> io::Result<RandomizedNonceKey> {
        let mut secret = [0; MIN_SECRET];
        rand::fill(&mut secret).map_err(io::Error::other)?;
        replace(&self.directory.join(OWN_KEY), &secret, Readers::Owner)?;
        self.cipher()
    }

    fn remove(&self, name: &str) {
        if let Err(why) = fs::remove_file(self.directory.join(name)) {
            warn("delete", name, &why);
        }
    }
}

fn warn(verb: &str, name: &str, why: &io::Error) {
    if why.kind() != io::ErrorKind::NotFound {
        tracing::warn!(%why, "cannot {verb} {name} in data.dir");
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::control::UserKey;

    use super::*;

    fn sample() -> Saved {
        let key = |material| UserKey {
            material: Some(material),
            ..UserKey::default()
        };
        Saved {
            confirmed_ms: 7,
            keyring: Keyring {
                keys: [
                    Material::Secret("hidden".into()),
                    Material::Jwk("{}".into()),
                ]
                .map(key)
                .into(),
                superseded: vec!["old".into()],
                ..Keyring::default()
            },
            shared_key: b"hidden too".to_vec(),
        }
    }

    fn open(directory: &Path, key: Option<u8>, secrets_in_memory: bool) -> SavedKeys {
        let encryption_key = key.map(|byte| vec![byte; MIN_SECRET]);
        SavedKeys::new(
            directory,
            &Config {
                secrets_in_memory,
                encryption_key,
                ..Config::default()
            },
        )
    }

    #[test]
    fn version_1_opens_and_without_its_key_only_the_public_part() {
        let data = tempfile::tempdir().unwrap();
        fs::write(data.path().join(CURRENT), include_bytes!("keyring-v1.bin")).unwrap();
        assert!(open(data.path(), Some(2), false).load() == Some(sample().without_secrets()));
        assert!(open(data.path(), Some(1), false).load() == Some(sample()));
    }

    #[test]
    fn secrets_are_encrypted_and_leave_the_disk_on_request() {
        let data = tempfile::tempdir().unwrap();
        let keys = open(data.path(), None, false);
        keys.save(&sample(), true).unwrap();
        let bytes = fs::read(data.path().join(CURRENT)).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("hidden"));
        assert!(keys.load() == Some(sample()));

        let keys = open(data.path(), None, true);
        for _ in 0..2 {
            assert!(keys.load() == Some(sample().without_secrets()));
            assert!(keys.decode(CURRENT).unwrap().sealed.is_empty());
            keys.save(&sample(), true).unwrap();
            assert_eq!(fs::read_dir(data.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn after_a_failed_change_only_the_revocations_are_left() {
        let data = tempfile::tempdir().unwrap();
        let keys = open(data.path(), None, false);
        keys.save(&sample(), true).unwrap();
        fs::create_dir(data.path().join("keyring.new")).unwrap();
        keys.save(&sample(), false).unwrap_err();
        assert!(keys.load() == Some(sample()));
        keys.save(&Saved::default(), true).unwrap_err();
        assert_eq!(keys.load().unwrap().keyring, sample().revocations());
    }
}
