//! Tenants' public keys: any PEM, JWK or JWKS is answered, and a key that parses is in its canonical form.

use longspan_platform::keys::public::{parse, parse_set};

pub fn run(data: &[u8]) {
    let set = parse_set(data).unwrap_or_default();
    for key in set.into_iter().chain(parse(&String::from_utf8_lossy(data))) {
        let again = parse(&key.jwk.to_string()).expect("it was parsed before");
        assert_eq!(again.jwk, key.jwk);
    }
}
