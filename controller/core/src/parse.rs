//! Parses and checks the messages of nodes. Errors name the field.

use std::{net::SocketAddr, time::Duration};

use longspan_api::{EdgeLoad, NodeNet};
use longspan_proto::{
    control::{self, FromNode, from_node},
    ids::{BootId, Generation, Net, NodeId, Room, RoomName, Stream, Tenant},
    safeguards::PARTS,
    wire::Role,
};
use longspan_routing::{Condition, Report};
use longspan_topology::{
    delivery::Loss,
    encoding::{self, DecodeError},
    graph::{Link, Metrics},
    routes::{Routes, Version},
};

use crate::state::{
    Caller, CertificateTimes, Claim, GroupStatus, HeldGroup, HeldRoom, HeldStream, Join,
    MAX_STREAMS, MoveProgress, MoveReport, MoveStage, NodeMessage, NodeStatus, PolicyReport,
    RetentionLimits, TracedTrack, resource,
};

/// The longest free text of a node (city, URL, version), in bytes.
const MAX_TEXT: usize = 512;
/// Addresses of one node.
const MAX_ADDRESSES: usize = 16;
/// Nets of one node.
const MAX_NETS: usize = 16;
/// Further warnings of a node are dropped.
const MAX_WARNINGS: usize = 16;
/// As many as a key file can have.
const OWN_KEYS: usize = 64;
/// Further limits in a node's status are dropped.
const MAX_LIMITS: usize = 64;
/// Relays an edge may be attached to.
const MAX_ATTACHED: usize = 8;
/// The longest publisher identity, in bytes (a token's subject).
const MAX_IDENTITY: usize = 256;
/// Placement groups of one relay: a region has at most 64, and each of its relays is a member of about three.
/// A longer list ends the session.
const MAX_GROUPS: usize = 1_024;
/// Moves of rooms that one relay may report. A longer list ends the session.
const MAX_MOVES: usize = 1_024;
/// Policies of rooms that one relay may report: as many as it can be sent. A longer list ends the session.
const MAX_POLICIES: usize = 4_096;
/// Members, voters or learners of one group: three, and those that join or leave.
const MAX_MEMBERS: usize = 16;
/// Higher than any member's number and any revision of a group, and low enough that counting on from it does
/// not overflow.
const MAX_COUNTER: u64 = 1 << 48;
/// Traced tracks of one room.
const MAX_TRACED: usize = 4_096;
/// Nodes on a track's path: two edges and the relays between them, with some reserve.
const MAX_CHAIN: usize = 16;
/// Longer reasons are cut to this many bytes.
const MAX_REASON: usize = 1_024;
/// The longest plausible delay in µs: an hour. It does not limit clock offsets.
const MAX_DELAY_US: u64 = 3_600_000_000;

type Parsed<T> = Result<T, String>;

/// The first message of a session.
pub fn join(join: control::Join) -> Parsed<Join> {
    let node = join.node.ok_or("join.node is missing")?;
    let role = match control::Role::try_from(node.role) {
        Ok(control::Role::Relay) => Role::Relay,
        Ok(control::Role::Edge) => Role::Edge,
        _ => {
            return Err(format!(
                "join.node.role: {} is neither relay nor edge",
                node.role
            ));
        }
    };
    at_most(
        "join.node.quic_addresses",
        node.quic_addresses.len(),
        "addresses",
        MAX_ADDRESSES,
    )?;
    for address in &node.quic_addresses {
        let parsed: Result<SocketAddr, _> = address.parse();
        parsed
            .map_err(|_| format!("join.node.quic_addresses: {address:?} is not a valid ip:port"))?;
    }
    let within = |field: &str, value: f64, limit: f64| {
        let ok = value.is_finite() && value.abs() <= limit;
        ok.then_some(value)
            .ok_or_else(|| format!("join.node.{field}: {value} is out of range (±{limit})"))
    };
    if join.session < 0 {
        return Err(format!("join.session: {} is negative", join.session));
    }
    let held = join.held.map(|table| match table.base {
        None => encoding::decode(&table, &Routes::default()),
        Some(base) => Err(DecodeError::OtherBase {
            base: encoding::decode_version(base),
            held: Version::default(),
        }),
    });
    Ok(Join {
        node: resource::Node {
            id: name("join.node.id", &node.id)?,
            role,
            boot: BootId(node.boot_id),
            region: name("join.node.region", &node.region)?,
            zone: name("join.node.zone", &node.zone)?,
            country: text("join.node.country", node.country)?,
            city: text("join.node.city", node.city)?,
            lat: within("latitude", node.latitude, 90.0)?,
            lon: within("longitude", node.longitude, 180.0)?,
            quic: node.quic_addresses,
            nets: nets(node.nets)?,
            http: text("join.node.http_url", node.http_url)?,
            rtmp: text("join.node.rtmp_url", node.rtmp_url)?,
            admin: text("join.node.admin_url", node.admin_url)?,
            version: text("join.node.version", node.version)?,
            features: resource::AllFeatures,
            attached: attached("join.node.attached", &node.attached)?,
            tenant_edge: None,
        },
        held: held
            .transpose()
            .map_err(|why| format!("join.held: {why}"))?,
        streams: list("join.streams", join.streams, MAX_STREAMS, held_stream)?,
        carries: join.carries,
        snapshot: join.snapshot,
        store: join.store,
        sealed: list("join.sealed", join.sealed, PARTS, Ok)?,
        disk: join.disk,
        groups: list("join.groups", join.groups, MAX_GROUPS, held_group)?,
        caller: Caller::default(),
        session: join.session,
        ttl: Duration::from_millis(join.ttl_ms.into()),
        highest: Generation(join.highest_generation),
        revision: join.highest_revision,
        table: join
            .table
            .map(|table| version("join.table", Some(table)))
            .transpose()?,
    })
}

