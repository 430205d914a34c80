//! What a client sends on a TURN connection. Without the password it reaches nothing.

use std::net::SocketAddr;

use longspan_webrtc::turn::{Connection, Endpoints, Host, Refusal};

struct Unreachable;

impl Host for Unreachable {
    fn password(&self, _: &str) -> String {
        "not in any input".to_owned()
    }

    fn allocate(&mut self, username: &str) -> Result<(), Refusal> {
        panic!("an allocation for {username:?}")
    }

    fn deliver(&mut self, _: &[u8]) {
        panic!("a packet without an allocation")
    }

    fn release(&mut self) {
        panic!("a release without an allocation")
    }
}

pub fn run(mut data: &[u8]) {
    let address = SocketAddr::from(([192, 0, 2, 1], 8189));
    let endpoints = Endpoints {
        client: address,
        relayed: address,
        peer: address,
    };
    let mut connection = Connection::new(endpoints, "nonce".to_owned());
    while let Ok(Some(len)) = connection.receive(data, &mut Unreachable, &mut Vec::new()) {
        data = &data[len..];
    }
}
