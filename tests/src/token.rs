//! Users' tokens.

use jsonwebtoken::{EncodingKey, Header};
use serde_json::Value;

/// A JWT with HS256. Without a key id, the claim `iss` names the key.
pub fn sign(key_id: Option<&str>, secret: &str, claims: &Value) -> String {
    let header = Header {
        kid: key_id.map(str::to_owned),
        ..Header::default()
    };
    let key = EncodingKey::from_secret(secret.as_bytes()).expect("a secret");
    jsonwebtoken::encode(&header, claims, &key).expect("a token")
}

/// The same with a key as the operator API returns it.
pub fn sign_with(key: &Value, claims: &Value) -> String {
    let secret = key["secret"].as_str().expect("a secret");
    sign(key["id"].as_str(), secret, claims)
}