/// Any later one.
pub fn message(message: FromNode, max_links: usize) -> Parsed<NodeMessage> {
    use from_node::Message as M;
    Ok(match message.message.ok_or("empty message")? {
        M::Join(_) => return Err("duplicate join message".into()),
        M::Heartbeat(_) => NodeMessage::Heartbeat,
        M::HandedOver(_) => NodeMessage::HandedOver,
        M::Links(links) => NodeMessage::Links(list("links", links.links, max_links, link)?),
        M::TableAck(ack) => NodeMessage::Ack(version("table_ack.version", ack.version)?),
        M::TableNack(mut nack) => {
            let end = nack.reason.floor_char_boundary(MAX_REASON);
            nack.reason.truncate(end);
            NodeMessage::Nack {
                version: version("table_nack.version", nack.version)?,
                reason: nack.reason,
                send_whole: nack.send_whole,
            }
        }
        M::Attached(edge) => NodeMessage::Attached(attached("attached.relays", &edge.relays)?),
        M::WatchRoom(watch) => NodeMessage::Watch {
            room: room("watch_room", &watch.tenant, &watch.room)?,
            viewers: watch.viewers,
            members: watch.members,
            held: (watch.digest != 0).then_some(HeldRoom {
                digest: watch.digest,
                tickets_expire: watch.tickets_expire,
            }),
        },
        M::UnwatchRoom(watch) => {
            NodeMessage::Unwatch(room("unwatch_room", &watch.tenant, &watch.room)?)
        }
        M::Status(status) => {
            let groups = list("status.groups", status.groups, MAX_GROUPS, group_status)?;
            let moves = list("status.moves", status.moves, MAX_MOVES, move_report)?;
            let policies = list(
                "status.policies",
                status.policies,
                MAX_POLICIES,
                policy_report,
            )?;
            let status = NodeStatus {
                subscriptions: status.subscriptions,
                tracks: status.tracks,
                relays: status.relays,
                edges: status.edges,
                certificate: (status.certificate_ends > 0).then_some(CertificateTimes {
                    ends_s: status.certificate_ends,
                    late_s: status.certificate_late,
                }),
                warnings: (status.warnings.iter().take(MAX_WARNINGS))
                    .map(|warning| printable(warning, MAX_TEXT))
                    .collect(),
                own_keys: (status.own_keys.iter().take(OWN_KEYS))
                    .map(|id| printable(id, MAX_TEXT))
                    .collect(),
                load: status.load.map(edge_load),
                cpu_percent: status.cpu_percent,
                views: status.delivery.as_ref().map(views).unwrap_or_default(),
                impaired: status.delivery.as_ref().map(impaired).unwrap_or_default(),
                delivery: status.delivery.map(delivery),
                limits: Vec::from_iter(status.limits.into_iter().take(MAX_LIMITS).map(limit_use)),
            };
            NodeMessage::Status(status, groups, moves, policies)
        }
        M::Answer(answer) => NodeMessage::Answer(Box::new(answer)),
        M::Sealed(sealed) => NodeMessage::Sealed(list("sealed", sealed.parts, PARTS, Ok)?),
        M::Traced(traced) => {
            let tracks = list("traced.tracks", traced.tracks, MAX_TRACED, traced_track)?;
            NodeMessage::Traced(traced.id, tracks)
        }
    })
}

