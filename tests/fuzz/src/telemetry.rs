//! A node's telemetry files: whatever decodes is encoded and decoded again to as many rows.

use longspan_telemetry::{
    Row,
    block::{MAGIC, decode, encode},
    otlp,
};
use prost::Message;

pub fn run(data: &[u8]) {
    let mut rows = decode(data.strip_prefix(&MAGIC).unwrap_or(data));
    // As a controller receives them, without a checksum.
    rows.extend(Row::decode(data));
    rows.retain(|it| it.encoded_len() < 100_000);
    assert_eq!(decode(&encode(&rows)).len(), rows.len());
    otlp::encode("edge", &rows);
}
