//! Reed-Solomon parity over records of different lengths (WIRE.md, "Parity").

use std::collections::BTreeMap;

use bytes::Bytes;
use longspan_proto::wire::datagram::parity_symbols;

/// Bytes of a record's length in front of it.
const LENGTH: usize = 2;

/// All parity symbols of a block.
pub(super) fn encode(records: &[Bytes]) -> Vec<Bytes> {
    let longest = records.iter().map(Bytes::len).max().unwrap_or(0);
    let size = (LENGTH + longest).next_multiple_of(2);
    let count = parity_symbols(records.len() as u16).into();
    let shards = records.iter().map(|record| shard(record, size));
    let parity = reed_solomon_simd::encode(records.len(), count, shards);
    let parity = parity.expect("a block has 1 to 512 records, and the size is even");
    parity.into_iter().map(Bytes::from).collect()
}

/// The missing ones of `count` records; `None` if the symbols cannot be of one block.
pub(super) fn decode(
    count: u16,
    records: &BTreeMap<u16, Bytes>,
    parity: &BTreeMap<u16, Bytes>,
) -> Option<Vec<Bytes>> {
    let size = parity.values().next()?.len();
    let restored = reed_solomon_simd::decode(
        count.into(),
        parity_symbols(count).into(),
        records
            .iter()
            .map(|(index, record)| (usize::from(*index), shard(record, size))),
        parity
            .iter()
            .map(|(index, symbol)| (usize::from(*index), symbol)),
    );
    let record = |shard: Vec<u8>| {
        let (len, rest) = shard.split_first_chunk::<LENGTH>()?;
        rest.get(..u16::from_be_bytes(*len).into())
            .map(Bytes::copy_from_slice)
    };
    restored.ok()?.into_values().map(record).collect()
}

/// A record with its length, filled up to `size`.
fn shard(record: &[u8], size: usize) -> Vec<u8> {
    let mut shard = Vec::with_capacity(size);
    shard.extend_from_slice(&(record.len() as u16).to_be_bytes());
    shard.extend_from_slice(record);
    shard.resize(size.max(shard.len()), 0);
    shard
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different releases must compute the same parity, whatever the library's version.
    #[test]
    fn golden_parity() {
        let records = [&b"one"[..], b"three", b""].map(Bytes::from_static);
        let parity = encode(&records);
        assert_eq!(parity.len(), 67);
        assert_eq!(
            [&parity[0][..], &parity[66]],
            [
                [174, 218, 193, 232, 23, 165, 165, 0],
                [213, 140, 84, 116, 213, 157, 157, 0]
            ]
        );
        let kept = [(1, records[1].clone())].into();
        let parity = [0, 66]
            .map(|at| (at, parity[usize::from(at)].clone()))
            .into();
        assert_eq!(decode(3, &kept, &parity).unwrap(), ["one", ""]);
    }
}
