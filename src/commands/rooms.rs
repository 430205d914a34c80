//! `longspan room …`

use clap::Subcommand;
use longspan_api::{
    EdgeTrace, Group, GroupMember, GroupState, MemberRole, MemberStatus, Room, RoomSettings,
    RoomTrace, Verdict,
};
use longspan_command::{
    Context, Outcome, Watch, fields,
    output::{self, join_path},
    table,
};

use super::{
    changes::with_query,
    erasures, printable,
    room_control::{self, Create, End},
    room_events::{self, AttendanceOptions, EventOptions},
    room_move::{self, Move},
    room_name::Name,
    room_policy::{self, Policy},
    room_why::{self, Why},
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    Create(Create),
    End(End),
    Rm(erasures::RemoveRoom),
    /// List rooms, ordered by tenant and name
    Ls {
        /// List only this tenant's rooms
        #[arg(long)]
        tenant: Option<String>,
        /// List at most this many [default: all]
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
        /// List only the rooms after this one
        #[arg(long, value_name = "TENANT/ROOM")]
        after: Option<String>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show a room's settings, streams, edges and placement group
    Show {
        #[command(flatten)]
        name: Name,
        #[command(flatten)]
        watch: Watch,
    },
    Events(EventOptions),
    Attendance(AttendanceOptions),
    Why(Why),
    /// List the placement groups, which store rooms' message logs, and their health
    Groups(Watch),
    Recover(super::recovery::Recover),
    /// Compare the actual paths of a room's streams with the route tables
    Trace {
        #[command(flatten)]
        name: Name,
        #[command(flatten)]
        watch: Watch,
    },
    Move(Move),
    Policy(Policy),
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Create(options) => room_control::create(options, context).await,
        Verb::End(options) => room_control::end(options, context).await,
        Verb::Rm(options) => erasures::remove_room(options, context).await,
        Verb::Ls {
            tenant,
            limit,
            after,
            watch,
        } => {
            let count = limit.map(|limit| limit.to_string());
            let query = [
                ("tenant", tenant.as_deref()),
                ("limit", count.as_deref()),
                ("after", after.as_deref()),
            ];
            printable::get(context, &with_query("/rooms", &query), watch, |rooms| {
                list(rooms, limit)
            })
            .await
        }
        Verb::Show { name, watch } => printable::get(context, &name.path(""), watch, show).await,
        Verb::Events(options) => room_events::events(options, context).await,
        Verb::Attendance(options) => room_events::attendance(options, context).await,
        Verb::Why(options) => room_why::run(options, context).await,
        Verb::Recover(options) => super::recovery::group(options, context).await,
        Verb::Groups(watch) => context.show("/groups", watch, groups).await,
        Verb::Trace { name, watch } => context.show(&name.path("/trace"), watch, trace).await,
        Verb::Move(options) => room_move::run(options, context).await,
        Verb::Policy(policy) => room_policy::run(policy, context).await,
    }
}

fn list(rooms: Vec<Room>, limit: Option<usize>) -> String {
    let page = table! { room in &rooms;
        "ROOM" => with_title(&room.room),
        "TENANT" => room.tenant,
        "STREAMS" => output::join(room.streams.iter().map(|it| &it.stream), ", "),
        "EDGES" => output::join(room.edges.iter().map(|it| &it.edge), ", "),
        "GROUP" => room.group,
        "STATE" => state(&room.settings),
    };
    match rooms.last().filter(|_| Some(rooms.len()) == limit) {
        Some(Room { tenant, room, .. }) => format!("{page}next page: --after {tenant}/{room}\n"),
        None => page,
    }
}

/// A room's name, and the text that it encodes.
fn with_title(name: &str) -> String {
    match longspan_proto::room_title::title_of(name) {
        title if title == name => title,
        title => format!("{name} {title:?}"),
    }
}

fn state(settings: &RoomSettings) -> &'static str {
    if settings.closed { "ended" } else { "open" }
}

fn groups(groups: Vec<Group>) -> String {
    table! { group in &groups;
        "GROUP" => group.group,
        "REGION" => group.region,
        "STATE" => health(group),
        "LEADER" => group.leader,
        "MEMBERS" => output::join(group.members.iter().map(member_with_notes), ", "),
        "ROOMS" => group.rooms,
        "PENDING" => group.waits,
    }
}

fn health(group: &Group) -> &str {
    match &group.state {
        GroupState::Healthy => "healthy",
        other => other.as_str(),
    }
}

fn member_status(member: &GroupMember) -> &str {
    match &member.standing {
        MemberStatus::Up => "up",
        MemberStatus::Away => "down",
        MemberStatus::LostDisk => "lost disk",
        other => other.as_str(),
    }
}

/// A member's relay, with everything unusual about it.
fn member_with_notes(member: &GroupMember) -> String {
    let mut notes = Vec::new();
    if member.leaving {
        notes.push("leaving".to_owned());
    } else if matches!(member.role, MemberRole::Learner | MemberRole::None) {
        notes.push("non-voting".to_owned());
    }
    if member.standing != MemberStatus::Up {
        notes.push(member_status(member).to_owned());
    }
    notes.extend(member.halted.iter().map(|why| format!("halted: {why}")));
    match notes.is_empty() {
        true => member.node.to_string(),
        false => format!("{} ({})", member.node, notes.join(", ")),
    }
}

