//! The QUIC datagrams that carry records over a lossy link, and repair them (WIRE.md, "Datagrams").

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    codec::{Error, Reader, Writer},
    control::MAX_PATH,
};
use crate::ids::NodeId;

/// The label under which [`RecordCopy::connection`] is exported from the TLS session.
pub const EXPORT_LABEL: &[u8] = b"EXPORTER-longspan-connection";
/// Most records of a block.
pub const MAX_RECORDS: u16 = 512;
/// Most blocks from the oldest one that is not known to be complete to the newest.
pub const MAX_BLOCKS: u64 = 256;
/// Longest record or parity symbol, in bytes.
pub const MAX_SYMBOL: usize = 1_152;

const RECORD: u64 = 3;
const PARITY: u64 = 4;
const PING: u64 = 5;
const REPORT: u64 = 6;
const COPY: u64 = 7;

/// A datagram that only tests the link's capacity: type 8, and zeros. The receiver ignores it.
pub static PADDING: [u8; 1_400] = {
    let mut bytes = [0; 1_400];
    bytes[0] = 8;
    bytes
};

/// How many different parity symbols a block of so many records has.
pub fn parity_symbols(records: u16) -> u16 {
    records + 64
}

/// A datagram between neighbours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Datagram {
    /// A symbol, or none to ask for a report.
    Data {
        /// Counts these datagrams, from 0.
        serial: u64,
        /// All blocks below this one are known to be complete.
        floor: u64,
        /// What it carries.
        symbol: Option<Symbol>,
    },
    /// What has arrived.
    Report(Report),
    /// A record on a second path.
    Copy(RecordCopy),
}

/// One of the equal parts of a block: as many as it has records restore them all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Symbol {
    /// The block.
    pub block: u64,
    /// Parity for a block of so many records; `None`: a record itself.
    pub parity_of: Option<u16>,
    /// Its number among the block's records, or among its parity symbols.
    pub index: u16,
    /// Its bytes.
    pub data: Bytes,
}

/// What has arrived since the connection began.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// One more than the highest serial number.
    pub next_serial: u64,
    /// How often serial numbers were skipped.
    pub gaps: u64,
    /// How many were.
    pub skipped: u64,
    /// Records that came over a second path.
    pub copies: u64,
    /// The block of the first count.
    pub floor: u64,
    /// How many different symbols of each block.
    pub counts: Vec<u16>,
    /// Skipped serial numbers that arrived later.
    pub late: u64,
}

/// A record that other relays pass on to the far end of its connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordCopy {
    /// The sending end of that connection.
    pub from: NodeId,
    /// The nodes still to cross after the receiver; empty: it is for the receiver.
    pub path: Vec<NodeId>,
    /// Tells the connection from others between the same nodes.
    pub connection: [u8; 8],
    /// The record.
    pub symbol: Symbol,
}

impl Datagram {
    /// Its bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(32);
        match self {
            Datagram::Data {
                serial,
                floor,
                symbol,
            } => {
                out.varint(
                    symbol
                        .as_ref()
                        .map_or(PING, |it| it.parity_of.map_or(RECORD, |_| PARITY)),
                );
                out.varint(*serial);
                out.varint(*floor);
                if let Some(symbol) = symbol {
                    out.put_u8((symbol.block - floor) as u8);
                    symbol.encode(&mut out);
                }
            }
            Datagram::Report(report) => {
                let Report {
                    next_serial,
                    gaps,
                    skipped,
                    copies,
                    floor,
                    ref counts,
                    late,
                } = *report;
                for value in [
                    REPORT,
                    next_serial,
                    gaps,
                    skipped,
                    copies,
                    floor,
                    counts.len() as u64,
                ] {
                    out.varint(value);
                }
                counts.iter().for_each(|count| out.varint((*count).into()));
                if late > 0 {
                    out.varint(late);
                }
            }
            Datagram::Copy(copy) => {
                out.varint(COPY);
                out.prefixed(copy.from.as_bytes());
                out.names(&copy.path);
                out.put_slice(&copy.connection);
                out.varint(copy.symbol.block);
                copy.symbol.encode(&mut out);
            }
        }
        out.freeze()
    }

    /// Reads one; `None`: a type that only newer nodes know.
    pub fn decode(datagram: Bytes) -> Result<Option<Datagram>, Error> {
        let mut r = Reader::new(datagram);
        Ok(Some(match r.varint("datagram type")? {
            kind @ (RECORD | PARITY | PING) => {
                let (serial, floor) = (r.varint_up_to("serial", 1 << 61)?, r.varint("floor")?);
                let symbol = (kind != PING).then(|| {
                    let block = floor + u64::from(r.u8("block")?);
                    Symbol::decode(block, kind == PARITY, r)
                });
                Datagram::Data {
                    serial,
                    floor,
                    symbol: symbol.transpose()?,
                }
            }
            REPORT => Datagram::Report(Report {
                next_serial: r.varint("serial")?,
                gaps: r.varint("gaps")?,
                skipped: r.varint("skipped")?,
                copies: r.varint("copies")?,
                floor: r.varint("floor")?,
                counts: (0..r.varint_up_to("blocks", MAX_BLOCKS)?)
                    .map(|_| Ok(r.varint_up_to("symbols", MAX_RECORDS.into())? as u16))
                    .collect::<Result<_, Error>>()?,
                late: match r.remaining() {
                    0 => 0,
                    _ => r.varint("late")?,
                },
            }),
            COPY => Datagram::Copy(RecordCopy {
                from: r.name("sender")?,
                path: r.names("path", MAX_PATH)?,
                connection: r.array("connection")?,
                symbol: Symbol::decode(r.varint("block")?, false, r)?,
            }),
            _ => return Ok(None),
        }))
    }
}

