//! Parses public keys for RS256, ES256 and EdDSA: PEM, JWK and JWKS (RFC 7517, RFC 7518 §6, RFC 8037). Pure.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rustls::pki_types::{
    SubjectPublicKeyInfoDer,
    pem::{self, PemObject},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use x509_parser::{
    oid_registry::{OID_EC_P256, OID_SIG_ED25519},
    prelude::{FromDer, SubjectPublicKeyInfo},
    public_key,
};

/// The usable keys of one set.
const MAX_KEYS: usize = 32;
/// The longest `kid`, in bytes.
pub const MAX_KID: usize = 256;

const UNSUPPORTED: &str =
    "it is neither an RSA key of 2048 to 8192 bits, a P-256 key nor an Ed25519 key";

/// A key that verifies signatures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey {
    /// What tokens name it; may be empty.
    pub kid: String,
    /// A JWK with only the members that make the key.
    pub jwk: Value,
}

/// Parses a PEM `PUBLIC KEY` or a JWK.
pub fn parse(text: &str) -> Result<PublicKey, String> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.contains("PRIVATE KEY") {
        return Err("it is a private key; send only the public key (openssl pkey -pubout)".into());
    }
    if text.starts_with('{') {
        return from_jwk(
            &serde_json::from_str(text).map_err(|why| format!("invalid JSON: {why}"))?,
        );
    }
    let der =
        SubjectPublicKeyInfoDer::from_pem_slice(text.as_bytes()).map_err(|why| match why {
            pem::Error::NoItemsFound => {
                "expected a JWK, or PEM that starts with -----BEGIN PUBLIC KEY-----".into()
            }
            pem::Error::MissingSectionEnd { .. } => {
                "invalid PEM: no line starts with -----END PUBLIC KEY-----".into()
            }
            why => format!("invalid PEM: {why}"),
        })?;
    let (_, info) =
        SubjectPublicKeyInfo::from_der(&der).map_err(|why| format!("invalid key: {why}"))?;
    let base64 = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let curve = info
        .algorithm
        .parameters
        .as_ref()
        .and_then(|it| it.as_oid().ok());
    let bits = &*info.subject_public_key.data;
    let jwk = match (info.parsed(), bits) {
        (Ok(public_key::PublicKey::RSA(key)), _) => {
            json!({"kty": "RSA", "n": base64(key.modulus), "e": base64(key.exponent)})
        }
        // SEC 1 §2.3.3: an uncompressed point.
        (_, [4, point @ ..]) if curve == Some(OID_EC_P256) => {
            let (x, y) = point.split_at(point.len() / 2);
            json!({"kty": "EC", "crv": "P-256", "x": base64(x), "y": base64(y)})
        }
        _ if info.algorithm.algorithm == OID_SIG_ED25519 => {
            json!({"kty": "OKP", "crv": "Ed25519", "x": base64(bits)})
        }
        _ => return Err(UNSUPPORTED.into()),
    };
    from_jwk(&jwk)
}

/// Parses a JWKS. Keys for encryption or for other algorithms are left out.
pub fn parse_set(json: &[u8]) -> Result<Vec<PublicKey>, String> {
    let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
    let set: Value = serde_json::from_slice(json).map_err(|_| "the response is not JSON")?;
    let keys = set["keys"]
        .as_array()
        .ok_or("the response has no array \"keys\"")?;
    let keys: Vec<_> = keys.iter().filter_map(|it| from_jwk(it).ok()).collect();
    match keys.len() {
        0 => Err("it has no public key for RS256, ES256 or EdDSA".into()),
        1..=MAX_KEYS => Ok(keys),
        count => Err(format!("it has {count} keys; the limit is {MAX_KEYS}")),
    }
}

fn from_jwk(jwk: &Value) -> Result<PublicKey, String> {
    if jwk.get("d").is_some() {
        return Err("it is a private key; send only the public key".into());
    }
    if jwk.get("use").is_some_and(|it| it != "sig") {
        return Err("its \"use\" is not \"sig\"".into());
    }
    // The member in its canonical form, if its length in bytes is within the range.
    let member = |name: &str, is_integer: bool, lengths: std::ops::RangeInclusive<usize>| {
        let bytes = URL_SAFE_NO_PAD
            .decode(jwk[name].as_str()?.trim_end_matches('='))
            .ok()?;
        let zeros = bytes
            .iter()
            .take_while(|it| is_integer && **it == 0)
            .count();
        let bytes = &bytes[zeros..];
        lengths
            .contains(&bytes.len())
            .then(|| URL_SAFE_NO_PAD.encode(bytes))
    };
    let coordinate = |name| member(name, false, 32..=32);
    let key = || {
        Some(match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                json!({"kty": "RSA", "n": member("n", true, 256..=1024)?, "e": member("e", true, 1..=4)?})
            }
            ("EC", Some(crv @ "P-256")) => {
                json!({"kty": "EC", "crv": crv, "x": coordinate("x")?, "y": coordinate("y")?})
            }
            ("OKP", Some(crv @ "Ed25519")) => {
                json!({"kty": "OKP", "crv": crv, "x": coordinate("x")?})
            }
            _ => return None,
        })
    };
    let kid = jwk["kid"].as_str().unwrap_or_default();
    if kid.len() > MAX_KID {
        return Err(format!("its kid is longer than {MAX_KID} bytes"));
    }
    Ok(PublicKey {
        kid: kid.to_owned(),
        jwk: key().ok_or(UNSUPPORTED)?,
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{
        KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256,
    };

    use super::*;

    #[test]
    fn pem_and_jwk_give_the_same_key_however_the_file_was_saved() {
        for (algorithm, kty) in [
            (&PKCS_RSA_SHA256, "RSA"),
            (&PKCS_ECDSA_P256_SHA256, "EC"),
            (&PKCS_ED25519, "OKP"),
        ] {
            let pair = KeyPair::generate_for(algorithm).unwrap();
            let key = parse(&pair.public_key_pem()).unwrap();
            assert_eq!(key.jwk["kty"], kty);
            let saved = format!("\u{feff}{}", pair.public_key_pem().replace('\n', "\r\n"));
            let indented = pair.public_key_pem().replace('\n', "\n  ");
            assert!(
                parse(&indented)
                    .unwrap_err()
                    .contains("no line starts with -----END")
            );
            assert_eq!(parse(&saved).as_ref(), Ok(&key));
            assert_eq!(parse(&key.jwk.to_string()).as_ref(), Ok(&key));
            let set = json!({"keys": [{"kty": "oct", "k": "c2VjcmV0"}, key.jwk]});
            assert_eq!(parse_set(set.to_string().as_bytes()), Ok(vec![key]));
            assert!(
                parse(&pair.serialize_pem())
                    .unwrap_err()
                    .contains("private key")
            );
        }
        let other = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
        assert_eq!(parse(&other.public_key_pem()), Err(UNSUPPORTED.into()));
        assert!(parse_set(br#"{"keys": []}"#).is_err());
    }
}
