//! The [`Autonomy`] core behind a lock, and the destinations of its outputs.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use longspan_autonomy::{
    Autonomy, Input, Knowledge, Now,
    rooms::{Claim, ClaimError, Rooms},
};
use longspan_clock::unix_ms;
use longspan_proto::{control::FoundEntry, ids::NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::disk::Disk;
use crate::{config::Config, engine::Clock};

/// Messages that wait for one call. A call with more is ended, and its edge registers again.
pub(super) const QUEUE: usize = 1 << 17;

/// An encoded message for a registry. One that looks an entry up has the receiver of the answer.
pub(super) type Request = (Bytes, Option<mpsc::Sender<FoundEntry>>);

pub(crate) struct Hub {
    core: Mutex<Autonomy>,
    clock: Clock,
    pub(super) disk: Arc<tokio::sync::Mutex<Disk>>,
    /// The core may have outputs.
    pub(super) changed: Notify,
    pub(super) unsaved: Notify,
    /// A call to a registry has been accepted.
    pub(super) reached: Notify,
    pub(super) registries: Mutex<HashMap<NodeId, mpsc::Sender<Request>>>,
    pub(super) edges: Mutex<HashMap<u64, mpsc::Sender<Bytes>>>,
    pub(super) claims: Mutex<HashMap<u64, oneshot::Sender<Result<Claim, ClaimError>>>>,
}

impl Hub {
    pub fn new(config: &Config, clock: Clock, rooms: Arc<Rooms>) -> Hub {
        let now = Now {
            time: clock.now(),
            unix_ms: unix_ms(),
        };
        let (disk, saved) = Disk::open(config.data_dir.clone(), now.unix_ms);
        Hub {
            core: Mutex::new(Autonomy::new(now, config.node.clone(), rooms, saved)),
            clock,
            disk: Arc::new(disk.into()),
            changed: Notify::new(),
            unsaved: Notify::new(),
            reached: Notify::new(),
            registries: Mutex::default(),
            edges: Mutex::default(),
            claims: Mutex::default(),
        }
    }

    /// For calls that cause no output.
    pub fn view<R>(&self, f: impl FnOnce(&mut Autonomy, Now) -> R) -> R {
        let mut core = self.core.lock();
        f(
            &mut core,
            Now {
                time: self.clock.now(),
                unix_ms: unix_ms(),
            },
        )
    }

    pub fn change<R>(&self, f: impl FnOnce(&mut Autonomy, Now) -> R) -> R {
        let result = self.view(f);
        self.changed.notify_one();
        result
    }

    pub fn handle(&self, input: Input) {
        self.change(|core, now| core.handle(now, input));
    }

    pub fn knowledge(&self) -> Knowledge {
        self.view(|core, now| core.knowledge(now.time))
    }
}
