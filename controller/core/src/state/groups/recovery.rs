//! Recovers a group that has lost its quorum for good (docs/decisions/placement-groups.md).
//!
//! The group begins a new era with one member, which keeps what it has stored. Packets of another era are dropped, so that
//! fences the lost members. The usual repair then adds two more.

use longspan_api::GroupRecovery;
use longspan_proto::features::SAFEGUARDS;

use super::super::{
    Output, RecoveryRequest, RequestError, RequestId, State,
    calls::Initiator,
    commit::Change,
    key::{GroupId, Key},
    resource::{Group, Member},
};
use crate::placement::{self, Requirements};

impl State {
    /// Whether a group has no leader, and too few members to elect one.
    pub(super) fn lacks_quorum(&self, id: GroupId) -> bool {
        self.group_resource(id).is_some_and(|group| {
            let lost = group.all().filter(|member| !self.can_vote(id, member));
            2 * lost.count() >= group.all().count() && self.group_report(id).is_none()
        })
    }

    fn can_vote(&self, id: GroupId, member: &Member) -> bool {
        self.member_state(member, self.now.time).is_alive()
            && self
                .group_status(id, member)
                .is_none_or(|status| status.halted.is_empty())
    }

    /// What a recovery would do, and the group after it. Fails as the request itself would.
    pub fn plan_recovery(&self, id: GroupId) -> Result<(GroupRecovery, Group), RequestError> {
        self.check_store()?;
        let old = self
            .group_resource(id)
            .ok_or_else(|| RequestError::NotFound {
                what: format!("group {id} not found"),
                near: None,
            })?;
        let refuse = |why: String| RequestError::Refused(format!("group {id} {why}"));
        let (alive, lost): (Vec<&Member>, Vec<&Member>) =
            old.all().partition(|member| self.can_vote(id, member));
        let applied = |member: &Member| Some(self.group_status(id, member)?.applied);
        if self.grace.until().is_some() || alive.iter().any(|member| applied(member).is_none()) {
            return Err(RequestError::Unavailable(format!(
                "a member of group {id} has not reported yet; retry in 20 s"
            )));
        }
        // While its members change, a group needs a majority of both the old and the new ones.
        let is_stuck =
            !old.leaving.is_empty() && !lost.is_empty() && self.group_report(id).is_none();
        if !self.lacks_quorum(id) && !is_stuck {
            return Err(refuse("has a quorum, and repairs itself".into()));
        }
        let survivor = alive.into_iter().max_by_key(|member| applied(member));
        let (node, disk) = match survivor {
            Some(Member { node, .. }) if !SAFEGUARDS.is_in(self.nodes[node].info.features) => {
                return Err(refuse(format!(
                    "would lose its messages: upgrade {node} first"
                )));
            }
            Some(member) => (member.node.clone(), member.disk),
            None => {
                let requirements = Requirements {
                    region: &old.region,
                    residency: &self.countries_for(old),
                };
                let halted = lost.iter().filter(|member| applied(member).is_some());
                let (backbone, halted) = (
                    self.backbone(),
                    Vec::from_iter(halted.map(|member| member.node.clone())),
                );
                let site =
                    placement::choose(&backbone, requirements, &[], &halted, &self.group_loads());
                site.and_then(|site| Some((site.id.clone(), site.usable_disk?)))
                    .ok_or_else(|| refuse("has no relay that could take it".into()))?
            }
        };
        let group = Group {
            era: old
                .era
                .checked_add(1)
                .ok_or_else(|| refuse("has used up its eras".into()))?,
            revision: old.revision + 1,
            members: vec![Member {
                number: old.next,
                node,
                disk,
            }],
            born: vec![old.next],
            leaving: Vec::new(),
            next: old.next + 1,
            ..old.clone()
        };
        let rooms = self.rooms.iter().filter(|(_, room)| room.group == Some(id));
        let mut plan = GroupRecovery {
            group: id.to_string(),
            era: group.era,
            survivor: survivor.map(|member| member.node.to_string()),
            fenced: lost.iter().map(|member| member.node.to_string()).collect(),
            rooms: rooms.map(|(name, _)| name.to_string()).collect(),
            loss: match survivor {
                Some(Member { node, .. }) => {
                    format!("the messages, state, events and erasures that {node} has not received")
                }
                None => "all messages, state and undelivered events of its rooms".into(),
            },
        };
        if let Some(partition) = self.view_partition()
            && plan
                .fenced
                .iter()
                .any(|node| partition.nodes.contains(node))
        {
            plan.loss += &format!(
                ". WARNING: {} may only be cut off, and the group may still be working there",
                partition.regions.join(", ")
            );
        }
        Ok((plan, group))
    }

    pub(in super::super) fn recover_group(
        &mut self,
        id: RequestId,
        group: GroupId,
        request: &RecoveryRequest,
    ) {
        match self.plan_recovery(group) {
            Ok((plan, resource)) => self.commit(Change {
                initiator: Initiator::Recovery(Some(id)),
                resources: vec![(Key::Group(group), Some(longspan_store::encode(&resource)))],
                condition: None,
                event: Some(request.event(
                    "group",
                    plan.group,
                    format!("recovered without {}", plan.fenced.join(", ")),
                )),
                audit_actor: Some(format!("operator {}", request.owner)),
            }),
            Err(why) => self.outputs.push_back(Output::AnswerOverride(id, Err(why))),
        }
    }
}
