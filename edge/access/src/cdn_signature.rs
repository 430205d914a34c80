//! The signature in a CDN's path: `EXPIRY.MAC`, as in the links to recordings. It depends only on the stream and the
//! time, so all edges give all viewers the same one. Pure: times are arguments, in Unix seconds.

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use longspan_proto::{
    ids::{RoomName, Stream},
    text::hex,
};

/// Signs paths for all tenants.
#[derive(Clone)]
pub struct Key(hmac::Key);

impl Key {
    /// Derives it from the key of redirects. An edge without that key can neither sign paths nor check them.
    pub fn derive(redirects: &[u8]) -> Option<Key> {
        let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let derived = hmac::sign(&key(redirects), b"cdn paths");
        (!redirects.is_empty()).then(|| Key(key(derived.as_ref())))
    }

    /// A signature that is valid before `expires`.
    pub fn sign(&self, room: &RoomName, stream: &Stream, expires: u64) -> String {
        // Names have no spaces.
        let signed = format!("{} {} {stream} {expires}", room.tenant, room.room);
        let mac = hmac::sign(&self.0, signed.as_bytes());
        format!("{expires}.{}", hex(&mac.as_ref()[..16]))
    }

    /// When a signature expires; `None` if it is invalid. Only one spelling is valid, so caches hold each file once.
    pub fn verify(&self, room: &RoomName, stream: &Stream, signature: &str) -> Option<u64> {
        let expires = signature.split_once('.')?.0.parse().ok()?;
        let expected = self.sign(room, stream, expires);
        verify_slices_are_equal(signature.as_bytes(), expected.as_bytes()).ok()?;
        Some(expires)
    }
}

/// The time in which all viewers use one path: a third of the longest lifetime. They get the path in the period before,
/// and it stays valid in the period after, for late renewals and for clocks that differ.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    /// In Unix seconds.
    pub start: u64,
    /// In seconds.
    pub length: u64,
}

impl Period {
    /// The period of the Unix time `now`, for paths that last at most `ttl_s`.
    pub fn at(now: u64, ttl_s: u32) -> Period {
        let length = u64::from(ttl_s / 3).max(1);
        let start = now - now % length;
        Period { start, length }
    }

    /// The period after it.
    pub fn next(self) -> Period {
        let start = self.start + self.length;
        Period { start, ..self }
    }

    /// When its path expires.
    pub fn expiry(self) -> u64 {
        self.start + 2 * self.length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify(key: &Key, [tenant, room, stream]: [&str; 3], signature: &str) -> Option<u64> {
        let room = RoomName {
            tenant: tenant.parse().unwrap(),
            room: room.parse().unwrap(),
        };
        key.verify(&room, &stream.parse().unwrap(), signature)
    }

    /// Edges of different releases must agree.
    #[test]
    fn a_signature_is_valid_unchanged_for_its_stream_and_key() {
        let (key, own) = (Key::derive(&[7; 32]).unwrap(), ["north", "math", "li"]);
        let golden = "1800000000.4274c5831267e7e912f336d215d2cee7";
        assert_eq!(verify(&key, own, golden), Some(1_800_000_000));
        for other in [
            ["south", "math", "li"],
            ["north", "art", "li"],
            ["north", "math", "anna"],
        ] {
            assert_eq!(verify(&key, other, golden), None);
        }
        let prolonged = golden.replacen("18", "19", 1);
        for changed in [&prolonged, &format!("+{golden}"), &golden[..42], ""] {
            assert_eq!(verify(&key, own, changed), None, "{changed}");
        }
        assert_eq!(verify(&Key::derive(&[8; 32]).unwrap(), own, golden), None);
        assert!(Key::derive(&[]).is_none());
    }

    #[test]
    fn no_path_that_a_viewer_gets_outlasts_the_ttl() {
        for (ttl, now) in [6, 7, 8, 180]
            .into_iter()
            .flat_map(|ttl| (1_000..1_200).map(move |now| (ttl, now)))
        {
            let period = Period::at(now, ttl);
            assert!(period.next().expiry() <= now + u64::from(ttl));
            assert!(period.expiry() > now + period.length);
            assert_eq!(
                Period::at(period.next().start, ttl).expiry(),
                period.next().expiry()
            );
        }
    }
}
