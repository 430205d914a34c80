//! A node's record files: whatever decodes is encoded and decoded again to as many records.

use longspan_records::{
    Record,
    block::{MAGIC, decode, encode},
    otlp,
};
use prost::Message;

pub fn run(data: &[u8]) {
    let mut records = decode(data.strip_prefix(&MAGIC).unwrap_or(data));
    // As a controller receives them, without a checksum.
    records.extend(Record::decode(data));
    records.retain(|it| it.encoded_len() < 100_000);
    assert_eq!(decode(&encode(&records)).len(), records.len());
    otlp::encode("edge", &records);
}
