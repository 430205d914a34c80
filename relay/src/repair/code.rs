//! Reed-Solomon parity over records of different lengths (WIRE.md, "Parity").

use std::collections::BTreeMap;

use bytes::Bytes;
use longspan_proto::wire::datagram::parity_symbols;
use reed_solomon_simd::{ReedSolomonDecoder, ReedSolomonEncoder};

/// Bytes of a record's length in front of it.
const LENGTH: usize = 2;

/// All parity symbols of a block.
pub(super) fn encode(records: &[Bytes]) -> Vec<Bytes> {
    let longest = records.iter().map(Bytes::len).max().unwrap_or(0);
    let size = (LENGTH + longest).next_multiple_of(2);
    let count = parity_symbols(records.len() as u16).into();
    let valid = "a block has 1 to 512 records, and the size is even";
    let mut encoder = ReedSolomonEncoder::new(records.len(), count, size).expect(valid);
    let mut buffer = Vec::with_capacity(size);
    for record in records {
        let shard = shard(&mut buffer, record, size);
        encoder.add_original_shard(shard).expect(valid);
    }
    let encoded = encoder.encode().expect(valid);
    let all = Bytes::from(Vec::from_iter(encoded.recovery_iter()).concat());
    all.chunks(size).map(|it| all.slice_ref(it)).collect()
}

/// The missing ones of `count` records; `None` if the symbols cannot be of one block.
pub(super) fn decode(
    count: u16,
    records: &BTreeMap<u16, Bytes>,
    parity: &BTreeMap<u16, Bytes>,
) -> Option<Vec<Bytes>> {
    let size = parity.values().next()?.len();
    let mut decoder =
        ReedSolomonDecoder::new(count.into(), parity_symbols(count).into(), size).ok()?;
    let mut buffer = Vec::with_capacity(size);
    for (index, record) in records {
        let shard = shard(&mut buffer, record, size);
        decoder.add_original_shard((*index).into(), shard).ok()?;
    }
    for (index, symbol) in parity {
        decoder.add_recovery_shard((*index).into(), symbol).ok()?;
    }
    let record = |(_, shard): (usize, &[u8])| {
        let (len, rest) = shard.split_first_chunk::<LENGTH>()?;
        rest.get(..u16::from_be_bytes(*len).into())
            .map(Bytes::copy_from_slice)
    };
    let decoded = decoder.decode().ok()?;
    decoded.restored_original_iter().map(record).collect()
}

/// A record with its length, filled up to `size`.
fn shard<'a>(shard: &'a mut Vec<u8>, record: &[u8], size: usize) -> &'a [u8] {
    shard.clear();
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
