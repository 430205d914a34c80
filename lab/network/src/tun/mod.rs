//! Emulates a network between hosts in network namespaces, so that unmodified programs can run in
//! it.
//!
//! ```text
//!   host a: wan0 ──▶ reader of a: link a → b ──▶ queue of b ──when due──▶ wan0 :host b
//! ```
//!
//! Each host is a network namespace with one TUN device, whose other end is this process. A reader
//! thread for each host takes every packet that leaves it. The destination address determines host
//! and net, and with them the emulated link. A writer thread for each host delivers packets when
//! they are due. There is no router and no other connection. Packets from a host to itself do not
//! leave it.
//!
//! The process must be in a [`space`] of its own, so that everything in it ends with the process.

mod carry;
mod cores;
mod error;
mod host;
mod packet;
mod place;
mod process;
pub mod space;

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::Ipv4Addr,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
};

use longspan_proto::ids::{Net, NodeId};
use serde::Serialize;

pub use cores::{Awake, urgent};
pub use error::Error;
pub use host::{DEVICE, Host, MTU};
pub use place::{MAX_HOSTS, MAX_NETS, Spec, place};
pub use process::Process;

pub use crate::delay::Began as Clock;
use crate::{
    delay::{Began, Queue},
    world::{Change, ChangeError, Counts, LiveWorld, World},
};
use carry::{APART, Arriving, Carried, Reader, Target, Writer};
use place::addresses;

/// The hosts and the emulated network between them. Dropping it removes the hosts; their processes
/// are separate.
#[derive(Debug)]
pub struct Lab {
    live: LiveWorld,
    began: Began,
    hosts: BTreeMap<NodeId, Running>,
}

#[derive(Debug)]
struct Running {
    host: Host,
    address: Ipv4Addr,
    carried: Arc<Carried>,
    queue: Arc<Arriving>,
}

/// The counters of one direction between two hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Link {
    /// The sending host.
    pub from: NodeId,
    /// The receiving host.
    pub to: NodeId,
    /// The net.
    pub net: Net,
    /// The counters.
    #[serde(flatten)]
    pub counts: Counts,
}

/// Packets that the lab itself dropped, not the model. All are zero in a valid run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Faulty {
    /// Dropped by the kernel because the lab did not read them in time.
    pub overrun: u64,
    /// Dropped because too many bytes were in flight to one host.
    pub overflowed: u64,
    /// Sent to an unknown address.
    pub astray: u64,
}

impl Lab {
    /// Starts a host for every node of `world`; see [`place`] for their addresses. The calling
    /// process must be in a [`space`].
    pub fn start(world: World) -> Result<Lab, Error> {
        world.check().map_err(Error::World)?;
        if world.nodes.len() > MAX_HOSTS {
            let count = world.nodes.len();
            return Err(Error::World(format!(
                "{count} hosts; the limit is {MAX_HOSTS}"
            )));
        }
        let began = Began::now();
        let mut everybody = HashMap::new();
        let mut hosts = BTreeMap::new();
        let mut devices = Vec::new();
        for (name, placed) in &world.nodes {
            let addresses = addresses(name, placed)?;
            let (host, device) = Host::start(
                name,
                &addresses.iter().map(|(ip, _)| *ip).collect::<Vec<_>>(),
            )?;
            let queue = Arc::new(Queue::new(began));
            let who = placed.endpoint(name);
            for (address, net) in &addresses {
                let target = Target {
                    who: who.clone(),
                    name: name.clone(),
                    net: net.clone(),
                    queue: queue.clone(),
                };
                if everybody.insert(*address, target).is_some() {
                    return Err(Error::World(format!(
                        "two hosts have the address {address}"
                    )));
                }
            }
            let running = Running {
                host,
                address: addresses[0].0,
                carried: Arc::default(),
                queue,
            };
            hosts.insert(name.clone(), running);
            devices.push((who, device));
        }
        let lab = Lab {
            live: LiveWorld::of(world),
            began,
            hosts,
        };
        let everybody = Arc::new(everybody);
        for ((who, device), running) in devices.into_iter().zip(lab.hosts.values()) {
            let reader = Reader {
                who,
                live: lab.live.clone(),
                began,
                everybody: everybody.clone(),
                carried: running.carried.clone(),
            };
            let name = running.host.name();
            let (from, to, queue) = (device.clone(), device, running.queue.clone());
            let reads = move || {
                urgent();
                reader.run(&from);
            };
            start_thread(format!("from {name}"), reads)
                .and_then(|()| {
                    start_thread(format!("to {name}"), move || {
                        urgent();
                        let mut writer = Writer::new();
                        queue.run(APART, |due| writer.write(&to, due));
                    })
                })
                .map_err(|error| Error::host(name, error))?;
        }
        Ok(lab)
    }

    /// The host with this name.
    pub fn host(&self, name: &str) -> Result<&Host, Error> {
        self.running(name).map(|running| &running.host)
    }

    /// All hosts and their addresses on the internet.
    pub fn hosts(&self) -> impl Iterator<Item = (&Host, Ipv4Addr)> {
        let hosts = self.hosts.values();
        hosts.map(|running| (&running.host, running.address))
    }

    /// A host's address on the internet.
    pub fn address(&self, name: &str) -> Result<Ipv4Addr, Error> {
        self.running(name).map(|running| running.address)
    }

    /// Changes the world from the next packet on.
    pub fn apply(&self, change: &Change) -> Result<(), ChangeError> {
        self.live.apply(change)
    }

    /// The present world.
    pub fn world(&self) -> Arc<World> {
        self.live.world()
    }

    /// The clock of packets and scheduled changes.
    pub fn clock(&self) -> Began {
        self.began
    }

    /// The counters of all directions with traffic.
    pub fn links(&self) -> Vec<Link> {
        let mut links = Vec::new();
        for (from, running) in &self.hosts {
            for lane in running.carried.lanes().values() {
                links.push(Link {
                    from: from.clone(),
                    to: lane.to.clone(),
                    net: lane.net.clone(),
                    counts: lane.lane.counts(),
                });
            }
        }
        links.sort_by(|a, b| (&a.from, &a.to, &a.net).cmp(&(&b.from, &b.to, &b.net)));
        links
    }

    /// Packets that the lab itself dropped.
    pub fn faulty(&self) -> Result<Faulty, Error> {
        let mut faulty = Faulty::default();
        for running in self.hosts.values() {
            faulty.overrun += running.host.overrun()?;
            faulty.overflowed += running.carried.overflowed.load(Relaxed);
            faulty.astray += running.carried.astray.load(Relaxed);
        }
        Ok(faulty)
    }

    fn running(&self, name: &str) -> Result<&Running, Error> {
        self.hosts.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.hosts.keys().map(NodeId::as_str).collect();
            Error::Unknown {
                name: name.to_owned(),
                known: known.join(", "),
            }
        })
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Writers end when their queue is empty, a host's thread with its last handle, and readers
        // when the device disappears with the host's namespace.
        self.hosts
            .values()
            .for_each(|running| running.queue.close());
    }
}

fn start_thread(name: String, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name).spawn(run).map(drop)
}
