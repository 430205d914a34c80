//! Operators' retention policies: the driver of [`Policies`](super::super::policy::Policies).

use std::collections::BTreeMap;

use longspan_proto::{
    control,
    ids::{NameError, Room, RoomName, Tenant},
    time::Time,
};
use metrics::counter;

use super::{
    super::{Retention, group::RaftMember, policy::Policy, state_machine::Command},
    replica::Replica,
};

/// Most policies in the controllers' list, as many as a controller stores. Further ones are ignored and counted.
const MAX_POLICIES: usize = 4_096;

impl Replica {
    pub(super) fn set_policies(&mut self, now: Time, policies: Vec<(RoomName, Policy)>) {
        self.policies.set_desired(policies);
        self.apply_policies(now);
    }

    /// Proposes the policies that are not applied. Returns whether there were any.
    pub(super) fn apply_policies(&mut self, now: Time) -> bool {
        let Some(member) = &self.member else {
            return false;
        };
        let (state_machine, is_leader) = (member.state_machine(), member.is_ready_leader());
        let due = self.policies.due(now, state_machine, is_leader);
        let any = !due.is_empty();
        for command in due {
            if let Command::SetRetention { room, retention } = &command {
                let group = self.record().id;
                tracing::info!(group, %room, ?retention, "appending room policy to the log");
            }
            self.propose_internal(now, command);
        }
        any
    }

    /// The applied retention of each room with a policy, if this member leads.
    pub(super) fn policy_status(&self) -> Vec<control::PolicyStatus> {
        let Some(member) = self.member.as_ref().filter(|m| m.is_ready_leader()) else {
            return Vec::new();
        };
        let status = |(room, keeps): (RoomName, Option<Retention>)| control::PolicyStatus {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            group: self.record().id,
            keeps: keeps.map(Retention::to_control),
        };
        let applied = self.policies.applied(member.state_machine());
        applied.into_iter().map(status).collect()
    }

    /// The longest retention that the group allows.
    pub(super) fn max_retention(&self) -> Option<control::Retention> {
        let state_machine = self.member.as_ref().map(RaftMember::state_machine);
        state_machine.map(|state_machine| state_machine.max_retention().to_control())
    }
}

/// The policies by group. Invalid ones are ignored and counted.
pub(super) fn parse(message: &control::Policies) -> BTreeMap<u64, Vec<(RoomName, Policy)>> {
    let mut by_group: BTreeMap<u64, Vec<(RoomName, Policy)>> = BTreeMap::new();
    for (index, policy) in message.policies.iter().enumerate() {
        match parse_one(index, policy) {
            Ok(parsed) => by_group.entry(policy.group).or_default().push(parsed),
            Err(why) => {
                counter!("longspan_rejected_total", "reason" => "room_policy").increment(1);
                tracing::warn!(policy.room, why, "ignoring invalid room policy");
            }
        }
    }
    by_group
}

fn parse_one(index: usize, policy: &control::RoomPolicy) -> Result<(RoomName, Policy), String> {
    let invalid = |error: NameError| error.to_string();
    if index >= MAX_POLICIES {
        return Err(format!("the limit of {MAX_POLICIES} policies is reached"));
    }
    if policy.word == 0 || policy.group == 0 {
        return Err(format!(
            "its number {} or group {} is 0",
            policy.word, policy.group
        ));
    }
    let Some(keep) = &policy.keep else {
        return Err("it has no retention settings".into());
    };
    let room = RoomName {
        tenant: Tenant::new(&policy.tenant).map_err(invalid)?,
        room: Room::new(&policy.room).map_err(invalid)?,
    };
    let policy = Policy {
        version: policy.word,
        retention: Retention::from_control(keep),
    };
    Ok((room, policy))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn good() -> control::RoomPolicy {
        control::RoomPolicy {
            tenant: "default".into(),
            room: "math".into(),
            word: 7,
            group: 1,
            ticket: Default::default(),
            keep: Some(control::Retention {
                messages: Some(10),
                bytes: None,
                age_ms: Some(60_000),
            }),
        }
    }

    #[test]
    fn invalid_policies_are_ignored() {
        let refused = |change: &dyn Fn(&mut control::RoomPolicy)| {
            let mut policy = good();
            change(&mut policy);
            let policies = vec![policy, good()];
            parse(&control::Policies { policies })[&1].len() == 1
        };
        assert!(refused(&|policy| policy.word = 0));
        assert!(refused(&|policy| policy.group = 0));
        assert!(refused(&|policy| policy.keep = None));
        assert!(refused(&|policy| policy.room = "a/b".into()));
        assert!(refused(&|policy| policy.tenant = String::new()));
        assert!(!refused(&|_| {}));
        let policies = vec![good(); MAX_POLICIES + 1];
        assert_eq!(
            parse(&control::Policies { policies })[&1].len(),
            MAX_POLICIES
        );
    }

    #[test]
    fn a_missing_field_means_no_bound() {
        let policies = vec![good()];
        let (_, policy) = parse(&control::Policies { policies })[&1][0].clone();
        let retention = Retention {
            messages: 10,
            bytes: usize::MAX,
            age: Duration::from_secs(60),
        };
        assert_eq!(
            policy,
            Policy {
                version: 7,
                retention
            }
        );
        let policy = Retention::from_control(&retention.to_control());
        assert_eq!(policy, retention, "round trip");
    }
}
