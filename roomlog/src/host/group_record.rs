//! The controllers' record of a placement group, and what it asks of this relay. Pure.

use longspan_proto::{control, ids::NodeId, wire::MAX_VARINT};

use super::super::group::MemberId;

/// A valid record.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct GroupRecord {
    pub id: u64,
    pub era: u16,
    pub revision: u64,
    pub members: Vec<Member>,
    /// The members with which the group was created.
    pub initial_members: Vec<MemberId>,
    /// Members that are being replaced.
    pub leaving: Vec<Member>,
    /// The controllers' message.
    pub message: control::PlacementGroup,
}

/// A member and where it is.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Member {
    pub id: MemberId,
    pub node: NodeId,
    /// The id of the file with the member's log.
    pub disk: u64,
}

/// This relay's membership in a known group.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Membership<'a> {
    /// The newest record.
    pub record: &'a GroupRecord,
    /// This relay's member id; `None` if it has left the group.
    pub member: Option<MemberId>,
    /// Its previous member id.
    pub previous: Option<MemberId>,
}

/// What to do about a record.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Action {
    /// The record is not newer, or does not concern this relay.
    Ignore,
    /// Join the group. `bootstrap`: with the first log of a new group, otherwise with an empty one.
    Join {
        member: MemberId,
        bootstrap: bool,
    },
    /// Continue with the newer record.
    Update,
    Leave,
}

