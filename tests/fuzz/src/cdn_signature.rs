//! The signature in a CDN's path: only what the key has signed is accepted, in one spelling.

use longspan_access::cdn_signature::Key;
use longspan_proto::ids::{RoomName, Tenant};

pub fn run(data: &[u8]) {
    let key = Key::derive(&[7; 32]).expect("a key");
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: "math".parse().expect("a name"),
    };
    let stream = "li".parse().expect("a name");
    let text = String::from_utf8_lossy(data);
    if let Some(expires) = key.verify(&room, &stream, &text) {
        assert_eq!(key.sign(&room, &stream, expires), text);
    }
}
