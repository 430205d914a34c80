//! The file format, version 1. A file is [`MAGIC`], then blocks. A block has rows of one kind and one room, so that a
//! query can skip it by its header. Numbers are big-endian.
//!
//! | bytes | field |
//! |---|---|
//! | 4 | length of the payload |
//! | 1 | [`Kind`](crate::Kind) |
//! | 1 | 1 if the payload is compressed with DEFLATE, otherwise 0 |
//! | 4, 4 | [`hash`] of the tenant, and of the room |
//! | 8, 8 | the lowest and the highest `at_ms` |
//! | 4 | CRC-32 of the payload |
//! | … | payload: length-delimited [`Row`]s |

use std::io::{Read, Write};

use bytes::{Buf, BufMut};
use flate2::{Compression, Crc, read::DeflateDecoder, write::DeflateEncoder};
use longspan_proto::hash::{FNV_OFFSET, fnv1a};
use prost::Message;

use crate::Row;

/// The start of a file; the last byte is the version.
pub const MAGIC: [u8; 8] = *b"LSPNREC\x01";
/// The length of a block's header.
pub const HEADER: usize = 34;
/// The longest payload, compressed or not.
pub const MAX_PAYLOAD: usize = 256 << 10;
/// A block takes no further row beyond this size. Rows are far smaller than the rest up to [`MAX_PAYLOAD`].
const FULL: usize = 128 << 10;
/// A smaller payload is not worth compressing.
const MIN_COMPRESSED: usize = 512;

/// A block is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a block of records is damaged")]
pub struct Damaged;

/// What a query needs to know of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The length of the payload.
    pub len: usize,
    /// The number of its rows' kind.
    pub kind: u8,
    is_compressed: bool,
    /// The [`hash`] of their tenant.
    pub tenant: u32,
    /// The [`hash`] of their room.
    pub room: u32,
    /// Their lowest `at_ms`.
    pub first_ms: u64,
    /// Their highest `at_ms`.
    pub last_ms: u64,
    crc: u32,
}

/// The hash of a name in a header.
pub fn hash(name: &str) -> u32 {
    fnv1a(FNV_OFFSET, name.bytes()) as u32
}

fn crc(payload: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(payload);
    crc.sum()
}

/// Encodes rows as blocks. Those of one kind and room keep their order.
pub fn encode(rows: &[Row]) -> Vec<u8> {
    fn key(row: &Row) -> (u8, &str, &str) {
        let kind = row.kind().map_or(u8::MAX, |it| it as u8);
        (kind, &row.tenant, &row.room)
    }
    let mut sorted: Vec<&Row> = rows.iter().collect();
    sorted.sort_by_key(|it| key(it));
    let mut out = Vec::new();
    for mut rest in sorted.chunk_by(|a, b| key(a) == key(b)) {
        let (kind, tenant, room) = key(rest[0]);
        while !rest.is_empty() {
            let (mut payload, mut first_ms, mut last_ms) = (Vec::new(), u64::MAX, 0);
            while payload.len() < FULL
                && let Some(row) = rest.split_off_first()
            {
                // A vector has room for everything.
                let _ = row.encode_length_delimited(&mut payload);
                (first_ms, last_ms) = (first_ms.min(row.at_ms), last_ms.max(row.at_ms));
            }
            let compressed = compress(&payload);
            let payload = compressed.as_ref().unwrap_or(&payload);
            out.put_u32(payload.len() as u32);
            out.extend([kind, u8::from(compressed.is_some())]);
            out.put_u32(hash(tenant));
            out.put_u32(hash(room));
            out.put_u64(first_ms);
            out.put_u64(last_ms);
            out.put_u32(crc(payload));
            out.extend(payload);
        }
    }
    out
}

/// The rows of consecutive blocks, without those that are damaged.
pub fn decode(mut blocks: &[u8]) -> Vec<Row> {
    let mut rows = Vec::new();
    while let Some((header, rest)) = blocks.split_first_chunk()
        && let Ok(header) = Header::decode(header)
        && let Some((payload, rest)) = rest.split_at_checked(header.len)
    {
        rows.extend(header.rows(payload).unwrap_or_default());
        blocks = rest;
    }
    rows
}

fn compress(payload: &[u8]) -> Option<Vec<u8>> {
    if payload.len() < MIN_COMPRESSED {
        return None;
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(payload).ok()?;
    encoder.finish().ok().filter(|it| it.len() < payload.len())
}

impl Header {
    /// Decodes a header.
    pub fn decode(bytes: &[u8; HEADER]) -> Result<Header, Damaged> {
        let mut bytes = &bytes[..];
        let header = Header {
            len: bytes.get_u32() as usize,
            kind: bytes.get_u8(),
            is_compressed: bytes.get_u8() == 1,
            tenant: bytes.get_u32(),
            room: bytes.get_u32(),
            first_ms: bytes.get_u64(),
            last_ms: bytes.get_u64(),
            crc: bytes.get_u32(),
        };
        let is_valid = (1..=MAX_PAYLOAD).contains(&header.len);
        is_valid.then_some(header).ok_or(Damaged)
    }

    /// Decodes the payload that follows this header.
    pub fn rows(&self, mut payload: &[u8]) -> Result<Vec<Row>, Damaged> {
        if crc(payload) != self.crc {
            return Err(Damaged);
        }
        let mut inflated = Vec::new();
        let mut rest = match self.is_compressed {
            true => {
                let mut decoder = DeflateDecoder::new(&mut payload).take(MAX_PAYLOAD as u64);
                decoder.read_to_end(&mut inflated).map_err(|_| Damaged)?;
                &inflated[..]
            }
            false => payload,
        };
        let mut rows = Vec::new();
        while !rest.is_empty() {
            rows.push(Row::decode_length_delimited(&mut rest).map_err(|_| Damaged)?);
        }
        Ok(rows)
    }
}
