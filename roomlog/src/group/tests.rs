use bytes::Bytes;
use longspan_proto::{
    ids::{Room as Name, RoomName, SessionId, Tenant},
    wire::{
        envelope::{Class, Envelope},
        room::Answer,
    },
};
use proptest::{collection::vec, prelude::*};
use raft::eraftpb::{EntryType, Message, MessageType};

use super::{
    super::{Limits, state_machine::Command},
    *,
};

/// Members of one group on a network and disks without delay.
struct Cluster {
    now: Time,
    members: Vec<RaftMember>,
    disks: Vec<StoredLog>,
    /// Members without a network.
    isolated: Vec<u64>,
    outputs: Vec<(MemberId, Output)>,
}

const VOTERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

impl Cluster {
    fn new(compaction: Compaction) -> Cluster {
        let saved = vec![StoredLog::bootstrap(&VOTERS, Limits::default()); 3];
        let mut cluster = Cluster {
            now: Time::ZERO,
            members: Vec::new(),
            disks: Vec::new(),
            isolated: Vec::new(),
            outputs: Vec::new(),
        };
        for saved in saved {
            cluster.join(saved, compaction);
        }
        cluster
    }

    fn join(&mut self, saved: StoredLog, compaction: Compaction) {
        let id = MemberId(self.members.len() as u64 + 1);
        let config = Config {
            group: 1,
            era: 1,
            id,
            seed: id.0,
            compaction,
        };
        let group = RaftMember::new(self.now, config, saved.clone()).expect("readable");
        self.members.push(group);
        self.disks.push(saved);
    }

    /// Delivers outputs until there are none.
    fn drain(&mut self) {
        let mut busy = true;
        while busy {
            busy = false;
            for at in 0..self.members.len() {
                while let Some(output) = self.members[at].poll_output() {
                    busy = true;
                    self.deliver(at, output);
                }
            }
        }
    }

    fn deliver(&mut self, at: usize, output: Output) {
        match output {
            Output::Write(write) => {
                self.disks[at].apply(&write);
                self.members[at].handle(self.now, Input::Written(write.number));
            }
            Output::Send(packet) => {
                let (from, to) = (packet.from.0, packet.to.0);
                if self.isolated.contains(&from) || self.isolated.contains(&to) {
                    return;
                }
                let packet = Packet::decode(packet.encode()).expect("readable");
                self.members[to as usize - 1].handle(self.now, Input::Packet(packet));
            }
            other => self.outputs.push((MemberId(at as u64 + 1), other)),
        }
    }

    /// Advances the time until the condition holds, for at most 30 s.
    fn until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        let end = self.now + Duration::from_secs(30);
        self.drain();
        while !holds(self) {
            assert!(self.now < end, "not within 30 s: {what}: {}", self.state());
            self.now = self.now + Duration::from_millis(5);
            for group in &mut self.members {
                group.handle_timeout(self.now);
            }
            self.drain();
        }
    }

    fn state(&self) -> String {
        let describe = |group: &RaftMember| {
            let progress: Vec<_> = group.node.raft.prs().iter().collect();
            format!(
                "{:?} {:?} {progress:?}\n",
                group.leader_info(),
                group.members()
            )
        };
        self.members.iter().map(describe).collect()
    }

    fn leader(&self) -> Option<usize> {
        let away = |at: &usize| self.isolated.contains(&(*at as u64 + 1));
        (0..self.members.len()).find(|at| !away(at) && self.members[*at].is_leader())
    }

    fn elect(&mut self) -> usize {
        self.until("a leader", |cluster| cluster.leader().is_some());
        self.leader().expect("a leader")
    }

    fn publish(&mut self, at: usize, n: u64) {
        let input = Input::Propose {
            token: n,
            command: Command::Publish(message(n)),
            wall_ms: 1_000,
        };
        self.members[at].handle(self.now, input);
        self.drain();
    }

    fn result(&self, token: u64) -> Option<&Result<Option<Answer>, RequestError>> {
        self.outputs.iter().find_map(|(_, output)| match output {
            Output::Completed { token: of, result } if *of == token => Some(result),
            _ => None,
        })
    }

    fn acked(&self, n: u64) -> bool {
        matches!(self.result(n), Some(Ok(Some(Answer::Acked { .. }))))
    }
}

