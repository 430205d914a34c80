//! A node's record files: whatever decodes is encoded and decoded again to as many records.

use longspan_records::{
    Record,
    block::{HEADER, Header, MAGIC, encode},
    otlp,
};
use prost::Message;

fn decode(mut blocks: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    while let Some((header, rest)) = blocks.split_first_chunk::<HEADER>()
        && let Ok(header) = Header::decode(header)
        && let Some((payload, rest)) = rest.split_at_checked(header.len)
    {
        records.extend(header.records(payload).unwrap_or_default());
        blocks = rest;
    }
    records
}

pub fn run(data: &[u8]) {
    let mut records = decode(data.strip_prefix(&MAGIC).unwrap_or(data));
    // As a controller receives them, without a checksum.
    records.extend(Record::decode(data));
    records.retain(|it| it.encoded_len() < 100_000);
    assert_eq!(decode(&encode(&records)).len(), records.len());
    otlp::encode("edge", &records);
}