fn limit_use(mut usage: control::LimitUse) -> longspan_api::LimitUsage {
    usage.name = printable(&usage.name, MAX_TEXT);
    usage.largest_tenant = printable(&usage.largest_tenant, MAX_TEXT);
    longspan_api::LimitUsage::shared(usage, None)
}

fn views(delivery: &control::Delivery) -> Vec<longspan_api::Views> {
    const MAX_TRANSPORTS: usize = 8;
    let all = delivery.views.iter().take(MAX_TRANSPORTS);
    Vec::from_iter(all.map(|it| longspan_api::Views {
        transport: printable(&it.transport, MAX_TEXT),
        views: it.views,
        fast_starts: it.fast_starts.min(it.views),
        stalled: it.stalled,
    }))
}

/// Invalid ones are left out.
fn impaired(delivery: &control::Delivery) -> Vec<longspan_api::ImpairedStream> {
    const MAX_STREAMS: usize = 1_024;
    const MAX_PATH: usize = 16;
    let all = delivery.impaired.iter().take(MAX_STREAMS);
    Vec::from_iter(all.filter_map(|it| {
        Some(longspan_api::ImpairedStream {
            room: room("impaired", &it.tenant, &it.room).ok()?.to_string(),
            path: it
                .path
                .iter()
                .take(MAX_PATH)
                .flat_map(|id| NodeId::new(id))
                .collect(),
            viewers: it.viewers,
            late_ms: it.late_ms,
        })
    }))
}

fn delivery(times: control::Delivery) -> longspan_api::Playtimes {
    longspan_api::Playtimes {
        audio_ms: times.audio_ms,
        audio_on_time_ms: times.audio_on_time_ms.min(times.audio_ms),
        video_ms: times.video_ms,
        video_on_time_ms: times.video_on_time_ms.min(times.video_ms),
    }
}

fn edge_load(load: control::EdgeLoad) -> EdgeLoad {
    EdgeLoad {
        sessions: load.sessions,
        viewers: load.viewers,
        max_viewers: load.max_viewers,
        bps: load.bps,
        cpu_percent: load.cpu_percent,
        busy_percent: load.busy_percent,
        steers_afar: load.steers_afar,
        capacity: Some(load.capacity).filter(|capacity| *capacity > 0),
        url_error: (!load.url_error.is_empty()).then(|| printable(&load.url_error, MAX_TEXT)),
    }
}

fn nets(nets: Vec<control::NodeNet>) -> Parsed<Vec<NodeNet>> {
    at_most("join.node.nets", nets.len(), "nets", MAX_NETS)?;
    let mut parsed: Vec<NodeNet> = Vec::new();
    for control::NodeNet {
        net,
        addresses,
        tcp,
    } in nets
    {
        let net: Net = name("join.node.nets.net", &net)?;
        if parsed.iter().any(|known| known.net == net) {
            return Err(format!("join.node.nets: {net} is listed twice"));
        }
        let what = format!("addresses on {net}");
        at_most("join.node.nets", addresses.len(), &what, MAX_ADDRESSES)?;
        if let Some(address) = addresses.iter().find(|address| !is_address(address)) {
            let address = printable(address, MAX_TEXT);
            return Err(format!(
                "join.node.nets: {address:?} on {net} is not a valid host:port"
            ));
        }
        parsed.push(NodeNet {
            net,
            addresses,
            tcp,
        });
    }
    Ok(parsed)
}

fn is_address(text: &str) -> bool {
    let is_name = |(host, port): (&str, &str)| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        !host.is_empty() && host.chars().all(is_allowed) && port.parse::<u16>().is_ok()
    };
    text.len() <= MAX_TEXT
        && (text.parse::<SocketAddr>().is_ok() || text.split_once(':').is_some_and(is_name))
}

/// The beginning of a text that operators' terminals show.
fn printable(text: &str, limit: usize) -> String {
    let printable = text.chars().filter(|it| !it.is_control());
    printable.take(limit).collect()
}