fn message(n: u64) -> Envelope {
    Envelope {
        room: RoomName {
            tenant: Tenant::default_tenant(),
            room: Name::new("math").unwrap(),
        },
        session: SessionId([7; 16]),
        n,
        class: Class::Log,
        topic: "t".into(),
        key: None,
        expected: None,
        revision: 0,
        from: "m".into(),
        recipient: None,
        at: 0,
        seq: 0,
        body: Bytes::from(vec![0; 100]),
    }
}

#[test]
fn a_message_is_acknowledged_once_a_majority_has_it() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    cluster.publish(leader, 1);
    assert!(cluster.acked(1));
    let follower = (leader + 1) % 3;
    cluster.publish(follower, 2);
    let leader_id = Some(MemberId(leader as u64 + 1));
    assert_eq!(
        cluster.result(2),
        Some(&Err(RequestError::NotLeader { leader: leader_id }))
    );

    // Without a majority it acknowledges nothing, and the proposal fails once it steps down.
    cluster.isolated = vec![leader as u64 + 1];
    cluster.publish(leader, 3);
    let other = cluster.elect();
    assert_ne!(other, leader);
    cluster.until("the old leader gives up", |cluster| {
        !cluster.members[leader].is_leader()
    });
    assert_eq!(cluster.result(3), Some(&Err(RequestError::OutcomeUnknown)));
    let newer = cluster.members[other].leader_info().generation;
    assert!(newer > Generation::new(1, 1) && newer.era() == 1);
}

#[test]
fn a_group_has_a_leader_within_a_heartbeat_after_an_outage() {
    let mut cluster = Cluster::new(Compaction::default());
    let wait = |cluster: &mut Cluster, ms| {
        let end = cluster.now + Duration::from_millis(ms);
        cluster.until("the time", |cluster| cluster.now >= end);
    };
    for outage_ms in (1_000..1_500).step_by(25) {
        wait(&mut cluster, 1_000);
        cluster.isolated = vec![1, 2, 3];
        wait(&mut cluster, outage_ms);
        cluster.isolated.clear();
        assert_eq!(cluster.leader(), None);
        wait(&mut cluster, 50);
        assert!(cluster.leader().is_some(), "{outage_ms}");
    }
}

#[test]
fn two_members_that_campaign_at_once_do_not_split_the_vote() {
    let mut cluster = Cluster::new(Compaction::default());
    cluster.isolated = vec![3];
    for member in &mut cluster.members[..2] {
        member.node.campaign().unwrap();
        member.process_ready(cluster.now);
    }
    cluster.drain();
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn a_replaced_leader_serves_no_stale_read() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    cluster.isolated = vec![leader as u64 + 1];
    cluster.members[leader].handle(cluster.now, Input::Read { token: 9 });
    cluster.until("the old leader gives up", |cluster| {
        !cluster.members[leader].is_leader()
    });
    assert_eq!(cluster.result(9), Some(&Err(RequestError::OutcomeUnknown)));

    cluster.isolated.clear();
    let leader = cluster.elect();
    cluster.members[leader].handle(cluster.now, Input::Read { token: 10 });
    cluster.until("the read", |cluster| {
        let read =
            |(_, output): &(MemberId, Output)| matches!(output, Output::ReadReady { token: 10 });
        cluster.outputs.iter().any(read)
    });
}

#[test]
fn a_leadership_transfer_takes_no_election_timeout() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    let before = cluster.now;
    cluster.members[leader].handle(before, Input::TransferLeadership);
    cluster.drain();
    let other = cluster.leader().expect("no time passes without a leader");
    assert_ne!(other, leader);
    cluster.publish(other, 1);
    assert!(cluster.acked(1));
}

