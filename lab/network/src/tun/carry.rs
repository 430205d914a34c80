//! Carries packets between hosts: a reader takes them from the sender's device, the emulated link
//! decides, and the receiver's queue keeps them until they arrive.

use std::{
    collections::HashMap,
    io,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use longspan_proto::ids::{Net, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tun_rs::{GROTable, IDEAL_BATCH_SIZE, SyncDevice, VIRTIO_NET_HDR_LEN};

use super::{MTU, packet::Header};
use crate::{
    delay::{Began, Queue, Refused},
    wan::Verdict,
    world::{Endpoint, LiveLink, LiveWorld},
};

/// Packets in flight to one host.
pub type Arriving = Queue<Box<[u8]>>;

/// The traffic that left one host.
#[derive(Debug, Default)]
pub struct Carried {
    lanes: Mutex<HashMap<Ipv4Addr, Lane>>,
    /// Packets to an unknown address, or of another protocol than IPv4.
    pub astray: AtomicU64,
    /// Packets dropped because more than [`MAX_WAITING`](crate::shim::MAX_WAITING) bytes were in
    /// flight to one host.
    pub overflowed: AtomicU64,
}

#[derive(Debug)]
pub struct Lane {
    pub to: NodeId,
    pub net: Net,
    pub lane: LiveLink,
}

impl Carried {
    pub fn lanes(&self) -> MutexGuard<'_, HashMap<Ipv4Addr, Lane>> {
        self.lanes.lock()
    }
}

/// The host with an address.
#[derive(Debug)]
pub struct Target {
    pub who: Endpoint,
    pub name: NodeId,
    pub net: Net,
    pub queue: Arc<Arriving>,
}

/// Reads the packets that leave one host.
pub struct Reader {
    pub who: Endpoint,
    pub live: LiveWorld,
    pub began: Began,
    pub everybody: Arc<HashMap<Ipv4Addr, Target>>,
    pub carried: Arc<Carried>,
}

impl Reader {
    /// Runs until the device is gone. A batch is read in one call, and its packets are treated
    /// separately.
    pub fn run(&self, device: &SyncDevice) {
        let mut batch = vec![0; VIRTIO_NET_HDR_LEN + usize::from(u16::MAX)];
        let mut packets = vec![[0; MTU]; IDEAL_BATCH_SIZE];
        let mut lengths = [0; IDEAL_BATCH_SIZE];
        loop {
            match device.recv_multiple(&mut batch, &mut packets, &mut lengths, 0) {
                Ok(count) => {
                    for (packet, length) in packets.iter().zip(lengths).take(count) {
                        self.carry(&packet[..length]);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The batch could not be split into packets.
                Err(error) if error.raw_os_error().is_none() => {
                    self.carried.astray.fetch_add(1, Relaxed);
                }
                Err(_) => return,
            }
        }
    }

    fn carry(&self, packet: &[u8]) {
        let now = self.began.time();
        let header = Header::parse(packet);
        let target = header.and_then(|header| Some((header, self.everybody.get(&header.to)?)));
        let Some((header, target)) = target else {
            self.carried.astray.fetch_add(1, Relaxed);
            return;
        };
        let mut lanes = self.carried.lanes();
        let lane = lanes.entry(header.to).or_insert_with(|| Lane {
            to: target.name.clone(),
            net: target.net.clone(),
            lane: self
                .live
                .link(self.who.clone(), target.who.clone(), target.net.clone()),
        });
        let verdict = lane.lane.send(now, header.payload);
        drop(lanes);
        if let Verdict::Deliver(at) = verdict
            && target.queue.push(at, packet.len(), packet.into()) == Err(Refused::Full)
        {
            self.carried.overflowed.fetch_add(1, Relaxed);
        }
    }
}

/// Least time between two batches of packets to one host, like the interrupt moderation of network
/// cards. A single packet does not wait.
pub const APART: Duration = Duration::from_micros(400);

/// Most packets delivered in one system call.
const BATCH: usize = 64;

/// Most bytes of a batch: 21 full packets, which fit into the length field of one IP packet.
const BATCH_BYTES: usize = 32 << 10;

/// Delivers packets to one host. Packets of one flow that are due together are merged, as a network
/// card does.
pub struct Writer {
    table: GROTable,
    packets: Vec<Vec<u8>>,
}

impl Writer {
    pub fn new() -> Writer {
        Writer {
            table: GROTable::default(),
            packets: (0..BATCH)
                .map(|_| Vec::with_capacity(BATCH_BYTES))
                .collect(),
        }
    }

    /// Writes packets to the device. Errors are ignored: the packets are lost, as in a real
    /// network.
    pub fn write(&mut self, device: &SyncDevice, mut due: impl Iterator<Item = Box<[u8]>>) {
        loop {
            let mut count = 0;
            for (room, packet) in self.packets.iter_mut().zip(&mut due) {
                room.clear();
                room.resize(VIRTIO_NET_HDR_LEN, 0);
                room.extend_from_slice(&packet);
                count += 1;
            }
            if count == 0 {
                return;
            }
            let packets = &mut self.packets[..count];
            let _ = device.send_multiple(&mut self.table, packets, VIRTIO_NET_HDR_LEN);
        }
    }
}