fn held_stream(held: control::HeldStream) -> Parsed<HeldStream> {
    identity(&held.identity)?;
    Ok(HeldStream {
        room: room("join.streams", &held.tenant, &held.room)?,
        stream: name("join.streams.stream", &held.stream)?,
        generation: Generation(held.generation),
        hls_base: held.hls_base,
        identity: held.identity,
    })
}

fn held_group(held: control::PlacementGroup) -> Parsed<HeldGroup> {
    let id = group_id("join.groups", held.id)?;
    let era = u16::try_from(held.era).map_err(|_| {
        format!(
            "join.groups: era {} of group {id}; the limit is 65535",
            held.era
        )
    })?;
    if held.revision >= MAX_COUNTER {
        let revision = held.revision;
        return Err(format!(
            "join.groups: revision {revision} of group {id}; the limit is {MAX_COUNTER}"
        ));
    }
    if held.members.is_empty() {
        return Err(format!("join.groups: group {id} has no members"));
    }
    numbers("join.groups.born", &held.born)?;
    let member = |member: control::GroupMember| {
        Ok(resource::Member {
            number: member.number,
            node: name("join.groups.members.node", &member.node)?,
            disk: member.disk,
        })
    };
    let members = list("join.groups.members", held.members, MAX_MEMBERS, member)?;
    let leaving = list("join.groups.leaving", held.leaving, MAX_MEMBERS, member)?;
    let all: Vec<u64> = members.iter().chain(&leaving).map(|m| m.number).collect();
    numbers("join.groups.members.number", &all)?;
    Ok(HeldGroup {
        id,
        era,
        revision: held.revision,
        members,
        born: held.born,
        leaving,
    })
}

fn group_status(mut status: control::GroupStatus) -> Parsed<GroupStatus> {
    let id = group_id("status.groups", status.id)?;
    numbers("status.groups.voters", &status.voters)?;
    numbers("status.groups.learners", &status.learners)?;
    let end = status.halted.floor_char_boundary(MAX_REASON);
    status.halted.truncate(end);
    Ok(GroupStatus {
        id,
        number: status.number,
        leader: status.leader,
        generation: Generation(status.generation),
        voters: status.voters,
        learners: status.learners,
        applied: status.applied,
        rooms: status.rooms,
        halted: status.halted,
        most: status.most.as_ref().and_then(retention_limits),
    })
}

fn policy_report(policy: control::PolicyStatus) -> Parsed<PolicyReport> {
    Ok(PolicyReport {
        room: room("status.policies", &policy.tenant, &policy.room)?,
        group: group_id("status.policies.group", policy.group)?,
        keeps: policy.keeps.as_ref().and_then(retention_limits),
    })
}

/// None if one of the limits is missing; relays report all of them.
fn retention_limits(retention: &control::Retention) -> Option<RetentionLimits> {
    Some(RetentionLimits {
        messages: retention.messages?,
        bytes: retention.bytes?,
        age_ms: retention.age_ms?,
    })
}

fn move_report(report: control::MoveStatus) -> Parsed<MoveReport> {
    use control::move_status::Stage as S;
    let end = report.why.floor_char_boundary(MAX_REASON);
    Ok(MoveReport {
        room: room("status.moves", &report.tenant, &report.room)?,
        transfer_id: group_id("status.moves.word", report.word)?,
        from: group_id("status.moves.from", report.from)?,
        progress: match report.stage() {
            S::Gone => MoveProgress::Moved,
            S::Back => MoveProgress::Aborted(report.why[..end].to_owned()),
            S::Elsewhere => MoveProgress::MovedEarlier {
                group: group_id("status.moves.group", report.group)?,
                transfer_id: group_id("status.moves.moved", report.moved)?,
            },
            S::Closed => MoveProgress::InProgress(MoveStage::Closed),
            S::Waiting | S::Unspecified => MoveProgress::InProgress(MoveStage::Waiting),
        },
    })
}

fn group_id(field: &str, id: u64) -> Parsed<Generation> {
    match id {
        0 => Err(format!("{field}.id: 0 is not a valid group ID")),
        id => Ok(Generation(id)),
    }
}

/// Checks the numbers of members: not too many, none of them 0, none twice.
fn numbers(field: &str, numbers: &[u64]) -> Parsed<()> {
    at_most(field, numbers.len(), "numbers", 2 * MAX_MEMBERS)?;
    let mut sorted = numbers.to_vec();
    sorted.sort_unstable();
    if let Some(number) = sorted.iter().find(|n| **n == 0 || **n >= MAX_COUNTER) {
        return Err(format!("{field}: {number} is not a valid member number"));
    }
    match sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("{field}: {} is listed twice", pair[0])),
        None => Ok(()),
    }
}

