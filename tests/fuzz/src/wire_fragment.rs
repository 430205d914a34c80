//! Records and datagrams, each by itself and as what a peer sends to a node that is sending, too.

use std::time::Duration;

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::{
        Flags, Frame, Priority,
        datagram::Datagram,
        fragment::{GroupId, Record},
    },
};
use longspan_relay::{
    forward::{Delivery, StreamKey, Transmit},
    repair::{Config, Measured, Repair},
};

pub fn run(data: &[u8]) {
    if let Ok(record) = Record::decode(Bytes::copy_from_slice(data)) {
        assert_eq!(Record::decode(record.encode()), Ok(record));
    }
    let rtt = Duration::from_millis(200);
    let measured = Measured {
        rtt,
        probe_loss: 0.15,
        limit_bps: 1 << 30,
        ..Measured::default()
    };
    let (mut node, mut now, mut rest) = (Repair::new(Config::default()), Time::ZERO, data);
    // A byte of length, a byte of time, the datagram.
    for number in 0..64 {
        let [len, ms, after @ ..] = rest else { return };
        let Some((bytes, after)) = after.split_at_checked((*len).into()) else {
            return;
        };
        (rest, now) = (after, now + Duration::from_millis(u64::from(*ms).pow(2)));
        node.measure(now, measured);
        node.take(now, &frame(number));
        let sent = std::iter::from_fn(|| node.poll_datagram(now))
            .take(100_000)
            .inspect(|it| drop(it.encode()));
        assert!(sent.count() < 100_000);
        let Ok(Some(datagram)) = Datagram::decode(Bytes::copy_from_slice(bytes)) else {
            return;
        };
        assert_eq!(
            Datagram::decode(datagram.encode()),
            Ok(Some(datagram.clone()))
        );
        if node.receive(now, datagram).is_err() {
            return;
        }
    }
}

fn frame(number: u64) -> Transmit {
    let priority = if number.is_multiple_of(2) {
        Priority::Realtime
    } else {
        Priority::VideoDelta
    };
    Transmit::Frame {
        stream: StreamKey(0),
        frame: Frame {
            timestamp: 0,
            flags: Flags::default(),
            priority,
            payload: Bytes::from_static(b"frame"),
        },
        age_us: 0,
        delivery: Delivery {
            id: GroupId {
                subscription: 0,
                group: 0,
            },
            frame: number,
            budget: None,
            deadline: Duration::ZERO,
            is_confined: false,
        },
    }
}
