//! What a subscription to a track delivers.

use crate::{GroupStart, Sample};

/// An event of a track's subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrackEvent {
    /// A group begins.
    Group(GroupStart),
    /// A sample of a group.
    Sample {
        /// The group.
        group: u64,
        /// The sample's index in the group.
        index: u64,
        /// The sample.
        sample: Sample,
    },
    /// The group is complete.
    End {
        /// The group.
        group: u64,
    },
    /// The rest of the group will not come.
    Dropped {
        /// The group.
        group: u64,
    },
}

impl TrackEvent {
    /// The group's number.
    pub fn group(&self) -> u64 {
        match self {
            TrackEvent::Group(start) => start.group,
            TrackEvent::Sample { group, .. }
            | TrackEvent::End { group }
            | TrackEvent::Dropped { group } => *group,
        }
    }
}

/// Samples that arrived but were not passed on, by reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DroppedFrames {
    /// Their group was no longer waited for.
    pub late: u64,
    /// Other samples of their group are missing.
    pub undecodable: u64,
}
