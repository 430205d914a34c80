//! Openings and replies of calls and tunnels, and what groups say when a room moves.

use bytes::{Bytes, BytesMut};
use longspan_proto::wire::{
    call::{CALL_STREAM, MAX_OPEN, MessageReader, Open, Reply},
    room::Leadership,
    transfer::{TransferRequest, TransferStatus},
    tunnel::Tunnel,
};

pub fn run(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    let _ = Reply::decode(bytes.clone());
    let _ = TransferStatus::decode(bytes.clone());
    if let Ok(tunnel) = Tunnel::decode(bytes.clone()) {
        let mut out = BytesMut::new();
        tunnel.encode(&mut out);
        let mut reader = MessageReader::new("opening", MAX_OPEN);
        reader.push(&out[1..]);
        let body = reader.poll().expect("within limits").expect("complete");
        assert_eq!(Tunnel::decode(body), Ok(tunnel));
    }
    if let Ok(carry) = TransferRequest::decode(bytes.clone()) {
        let mut out = BytesMut::new();
        carry.encode(&mut out);
        assert_eq!(TransferRequest::decode(out.freeze()), Ok(carry));
    }
    if let Ok(Some(lead)) = Leadership::decode(bytes.clone()) {
        let mut out = BytesMut::new();
        lead.encode(&mut out);
        assert_eq!(Leadership::decode(out.freeze()), Ok(Some(lead)));
    }
    let Ok(open) = Open::decode(bytes) else {
        return;
    };
    let mut out = BytesMut::new();
    open.encode(&mut out);
    assert_eq!(u64::from(out[0]), CALL_STREAM);
    let mut reader = MessageReader::new("opening", MAX_OPEN);
    reader.push(&out[1..]);
    assert_eq!(
        Open::decode(reader.poll().expect("within limits").expect("whole")),
        Ok(open)
    );
}
