//! A restream's URL up to the first line feed, and then a destination's bytes behind the handshake.

use longspan_proto::destination::Destination;
use longspan_rtmp::client::{Client, Error};

const KEY: &str = "0123456789abcdef";

pub fn run(data: &[u8]) {
    let mut parts = data.splitn(2, |it| *it == b'\n');
    let url = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let data = parts.next().unwrap_or_default();
    if let Ok(destination) = Destination::parse(&url, None) {
        destination.redact(&String::from_utf8_lossy(data));
        let again = Destination::parse(&destination.url(), Some(&destination.key));
        assert_eq!(again, Ok(destination));
    }
    let destination = Destination::parse("rtmp://localhost/live", Some(KEY));
    let mut client = Client::new(destination.expect("a destination"), 1);
    let hello = [&[3][..], &[0; 1536], &[0; 1536]].concat();
    client.receive(&hello).expect("a handshake");
    if let Err(Error::Refused(text)) = client.receive(data) {
        assert!(!text.contains(KEY), "{text}");
    }
}