impl Symbol {
    fn encode(&self, out: &mut BytesMut) {
        if let Some(records) = self.parity_of {
            out.varint(u64::from(records) - 1);
        }
        out.varint(self.index.into());
        out.put_slice(&self.data);
    }

    fn decode(block: u64, is_parity: bool, mut r: Reader) -> Result<Symbol, Error> {
        let mut below = |what, limit: u16| {
            r.varint_up_to(what, u64::from(limit) - 1)
                .map(|value| value as u16)
        };
        let parity_of = match is_parity {
            true => Some(below("last record", MAX_RECORDS)? + 1),
            false => None,
        };
        let index = below("symbol", parity_of.map_or(MAX_RECORDS, parity_symbols))?;
        if r.remaining() > MAX_SYMBOL {
            return Err(Error::Limit {
                what: "symbol length",
                value: r.remaining() as u64,
                limit: MAX_SYMBOL as u64,
            });
        }
        Ok(Symbol {
            block,
            parity_of,
            index,
            data: r.rest(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn symbol(parity_of: Option<u16>, index: u16) -> Symbol {
        Symbol {
            block: 9,
            parity_of,
            index,
            data: Bytes::from_static(b"ab"),
        }
    }

    fn data(symbol: Option<Symbol>) -> Datagram {
        Datagram::Data {
            serial: 64,
            floor: 7,
            symbol,
        }
    }

    #[test]
    fn golden_bytes() {
        let report = Report {
            next_serial: 65,
            gaps: 1,
            skipped: 4,
            copies: 0,
            floor: 7,
            counts: vec![30, 0, 100],
            late: 0,
        };
        let copy = RecordCopy {
            from: NodeId::new("hk").unwrap(),
            path: vec![NodeId::new("sg").unwrap()],
            connection: *b"12345678",
            symbol: symbol(None, 1),
        };
        let cases: [(Datagram, &[u8]); 5] = [
            (data(Some(symbol(None, 1))), b"\x03\x40\x40\x07\x02\x01ab"),
            (
                data(Some(symbol(Some(6), 1))),
                b"\x04\x40\x40\x07\x02\x05\x01ab",
            ),
            (data(None), b"\x05\x40\x40\x07"),
            (
                Datagram::Report(report),
                b"\x06\x40\x41\x01\x04\x00\x07\x03\x1e\x00\x40\x64",
            ),
            (
                Datagram::Copy(copy),
                b"\x07\x02hk\x01\x02sg12345678\x09\x01ab",
            ),
        ];
        for (datagram, bytes) in cases {
            assert_eq!(datagram.encode(), bytes);
            assert_eq!(Datagram::decode(bytes.into()), Ok(Some(datagram)));
        }
        assert_eq!(Datagram::decode(Bytes::from_static(b"\x08new")), Ok(None));
    }

    #[test]
    fn numbers_beyond_their_limits_are_refused() {
        let refused = |symbol| {
            Datagram::decode(data(Some(symbol)).encode())
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            refused(symbol(None, 512)),
            "symbol is 512; the limit is 511"
        );
        assert_eq!(
            refused(symbol(Some(2), 66)),
            "symbol is 66; the limit is 65"
        );
        assert_eq!(
            refused(symbol(Some(513), 0)),
            "last record is 512; the limit is 511"
        );
        let data = vec![0; 1_153].into();
        assert_eq!(
            refused(Symbol {
                data,
                ..symbol(None, 0)
            }),
            "symbol length is 1153; the limit is 1152"
        );
    }

    proptest! {
        #[test]
        fn what_is_read_is_written_and_read_alike(kind in 3u8..8, bytes in vec(0u8..70, 0..100)) {
            if let Ok(Some(datagram)) = Datagram::decode([&[kind], &bytes[..]].concat().into()) {
                prop_assert_eq!(Datagram::decode(datagram.encode()), Ok(Some(datagram)));
            }
        }
    }
}