fn traced_track(track: control::TracedTrack) -> Parsed<TracedTrack> {
    at_most("traced.chain", track.chain.len(), "nodes", MAX_CHAIN)?;
    let chain = track.chain.iter().map(|node| name("traced.chain", node));
    Ok(TracedTrack {
        stream: name("traced.stream", &track.stream)?,
        track: name("traced.track", &track.track)?,
        generation: Generation(track.generation),
        chain: chain.collect::<Parsed<_>>()?,
        receivers: track.receivers,
    })
}

fn identity(identity: &str) -> Parsed<()> {
    at_most("identity", identity.len(), "bytes", MAX_IDENTITY)
}

/// A request for a stream.
pub fn claim(claim: control::ClaimRequest) -> Parsed<Claim> {
    identity(&claim.identity)?;
    Ok(Claim {
        session: claim.session,
        conn: (claim.connection > 0).then_some(claim.connection),
        edge: name("edge", &claim.edge)?,
        room: room("claim", &claim.tenant, &claim.room)?,
        stream: name("stream", &claim.stream)?,
        identity: claim.identity,
        proposal: claim.proposal.unwrap_or_default(),
    })
}

/// The stream that is given back.
pub fn release(release: &control::ReleaseRequest) -> Parsed<(RoomName, Stream)> {
    let room = room("release", &release.tenant, &release.room)?;
    Ok((room, name("stream", &release.stream)?))
}

/// Checks a count against its limit.
pub fn at_most(field: &str, count: usize, what: &str, limit: usize) -> Parsed<()> {
    match count <= limit {
        true => Ok(()),
        false => Err(format!("{field}: {count} {what}; the limit is {limit}")),
    }
}

/// Parses a list of at most `limit` items, which the last part of `field` names.
fn list<T, U>(
    field: &str,
    items: Vec<T>,
    limit: usize,
    parse: impl Fn(T) -> Parsed<U>,
) -> Parsed<Vec<U>> {
    let what = field.rsplit('.').next().unwrap_or(field);
    at_most(field, items.len(), what, limit)?;
    items.into_iter().map(parse).collect()
}

/// Any other name.
pub fn name<T: std::str::FromStr<Err = longspan_proto::ids::NameError>>(
    field: &str,
    value: &str,
) -> Parsed<T> {
    value.parse().map_err(|e| format!("{field}: {e}"))
}

fn text(field: &str, value: String) -> Parsed<String> {
    at_most(field, value.len(), "bytes", MAX_TEXT).map(|()| value)
}

fn attached(field: &str, relays: &[String]) -> Parsed<Vec<NodeId>> {
    at_most(field, relays.len(), "relays", MAX_ATTACHED)?;
    relays.iter().map(|relay| name(field, relay)).collect()
}

/// A room's name.
pub fn room(field: &str, tenant: &str, room: &str) -> Parsed<RoomName> {
    let tenant: Tenant = name(&format!("{field}.tenant"), tenant)?;
    let room: Room = name(&format!("{field}.room"), room)?;
    Ok(RoomName { tenant, room })
}

fn version(field: &str, version: Option<control::TableVersion>) -> Parsed<Version> {
    let version = version.ok_or_else(|| format!("{field} is missing"))?;
    Ok(encoding::decode_version(version))
}

/// Characters that are kept of how and why a node sends as it does.
const MAX_DELIVERY_TEXT: usize = 256;
/// Mean lengths of bursts of lost packets.
const BURSTS: std::ops::RangeInclusive<f64> = 1.0..=32.0;