#[test]
fn a_new_member_replaces_a_lost_one() {
    let compaction = Compaction {
        entries: 10,
        bytes: usize::MAX,
        retained: 2,
    };
    let mut cluster = Cluster::new(compaction);
    let leader = cluster.elect();
    for n in 1..=50 {
        cluster.publish(leader, n);
    }
    let lost = (leader + 1) % 3;
    cluster.isolated = vec![lost as u64 + 1];
    cluster.join(StoredLog::default(), compaction);
    let mut desired: Vec<MemberId> = VOTERS.to_vec();
    desired[lost] = MemberId(4);
    desired.sort();
    for group in &mut cluster.members {
        group.handle(cluster.now, Input::SetMembers(desired.clone()));
    }
    cluster.until("the change", |cluster| {
        let settled = |group: &RaftMember| {
            let (mut voters, learners) = group.members();
            voters.sort();
            voters == desired && learners.is_empty() && !group.is_changing_voters()
        };
        settled(&cluster.members[leader]) && settled(&cluster.members[3])
    });
    let state = cluster.members[leader].state_machine().snapshot();
    cluster.until("the new member has the state", |cluster| {
        cluster.members[3].state_machine().snapshot() == state
    });
    // The new member votes: it and the leader are a majority.
    let other = 3 - leader - lost;
    cluster.isolated.push(other as u64 + 1);
    cluster.publish(leader, 51);
    cluster.until("an ack", |cluster| cluster.acked(51));
}

#[test]
fn a_leader_transfers_leadership_before_it_is_removed() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    cluster.join(StoredLog::default(), Compaction::default());
    let mut desired: Vec<MemberId> = VOTERS.to_vec();
    desired[leader] = MemberId(4);
    for group in &mut cluster.members {
        group.handle(cluster.now, Input::SetMembers(desired.clone()));
    }
    cluster.until("the change", |cluster| {
        let Some(leads) = cluster.leader() else {
            return false;
        };
        let (voters, learners) = cluster.members[leads].members();
        let group = &cluster.members[leads];
        leads != leader
            && learners.is_empty()
            && !group.is_changing_voters()
            && !voters.contains(&MemberId(leader as u64 + 1))
    });
}

#[test]
fn the_only_voter_is_replaced() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = MemberId(cluster.elect() as u64 + 1);
    cluster.join(StoredLog::default(), Compaction::default());
    for desired in [leader, MemberId(4)] {
        for group in &mut cluster.members {
            group.handle(cluster.now, Input::SetMembers(vec![desired]));
        }
        cluster.until("the change", |cluster| {
            let leads = cluster.leader().map(|at| &cluster.members[at]);
            leads.is_some_and(|group| group.joint_voters() == [desired])
        });
    }
}

#[test]
fn no_voter_is_removed_without_a_successor_while_another_is_away() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    let [away, drained] = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.isolated = vec![away as u64 + 1];
    let quiet = cluster.now + Duration::from_secs(5);
    cluster.until("the leader misses it", |cluster| cluster.now >= quiet);
    let mut desired = VOTERS.to_vec();
    desired.remove(drained);
    for group in &mut cluster.members {
        group.handle(cluster.now, Input::SetMembers(desired.clone()));
    }
    let later = cluster.now + Duration::from_secs(10);
    cluster.until("time", |cluster| cluster.now >= later);
    assert_eq!(cluster.members[leader].members().0.len(), 3);
    cluster.publish(leader, 1);
    assert!(cluster.acked(1));

    cluster.isolated.clear();
    cluster.until("the change", |cluster| {
        let leads = cluster.leader().map(|at| cluster.members[at].members().0);
        leads.is_some_and(|mut voters| {
            voters.sort();
            voters == desired
        })
    });
}