impl GroupRecord {
    pub fn parse(message: control::PlacementGroup) -> Result<GroupRecord, String> {
        let parse_one = |member: &control::GroupMember| {
            let node = NodeId::new(&member.node).map_err(|e| e.to_string())?;
            Ok::<_, String>(Member {
                id: MemberId(member.number),
                node,
                disk: member.disk,
            })
        };
        let parse_all = |members: &[control::GroupMember]| {
            members.iter().map(parse_one).collect::<Result<Vec<_>, _>>()
        };
        let members = parse_all(&message.members)?;
        let leaving = parse_all(&message.leaving)?;
        let era = message.era.try_into();
        let era = era.map_err(|_| format!("era {}; the limit is {}", message.era, u16::MAX))?;
        let mut ids: Vec<u64> = members.iter().chain(&leaving).map(|m| m.id.0).collect();
        ids.sort_unstable();
        if message.id == 0 || message.id.max(ids.last().copied().unwrap_or(0)) > MAX_VARINT {
            return Err(format!(
                "its ID or a member number is 0 or exceeds {MAX_VARINT}"
            ));
        }
        if ids.first() == Some(&0) || ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err("a member number is 0 or listed twice".into());
        }
        Ok(GroupRecord {
            id: message.id,
            era,
            revision: message.revision,
            members,
            initial_members: message.born.iter().copied().map(MemberId).collect(),
            leaving,
            message,
        })
    }

    /// All members, including those that are being replaced.
    pub fn all_members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.leaving)
    }

    pub fn node(&self, id: MemberId) -> Option<&NodeId> {
        let found = self.all_members().find(|member| member.id == id);
        found.map(|member| &member.node)
    }

    /// What the record asks of the relay `me` with this disk and membership.
    pub fn action(&self, me: &NodeId, disk: u64, current: Option<Membership<'_>>) -> Action {
        let version = |record: &GroupRecord| (record.era, record.revision);
        if current.is_some_and(|current| version(self) <= version(current.record)) {
            return Action::Ignore;
        }
        let is_own = |member: &&Member| member.node == *me && member.disk == disk;
        let own = self.members.iter().find(is_own).map(|own| own.id);
        let (member, previous) = current.map_or((None, None), |c| (c.member, c.previous));
        let is_same_era = current.is_some_and(|current| current.record.era == self.era);
        if let Some(member) = member
            && is_same_era
            && self.all_members().any(|m| is_own(&m) && m.id == member)
        {
            return Action::Update;
        }
        match own {
            // An id is used once: its first user may have voted in the present term.
            Some(own) if previous == Some(own) || member == Some(own) => Action::Ignore,
            Some(own) => Action::Join {
                member: own,
                // A relay that was a member before may have voted, and must not begin with the first log again.
                bootstrap: self.initial_members.contains(&own)
                    && (!is_same_era || (member.is_none() && previous.is_none())),
            },
            None if member.is_some() => Action::Leave,
            None => Action::Ignore,
        }
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::control::{GroupMember, PlacementGroup};

    use super::*;

    const DISK: u64 = 77;

    fn record(
        revision: u64,
        members: &[(u64, &str, u64)],
        leaving: &[(u64, &str, u64)],
    ) -> GroupRecord {
        let all = |members: &[(u64, &str, u64)]| {
            let one = |(number, node, disk): &(u64, &str, u64)| GroupMember {
                number: *number,
                node: (*node).to_owned(),
                disk: *disk,
            };
            members.iter().map(one).collect()
        };
        GroupRecord::parse(PlacementGroup {
            id: 5,
            era: 1,
            revision,
            members: all(members),
            born: vec![1, 2, 3],
            leaving: all(leaving),
        })
        .unwrap()
    }

    fn action(
        message: &GroupRecord,
        current: Option<(&GroupRecord, Option<u64>, Option<u64>)>,
    ) -> Action {
        let current = current.map(|(record, member, previous)| Membership {
            record,
            member: member.map(MemberId),
            previous: previous.map(MemberId),
        });
        message.action(&NodeId::new("me").unwrap(), DISK, current)
    }

    fn join(member: u64, bootstrap: bool) -> Action {
        Action::Join {
            member: MemberId(member),
            bootstrap,
        }
    }

    #[test]
    fn initial_members_join_with_the_first_log_and_others_with_an_empty_one() {
        let first = record(1, &[(1, "me", DISK), (2, "b", 1), (3, "c", 1)], &[]);
        assert_eq!(action(&first, None), join(1, true));
        let later = record(2, &[(4, "me", DISK), (2, "b", 1)], &[(1, "a", 1)]);
        assert_eq!(action(&later, None), join(4, false));
        assert_eq!(action(&later, Some((&first, None, None))), join(4, false));
    }

    #[test]
    fn a_relay_with_another_disk_is_another_member() {
        let first = record(1, &[(1, "me", DISK + 1), (2, "b", 1)], &[]);
        assert_eq!(action(&first, None), Action::Ignore);
        let replaced = record(2, &[(4, "me", DISK), (2, "b", 1)], &[(1, "me", DISK + 1)]);
        assert_eq!(action(&replaced, None), join(4, false));
    }

    #[test]
    fn a_replaced_member_stays_until_the_record_no_longer_names_it() {
        let first = record(1, &[(1, "me", DISK), (2, "b", 1)], &[]);
        let leaving = record(2, &[(4, "d", 1), (2, "b", 1)], &[(1, "me", DISK)]);
        let gone = record(3, &[(4, "d", 1), (2, "b", 1)], &[]);
        assert_eq!(
            action(&leaving, Some((&first, Some(1), None))),
            Action::Update
        );
        assert_eq!(
            action(&gone, Some((&leaving, Some(1), None))),
            Action::Leave
        );
        assert_eq!(action(&first, Some((&gone, None, Some(1)))), Action::Ignore);
        assert_eq!(action(&gone, Some((&gone, Some(1), None))), Action::Ignore);
    }

    #[test]
    fn no_id_is_reused_and_no_relay_bootstraps_twice() {
        let first = record(1, &[(1, "me", DISK), (2, "b", 1)], &[]);
        let again = record(4, &[(1, "me", DISK), (2, "b", 1)], &[]);
        assert_eq!(
            action(&again, Some((&first, None, Some(1)))),
            Action::Ignore
        );
        let other = record(4, &[(3, "me", DISK), (2, "b", 1)], &[]);
        assert_eq!(
            action(&other, Some((&first, None, Some(1)))),
            join(3, false)
        );
        assert_eq!(
            action(&other, Some((&first, Some(1), None))),
            join(3, false)
        );
    }

    #[test]
    fn a_recreated_group_is_joined_again() {
        let first = record(9, &[(1, "me", DISK), (2, "b", 1)], &[]);
        let mut anew = record(1, &[(7, "me", DISK)], &[]);
        anew.era = 2;
        anew.initial_members = vec![MemberId(7)];
        assert_eq!(action(&anew, Some((&first, Some(1), None))), join(7, true));
        anew.members.clear();
        assert_eq!(action(&anew, Some((&first, Some(1), None))), Action::Leave);
        assert_eq!(action(&first, Some((&anew, None, Some(1)))), Action::Ignore);
    }

    #[test]
    fn invalid_records_are_refused() {
        let good = record(1, &[(1, "me", DISK)], &[]).message;
        let refused = |change: &dyn Fn(&mut PlacementGroup)| {
            let mut message = good.clone();
            change(&mut message);
            GroupRecord::parse(message).is_err()
        };
        assert!(refused(&|message| message.era = 65_536));
        assert!(refused(&|message| message.id = 0));
        assert!(refused(&|message| message.id = u64::MAX));
        assert!(refused(&|message| message.members[0].number = u64::MAX));
        assert!(refused(&|message| message.members[0].number = 0));
        assert!(refused(
            &|message| message.members[0].node = "Not A Name".into()
        ));
        assert!(refused(&|message| message.leaving = message.members.clone()));
        assert!(!refused(&|_| {}));
    }
}