fn link(report: control::LinkReport) -> Parsed<Report> {
    let from: NodeId = name("links.from", &report.from)?;
    let net: Net = name("links.net", &report.net)?;
    let bounded = |field: &str, value: u64| {
        let ok = value <= MAX_DELAY_US;
        ok.then_some(value)
            .ok_or_else(|| format!("links.{field}: {value} µs from {from} exceeds one hour"))
    };
    let recent_loss = report.recent_loss.unwrap_or_default();
    let sent_loss = report.sent_loss.unwrap_or_default();
    for (field, loss) in [
        ("loss", report.loss),
        ("recent_loss", recent_loss),
        ("sent_loss", sent_loss),
    ] {
        if !(0.0..=1.0).contains(&loss) {
            return Err(format!(
                "links.{field}: {loss} from {from} is out of range (0 to 1)"
            ));
        }
    }
    if report.sent_loss.is_some() && !BURSTS.contains(&report.sent_burst) {
        return Err(format!(
            "links.sent_burst: {} from {from} is out of range",
            report.sent_burst
        ));
    }
    // The sum over a path must not overflow. Raw delays contain the difference of clocks that start with
    // their process.
    if report.raw_delay_us.unsigned_abs() > i64::MAX as u64 / 1_024 {
        return Err(format!(
            "links.raw_delay_us: {} from {from} is not a plausible clock offset",
            report.raw_delay_us
        ));
    }
    let metrics = Metrics {
        raw_delay_us: report.raw_delay_us,
        rtt_us: bounded("rtt_us", report.rtt_us)?,
        jitter_p95_us: bounded("jitter_p95_us", report.jitter_p95_us)?,
        loss: report.loss,
    };
    let link = Link {
        net,
        up: report.up,
        metrics,
    };
    let rate_bps = report.rate_bps;
    let shown = |text: &str| printable(text, MAX_DELIVERY_TEXT);
    let word = |text: &str| (!text.is_empty()).then(|| shown(text));
    let condition = Condition {
        estimated_bps: (report.estimated_bps > 0).then_some(report.estimated_bps),
        overloaded: report.overloaded,
        state: word(&report.state).as_deref().map(Into::into),
        recent_loss: report.recent_loss,
        transport: word(&report.transport).as_deref().map(Into::into),
        sent_loss: report.sent_loss.map(|share| Loss {
            share,
            burst: report.sent_burst,
        }),
    };
    let sends = (!report.sends_by.is_empty()).then(|| longspan_api::Delivery {
        mode: shown(&report.sends_by),
        why: shown(&report.sends_because),
    });
    Ok(Report {
        sends,
        condition,
        from,
        link,
        rate_bps,
    })
}

#[cfg(test)]
mod tests {
    use longspan_api::{LinkState, Transport};

    use super::*;

    #[test]
    fn nets_are_checked() {
        let on = |net: &str, addresses: &[&str]| control::NodeNet {
            net: net.into(),
            addresses: addresses.iter().map(ToString::to_string).collect(),
            tcp: true,
        };
        let valid = [
            "relay.example.com:7443",
            "[2001:db8::1]:7443",
            "192.0.2.1:1",
        ];
        let parsed = nets(vec![on("internet", &valid), on("line", &[])]).unwrap();
        assert_eq!(parsed[0].addresses, valid);
        for (invalid, why) in [
            (vec![on("line", &["relay"])], "host:port"),
            (vec![on("line", &["a b:1"])], "host:port"),
            (vec![on("line", &["relay:65536"])], "host:port"),
            (vec![on("line", &["a:1"; 17])], "17 addresses"),
            (vec![on("Line!", &[])], "nets.net"),
            (vec![on("line", &[]); 2], "listed twice"),
            (vec![on("line", &[]); 17], "17 nets"),
        ] {
            let error = nets(invalid).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn the_condition_of_a_link_is_optional() {
        let old = control::LinkReport {
            from: "a".into(),
            net: "internet".into(),
            ..Default::default()
        };
        assert_eq!(link(old.clone()).unwrap().condition, Condition::default());
        let mut new = control::LinkReport {
            estimated_bps: 5,
            state: "policed".into(),
            recent_loss: Some(0.5),
            transport: "tcp".into(),
            overloaded: true,
            sent_loss: Some(0.25),
            sent_burst: 2.0,
            ..old
        };
        let expected = Condition {
            estimated_bps: Some(5),
            overloaded: true,
            state: Some(LinkState::Policed),
            recent_loss: Some(0.5),
            transport: Some(Transport::Tcp),
            sent_loss: Some(Loss {
                share: 0.25,
                burst: 2.0,
            }),
        };
        assert_eq!(link(new.clone()).unwrap().condition, expected);
        new.sent_burst = f64::NAN;
        assert!(
            link(new.clone())
                .unwrap_err()
                .starts_with("links.sent_burst")
        );
        new.recent_loss = Some(f64::NAN);
        assert!(link(new).unwrap_err().starts_with("links.recent_loss"));
    }
}