#[test]
fn the_log_is_compacted_and_survives_a_restart() {
    let compaction = Compaction {
        entries: 20,
        bytes: usize::MAX,
        retained: 5,
    };
    let mut cluster = Cluster::new(compaction);
    let leader = cluster.elect();
    for n in 1..=500 {
        cluster.publish(leader, n);
        assert!(cluster.members[leader].log_len() <= 30, "{n}");
        assert!(cluster.disks[leader].entries.len() <= 31, "{n}");
    }
    cluster.until("the log is applied everywhere", |cluster| {
        let applied = cluster.members[leader].applied_index();
        cluster
            .members
            .iter()
            .all(|group| group.applied_index() == applied)
    });
    let state = cluster.members[leader].state_machine().snapshot();
    for at in 0..3 {
        let config = cluster.members[at].config.clone();
        cluster.members[at] =
            RaftMember::new(cluster.now, config, cluster.disks[at].clone()).unwrap();
    }
    let leader = cluster.elect();
    cluster.until("the same state everywhere", |cluster| {
        cluster
            .members
            .iter()
            .all(|group| group.state_machine().snapshot() == state)
    });
    cluster.publish(leader, 500);
    cluster.until("the first ack", |cluster| cluster.acked(500));
}

#[test]
fn an_erasure_leaves_the_disks_of_all_members_even_of_one_that_was_away() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    let propose = |cluster: &mut Cluster, command| {
        let (token, wall_ms) = (9, 1_000);
        let input = Input::Propose {
            token,
            command,
            wall_ms,
        };
        cluster.members[leader].handle(cluster.now, input);
        cluster.drain();
    };
    let has = |disk: &StoredLog, text: &str| {
        let mut stored = disk.entries.values().chain(&disk.snapshot);
        stored.any(|bytes| String::from_utf8_lossy(bytes).contains(text))
    };
    for (n, from) in [(1, "anna"), (2, "benjamin")] {
        let from = from.to_owned();
        propose(
            &mut cluster,
            Command::Publish(Envelope { from, ..message(n) }),
        );
    }
    assert!(cluster.disks.iter().all(|disk| has(disk, "anna")));
    let away = (leader + 1) % 3;
    cluster.isolated = vec![away as u64 + 1];
    let erasure = longspan_proto::control::Erasure {
        tenant: "default".into(),
        identity: "anna".into(),
        before_ms: 2_000,
        ..Default::default()
    };
    propose(&mut cluster, Command::Erase(erasure));
    cluster.until("the purge", |cluster| !has(&cluster.disks[leader], "anna"));
    assert!(has(&cluster.disks[away], "anna"));
    cluster.isolated.clear();
    cluster.until("the purge at all members", |cluster| {
        !cluster.disks.iter().any(|disk| has(disk, "anna"))
    });
    cluster.publish(leader, 3);
    assert!(cluster.acked(3));
    // The next erasure waits for the interval between such snapshots.
    propose(&mut cluster, Command::Erase(Default::default()));
    let (_, due) = cluster.members[leader].purge.expect("it is scheduled");
    assert!(due > cluster.now + Duration::from_secs(500));
    for disk in cluster.disks.clone() {
        assert!(has(&disk, "benjamin"));
        cluster.join(disk, Compaction::default());
    }
}

