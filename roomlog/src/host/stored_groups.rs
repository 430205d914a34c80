//! Reads the relay's groups from its disk.

use longspan_proto::control::PlacementGroup;
use prost::Message;

use super::{
    super::{
        disk::{Disk, DiskError},
        group::{MemberId, StoredLog},
    },
    group_record::GroupRecord,
};

/// A group that this relay belongs to, or has left.
#[derive(Debug)]
pub(super) struct StoredGroup {
    pub record: GroupRecord,
    /// This relay's member id; `None` if it has left the group.
    pub member: Option<MemberId>,
    /// Its previous member id.
    pub previous: Option<MemberId>,
    pub log: StoredLog,
}

pub(super) fn read(disk: &Disk) -> Result<Vec<StoredGroup>, DiskError> {
    let mut groups = Vec::new();
    for entry in disk.groups()? {
        let message = PlacementGroup::decode(&entry.record[..]).map_err(|e| e.to_string());
        match message.and_then(GroupRecord::parse) {
            Ok(record) => groups.push(StoredGroup {
                record,
                member: entry.member,
                previous: entry.previous,
                log: disk.load(entry.group)?,
            }),
            Err(why) => tracing::error!(entry.group, why, "cannot decode stored placement group"),
        }
    }
    Ok(groups)
}
