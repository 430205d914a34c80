//! What happens to the relay's members when its disk fails and when it works again. Media does not depend on the disk.

use longspan_relay::node::RoomLog;
use metrics::gauge;

use super::{super::disk::DiskError, Host, stored_groups::StoredGroup};

/// Of the node's warning, which is logged once, and which the leader lists as a problem.
const SUBJECT: &str = "room log";

impl Host {
    /// A member that cannot write must not send. All members halt, so that others lead.
    pub(super) fn disk_failed(&mut self, error: &DiskError) {
        let path = self.handle.path().display();
        let why = format!("cannot write the room log {path}: {error}");
        for replica in self.replicas.values_mut() {
            replica.halt(format!("cannot write to disk: {error}"));
        }
        self.disk_retry.failed(self.now());
        gauge!("longspan_log_disk_up").set(0.0);
        let warning = format!("{why}; its replicas are halted until it is writable");
        self.node.set_warning(SUBJECT, Some(warning));
        self.handle.set_disk_error(Some(why));
        self.publish_status();
    }

    /// The file is open, at the start or after an error. The members continue from their stored logs, which have
    /// everything that was acknowledged.
    pub(super) async fn disk_opened(&mut self, groups: Vec<StoredGroup>) {
        self.disk_retry.opened(self.now());
        gauge!("longspan_log_disk_up").set(1.0);
        if self.handle.failure().is_some() {
            let path = self.handle.path().display();
            tracing::info!("the room log {path} is writable again; resuming its replicas");
            self.node.set_warning(SUBJECT, None);
            self.handle.set_disk_error(None);
        }
        self.replicas.clear();
        self.left.clear();
        for group in groups {
            let StoredGroup {
                record,
                member,
                previous,
                log,
            } = group;
            match member {
                Some(member) => self.start(record, member, previous, log).await,
                None => drop(self.left.insert(record.id, (record, previous))),
            }
        }
        // The controllers' messages were ignored in the meantime.
        let groups = self.handle.groups.borrow().clone();
        self.set_groups(groups.groups.clone()).await;
    }
}