#[test]
fn packets_that_no_correct_member_sends_are_dropped() {
    let mut cluster = Cluster::new(Compaction::default());
    let leader = cluster.elect();
    cluster.publish(leader, 1);
    let follower = (leader + 1) % 3;
    let term = cluster.members[follower].node.raft.term;
    let (from, to) = (leader as u64 + 1, follower as u64 + 1);
    let make = |kind: MessageType, change: &dyn Fn(&mut Message)| {
        let mut message = Message {
            msg_type: kind,
            from,
            to,
            term,
            ..Message::default()
        };
        change(&mut message);
        Packet {
            group: 1,
            era: 1,
            from: MemberId(from),
            to: MemberId(to),
            sent: 0,
            echo: None,
            message,
        }
    };
    let mut bogus = eraftpb::Snapshot::default();
    bogus.mut_metadata().index = 1_000;
    bogus.mut_metadata().term = term;
    bogus.data = Bytes::from_static(b"\x01nonsense");
    let invalid = [
        make(MessageType::MsgHeartbeat, &|m| m.commit = 1_000),
        make(MessageType::MsgAppend, &|m| m.index = 1_000),
        make(MessageType::MsgAppend, &|m| {
            m.index = 1;
            m.log_term = 1;
            for index in [2, 3] {
                m.mut_entries().push(eraftpb::Entry {
                    index,
                    term,
                    ..eraftpb::Entry::default()
                });
            }
            m.mut_entries()[0].term = 1;
        }),
        make(MessageType::MsgAppend, &|m| {
            m.index = 3;
            m.log_term = term;
            m.mut_entries().push(eraftpb::Entry::default());
        }),
        make(MessageType::MsgSnapshot, &|m| m.set_snapshot(bogus.clone())),
        make(MessageType::MsgHup, &|m| m.term = 0),
        make(MessageType::MsgPropose, &|m| m.term = 0),
        make(MessageType::MsgHeartbeat, &|m| m.term = u64::MAX),
        make(MessageType::MsgHeartbeat, &|m| m.from = 99),
    ];
    let before = cluster.members[follower].state_machine().snapshot();
    for packet in invalid {
        let text = format!("{packet:?}");
        cluster.members[follower].handle(cluster.now, Input::Packet(packet));
        cluster.drain();
        assert_eq!(
            cluster.members[follower].state_machine().snapshot(),
            before,
            "{text}"
        );
    }
    let mut other_era = make(MessageType::MsgHeartbeat, &|m| m.term = term + 5);
    other_era.era = 2;
    cluster.members[follower].handle(cluster.now, Input::Packet(other_era));
    assert_eq!(cluster.members[follower].node.raft.term, term);
    let leader = cluster.elect();
    cluster.publish(leader, 2);
    assert!(cluster.acked(2));
}

#[test]
fn golden_bytes() {
    let packet = Packet {
        group: 7,
        era: 1,
        from: MemberId(2),
        to: MemberId(3),
        sent: 64,
        echo: Some((5, 6)),
        message: Message {
            msg_type: MessageType::MsgAppend,
            from: 2,
            to: 3,
            term: 4,
            log_term: 3,
            index: 9,
            commit: 8,
            entries: vec![eraftpb::Entry {
                term: 4,
                index: 10,
                data: Bytes::from_static(b"x"),
                ..eraftpb::Entry::default()
            }]
            .into(),
            ..Message::default()
        },
    };
    let golden = b"\x07\x00\x01\x02\x03\x40\x40\x01\x05\x06\x03\x04\x03\x09\x08\x00\x00\x00\x00\x00\x01\x00\x04\x0a\x01x\x00";
    assert_eq!(&packet.encode()[..], golden);
    assert_eq!(Packet::decode(Bytes::from_static(golden)), Ok(packet));
    assert_eq!(Packet::peek(&golden[..4]), Some((7, MemberId(2))));
    assert!((0..4).all(|len| Packet::peek(&golden[..len]).is_none()));
}

