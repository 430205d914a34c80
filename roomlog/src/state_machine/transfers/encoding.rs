//! Encoding of transfers in a snapshot of the state machine.

use bytes::{BufMut, BytesMut};
use longspan_proto::wire::{
    Error, Reader, Writer,
    transfer::{LogId, TransferSource, TransferTarget},
};

use super::{
    super::{
        MAX_SNAPSHOT, Room, RoomEntry,
        entry::{get_room, put_room},
    },
    Cancelled, ClosedRoom, Incoming, IncomingData, MAX_ROOM, MAX_TRANSFERRED, MAX_TRANSFERS, Rules,
    Transferred, Transfers,
};
use crate::Limits;

impl Transfers {
    /// Appends the encoding.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.transferred.len() as u64);
        for (name, transferred) in &self.transferred {
            put_room(out, name);
            transferred.to.encode(out);
            out.varint(transferred.at);
            out.put_u8(u8::from(transferred.confirmed));
        }
        out.varint(self.cancelled.len() as u64);
        for (name, cancelled) in &self.cancelled {
            put_room(out, name);
            cancelled.to.encode(out);
            out.varint(cancelled.at);
        }
        out.varint(self.incoming.len() as u64);
        let mut room = BytesMut::new();
        for (name, incoming) in &self.incoming {
            put_room(out, name);
            out.varint(incoming.transfer_id);
            out.varint(incoming.at);
            match &incoming.data {
                IncomingData::Parts { count, bytes } => {
                    out.put_u8(0);
                    out.varint(*count);
                    out.prefixed(bytes);
                }
                IncomingData::Complete(entry) => {
                    out.put_u8(1);
                    out.varint(entry.last_used);
                    entry.encode_transfer(out);
                    room.clear();
                    entry.room.encode(&mut room);
                    out.prefixed(&room);
                }
            }
        }
    }

    /// Reads the encoding.
    pub fn decode(limits: &Limits, r: &mut Reader) -> Result<Transfers, Error> {
        let mut transfers = Transfers::default();
        for _ in 0..r.varint_up_to("transferred rooms", MAX_TRANSFERRED as u64)? {
            let name = get_room(r)?;
            let transferred = Transferred {
                to: TransferTarget::decode(r)?,
                at: r.varint("at")?,
                confirmed: r.u8("confirmed")? != 0,
            };
            transfers.transferred.insert(name, transferred);
        }
        for _ in 0..r.varint_up_to("cancelled transfers", MAX_TRANSFERS as u64)? {
            let name = get_room(r)?;
            let cancelled = Cancelled {
                to: TransferTarget::decode(r)?,
                at: r.varint("at")?,
            };
            transfers.cancelled.insert(name, cancelled);
        }
        for _ in 0..r.varint_up_to("incoming rooms", MAX_TRANSFERS as u64)? {
            let name = get_room(r)?;
            let (transfer_id, at) = (r.varint("transfer id")?, r.varint("at")?);
            let data = match r.u8("incoming data")? {
                0 => IncomingData::Parts {
                    count: r.varint("parts")?,
                    bytes: (&r.bytes("parts", MAX_ROOM)?[..]).into(),
                },
                _ => {
                    let last_used = r.varint("last use")?;
                    let (transfer_id, source, closed) = decode_transfer(r)?;
                    let room =
                        Room::decode(limits, Rules::Classroom, r.bytes("room", MAX_SNAPSHOT)?)?;
                    IncomingData::Complete(Box::new(RoomEntry {
                        room,
                        last_used,
                        transfer_id,
                        source,
                        closed,
                    }))
                }
            };
            let incoming = Incoming {
                transfer_id,
                at,
                data,
            };
            transfers.incoming.insert(name, incoming);
        }
        transfers.changed();
        Ok(transfers)
    }
}

impl RoomEntry {
    /// Appends the fields about transfers.
    pub(in super::super) fn encode_transfer(&self, out: &mut BytesMut) {
        out.varint(self.transfer_id);
        out.option(self.source, |out, source| source.encode(out));
        out.option(self.closed.as_ref(), |out, closed| {
            closed.to.encode(out);
            closed.log.encode(out);
        });
    }
}

/// Reads what [`RoomEntry::encode_transfer`] wrote.
pub(in super::super) fn decode_transfer(
    r: &mut Reader,
) -> Result<(u64, Option<TransferSource>, Option<ClosedRoom>), Error> {
    let transfer_id = r.varint("transfer id")?;
    let source = r.option("transfer source", TransferSource::decode)?;
    let closed = r.option("closed", |r| {
        Ok(ClosedRoom {
            to: TransferTarget::decode(r)?,
            log: LogId::decode(r)?,
        })
    })?;
    Ok((transfer_id, source, closed))
}