fn show(room: Room) -> String {
    let (group, settings) = (room.placement.as_ref(), &room.settings);
    let head = fields! {
        "Room" => room.room,
        "Tenant" => room.tenant,
        "State" => state(settings),
        "Home" => settings.home,
        "Starts" => settings.starts_ms.map(output::utc_time),
        "Expected" => super::capacity::expected(&settings.expected),
        "Last ended" => settings.ended_ms.map(output::utc_time),
        "Closed until" => settings.closed_until_ms.map(output::utc_time),
        "Participant limit" => settings.max_participants,
        "Ends when empty for" => settings.end_when_empty_s.map(|s| output::short_duration((s * 1e3) as u64)),
        "Metadata" => settings.metadata,
        "P2P delivery" => settings.p2p.then_some("enabled"),
        "Transcoding" => settings.transcoding.as_ref().map(|it| it.as_str()),
        "Placement group" => room.group,
        "Group state" => group.map(health),
        "Group leader" => group.and_then(|group| group.leader.as_ref()),
        "Pending" => group.and_then(|group| group.waits.as_ref()),
        "Moving" => room.moving.as_ref().map(room_move::progress_text),
        "Last move" => room.last_move.as_ref().map(room_move::result_text),
    };
    let members = table! { member in group.iter().flat_map(|group| &group.members);
        "MEMBER" => member.number,
        "RELAY" => member.node,
        "ROLE" => member.role,
        "STATUS" => member_status(member),
        "LEAVING" => member.leaving,
        "APPLIED" => member.applied,
        "HALTED" => member.halted,
    };
    let streams = table! { stream in &room.streams;
        "STREAM" => stream.stream,
        "ORIGIN" => stream.origin,
        "GENERATION" => stream.generation,
        "HLS SEQUENCE" => stream.hls_base,
    };
    let edges = table! { edge in &room.edges;
        "EDGE" => edge.edge,
        "VIEWERS" => edge.viewers,
        "MEMBERS" => edge.members,
    };
    [head, members, streams, edges].join("\n")
}

fn trace(trace: RoomTrace) -> String {
    let mut rows = Vec::new();
    for stream in &trace.streams {
        for edge in &stream.edges {
            rows.extend(
                actual_paths(edge)
                    .into_iter()
                    .map(|path| (stream, edge, path)),
            );
        }
    }
    table! { (stream, edge, (tracks, path)) in rows;
        "STREAM" => stream.stream,
        "EDGE" => edge.edge,
        "TRACKS" => tracks,
        "ACTUAL PATH" => path,
        "ROUTE TABLE" => match edge.verdict {
            Verdict::MatchesTable => same_path(edge),
            _ => output::join_path_over(&edge.table, &edge.table_nets),
        },
    }
}

/// `same`, with the hops of the route table that are not on `internet`. The actual path has no nets.
fn same_path(edge: &EdgeTrace) -> String {
    let senders = edge.table.iter().map(|node| node.as_str());
    let hops =
        senders.filter_map(|node| Some(format!("{} from {node}", edge.table_nets.get(node)?)));
    match output::join(hops, ", ") {
        nets if nets.is_empty() => "same".to_owned(),
        nets => format!("same ({nets})"),
    }
}

/// Tracks and their path. The tracks of one stream can take different paths.
fn actual_paths(edge: &EdgeTrace) -> Vec<(String, String)> {
    let note = |text: &str| vec![(String::new(), text.to_owned())];
    match edge.verdict {
        Verdict::Silent => note("no response from the edge"),
        _ if edge.actual.is_empty() => note("no viewers"),
        _ => edge
            .actual
            .iter()
            .map(|path| (path.tracks.join(", "), join_path(&path.nodes)))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn members_are_listed_with_their_problems() {
        for (role, standing, leaving, halted, expected) in [
            ("leader", "here", false, None, "a"),
            ("voter", "gone", true, None, "a (leaving, gone)"),
            (
                "learner",
                "here",
                false,
                Some("entry 7"),
                "a (non-voting, halted: entry 7)",
            ),
        ] {
            let member = json!({"number": 1, "node": "a", "role": role, "standing": standing,
                                "leaving": leaving, "halted": halted});
            assert_eq!(
                member_with_notes(&output::decode(&member).unwrap()),
                expected
            );
        }
    }

    #[test]
    fn a_trace_has_a_row_for_each_stream_edge_and_path() {
        let json = json!({"room": "math", "tenant": "default", "streams": [
            {"stream": "teacher", "origin": "a", "generation": "1.1", "edges": [
                {"edge": "b", "verdict": "as_told", "table": ["a", "b"],
                 "actual": [{"tracks": ["audio", "video"], "nodes": ["a", "b"], "receivers": 1}]},
                {"edge": "c", "verdict": "not_pulled", "table": ["a", "c"], "actual": []},
                {"edge": "d", "verdict": "silent", "table": [], "actual": []},
                {"edge": "e", "verdict": "as_told", "table": ["a", "e"], "table_nets": {"a": "leased"},
                 "actual": [{"tracks": ["audio"], "nodes": ["a", "e"], "receivers": 1}]},
            ]},
        ]});
        let expected = "\
STREAM   EDGE  TRACKS        ACTUAL PATH                ROUTE TABLE
teacher  b     audio, video  a → b                      same
teacher  c     -             no viewers                 a → c
teacher  d     -             no response from the edge  no path
teacher  e     audio         a → e                      same (leased from a)
";
        assert_eq!(trace(output::decode(&json).unwrap()), expected);
    }
}