proptest! {
    #[test]
    fn packets_round_trip(kind in 0usize..10, numbers: [u32; 9], flags: [bool; 2], sizes in vec(0usize..2_000, 0..5)) {
        let kinds = [
            MessageType::MsgAppend, MessageType::MsgAppendResponse, MessageType::MsgRequestVote,
            MessageType::MsgRequestVoteResponse, MessageType::MsgSnapshot, MessageType::MsgHeartbeat,
            MessageType::MsgHeartbeatResponse, MessageType::MsgTimeoutNow, MessageType::MsgRequestPreVote,
            MessageType::MsgRequestPreVoteResponse,
        ];
        let [from, to, term, log_term, index, commit, commit_term, hint, sent] = numbers.map(u64::from);
        let entries: Vec<eraftpb::Entry> = sizes.iter().zip(index..).map(|(size, index)| eraftpb::Entry {
            entry_type: if flags[0] { EntryType::EntryNormal } else { EntryType::EntryConfChangeV2 },
            term,
            index,
            data: vec![7; *size].into(),
            context: vec![8; *size / 100].into(),
            ..eraftpb::Entry::default()
        }).collect();
        let mut message = Message {
            msg_type: kinds[kind],
            from,
            to,
            term,
            log_term,
            index,
            commit,
            commit_term,
            reject_hint: hint,
            reject: flags[1],
            context: sent.to_be_bytes().to_vec().into(),
            entries: entries.into(),
            ..Message::default()
        };
        if kinds[kind] == MessageType::MsgSnapshot {
            let born = StoredLog::bootstrap(&VOTERS, Limits::default());
            let mut snapshot = eraftpb::Snapshot::default();
            snapshot.mut_metadata().index = index;
            snapshot.mut_metadata().mut_conf_state().voters = vec![from, to];
            snapshot.mut_metadata().mut_conf_state().voters.sort_unstable();
            snapshot.data = born.snapshot.unwrap_or_default();
            message.set_snapshot(snapshot);
        }
        let packet = Packet {
            group: hint,
            era: 3,
            from: MemberId(from),
            to: MemberId(to),
            sent,
            echo: flags[0].then_some((hint, commit)),
            message,
        };
        prop_assert_eq!(Packet::decode(packet.encode()), Ok(packet));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..300), tail in vec(any::<u8>(), 0..60)) {
        let _ = Packet::decode(bytes.clone().into());
        let mut headed = b"\x07\x00\x01\x02\x03\x40\x40\x01\x05\x06\x07\x04\x03\x09\x08\x00\x00\x00\x00\x00".to_vec();
        headed.extend(tail);
        let _ = Packet::decode(headed.into());
        let saved = StoredLog { hard_state: bytes.clone().into(), snapshot: Some(bytes.into()), ..StoredLog::default() };
        let config = Config { group: 1, era: 1, id: MemberId(1), seed: 1, compaction: Compaction::default() };
        let _ = RaftMember::new(Time::ZERO, config, saved);
    }
}

/// The time in ms and the term in which a new group gets its first leader. Its members are 125 ms apart, and start one after
/// the other.
fn first_election(group: u64, voters: &[MemberId], start_step_ms: u64) -> (u64, u64) {
    let at = |ms: u64| Time::from_micros(ms * 1_000);
    let (mut members, mut packets) = (BTreeMap::new(), VecDeque::<(u64, Packet)>::new());
    for ms in (0..30_000).step_by(5) {
        for &id in voters.iter().filter(|id| (id.0 - 1) * start_step_ms == ms) {
            let config = Config {
                group,
                era: 1,
                id,
                seed: group * 3 + id.0,
                compaction: Compaction::default(),
            };
            let stored = StoredLog::bootstrap(voters, Limits::default());
            members.insert(id, RaftMember::new(at(ms), config, stored).unwrap());
        }
        while let Some((_, packet)) = packets.pop_front_if(|(due, _)| *due <= ms) {
            if let Some(member) = members.get_mut(&packet.to) {
                member.handle(at(ms), Input::Packet(packet));
            }
        }
        for member in members.values_mut() {
            member.handle_timeout(at(ms));
            while let Some(output) = member.poll_output() {
                match output {
                    Output::Write(write) => member.handle(at(ms), Input::Written(write.number)),
                    Output::Send(packet) => packets.push_back((ms + 125, packet)),
                    _ => {}
                }
            }
            if member.is_leader() {
                return (ms, member.node.raft.term);
            }
        }
    }
    panic!("group {group} has no leader");
}

#[test]
fn a_new_group_of_distant_members_splits_no_vote() {
    for voters in [&VOTERS[..2], &VOTERS] {
        for group in 0..30 {
            for (start_step_ms, latest_ms) in [(0, 700), (125, 950), (400, 1_800)] {
                let (ms, term) = first_election(group, voters, start_step_ms);
                assert!(
                    term == 2 && ms <= latest_ms,
                    "group {group}, {start_step_ms} ms: term {term} after {ms} ms"
                );
            }
        }
    }
}
