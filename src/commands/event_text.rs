//! Events in words.

use longspan_api::Event;
use longspan_command::output::{counted, frame_path_over, with_net};

use super::overrides::summary;

/// The object that an event is about, and what happened to it.
#[rustfmt::skip]
pub fn describe(event: Event) -> (String, String) {
    use Event::*;
    let about = |kind: &str, name: &str, message: &str| (format!("{kind} {name}"), message.to_owned());
    let revoked = |owner: &str| if owner.is_empty() { "revoked".into() } else { format!("revoked by {owner}") };
    match event {
        Leading { .. } => ("leader".into(), "elected; of earlier events only those of nodes and links are kept".into()),
        StoreLost => ("store".into(), "unreachable".into()),
        EraRaised { era } => ("store".into(), format!("lost records; era raised to {era}")),
        Lagged { missed } => ("event stream".into(), format!("{} skipped", counted(missed, "event"))),

        NodeJoined { node } => about("node", &node, "connected"),
        NodeLeft { node } => about("node", &node, "disconnected"),
        NodeGone { node } => about("node", &node, "lease expired or process restarted"),
        NodeRevoked { node, reason, owner } => about("node", &node, &format!("revoked by {owner}: {reason}")),
        NodeUnrevoked { node, reason, owner } => about("node", &node, &format!("unrevoked by {owner}: {reason}")),
        NodeRemoved { node, reason, owner } => about("node", &node, &format!("removed by {owner}: {reason}")),
        NodeRefused { node, address, reason } =>
            about("node", &node, &format!("connection from {address} rejected; the node is revoked: {reason}")),
        NodeNameInUse { node, at, refused } =>
            about("node", &node, &format!("connection from {refused} rejected; the name is in use at {at}")),
        NodeEnrolled { node, role, token, address } =>
            about("node", &node, &format!("joined as {role} from {address} with token {token}")),
        DiskRefused { node, disk, of } => about("node", &node, &format!("disk ID {disk} is already used by {of}")),
        TableRefused { node, version, reason } =>
            about("node", &node, &format!("rejected route table {version}: {reason}")),

        LinkDown { from, to, net } => (format!("link from {from} to {}", with_net(&to, &net)), "down".into()),
        LinkUp { from, to, net } => (format!("link from {from} to {}", with_net(&to, &net)), "up again".into()),

        JoinTokenMade { token, role, region, uses, owner } => {
            let machines = counted(uses, role.as_str());
            about("join token", &token, &format!("created by {owner} for {machines} in {region}"))
        }
        JoinTokenRevoked { token, owner } => about("join token", &token, &revoked(&owner)),
        StreamKeyMade { key, room, stream, identity, owner } =>
            (format!("stream key {key} ({room}/{stream})"), format!("created by {owner} for {identity}")),
        StreamKeyRevoked { key, owner } => about("stream key", &key, &revoked(&owner)),

        Changed { kind, name, action, reason, owner } => {
            let separator = if reason.is_empty() { "" } else { ": " };
            about(&kind, &name, &format!("{action} by {owner}{separator}{reason}"))
        }

        StreamClaimed { room, stream, origin, generation, took_over } => {
            let replaced = took_over.map(|edge| format!(", replacing the publisher at {edge}")).unwrap_or_default();
            (format!("stream {room}/{stream}"), format!("published at {origin}, generation {generation}{replaced}"))
        }
        StreamEnded { room, stream, generation } =>
            (format!("stream {room}/{stream}"), format!("ended, generation {generation}")),

        GroupsMade { region, groups } =>
            about("region", &region, &format!("placement groups created: {}", groups.join(", "))),
        GroupChanged { group, reason, .. } => about("group", &group, &reason),
        GroupsRestored { node, groups, .. } =>
            about("node", &node, &format!("{} restored from its disk", counted(groups, "placement group"))),
        GroupsRefused { node, groups, reason } =>
            about("node", &node, &format!("{} on its disk rejected: {reason}", counted(groups, "placement group"))),

        RoomMoveAsked { room, from, to, reason, owner, .. } =>
            about("room", &room, &format!("move from group {from} to {to} started by {owner}: {reason}")),
        RoomMoved { room, from, to, .. } => about("room", &room, &format!("moved from group {from} to {to}")),
        RoomMoveFailed { room, from, to, reason, .. } =>
            about("room", &room, &format!("move from group {from} to {to} failed: {reason}")),
        RoomPolicySet { room, reason, owner, .. } => about("room", &room, &format!("policy set by {owner}: {reason}")),
        RoomPolicyReset { room, reason, owner, .. } => about("room", &room, &format!("policy reset by {owner}: {reason}")),

        OverrideSet { target, kind, reason, owner, .. } => {
            let message = format!("{} set by {owner}: {reason}", summary(&kind, &target));
            (target, message)
        }
        OverrideEnded { target, kind, reason, owner } => {
            let what = kind.map_or_else(|| "override".into(), |kind| summary(&kind, &target));
            match owner.is_empty() {
                true => (target, format!("{what} expired")),
                false => (target, format!("{what} removed by {owner}: {reason}")),
            }
        }
        RouteSwitched(switch) => {
            let class = if switch.class == 0 { String::new() } else { format!(" (policy class {})", switch.class) };
            let mut message = match switch.after.is_empty() {
                true => switch.reason,
                false => format!("now {}: {}", frame_path_over(&switch.after, &switch.from, &switch.after_nets), switch.reason),
            };
            if switch.classes > 0 {
                message += &format!("; {}: {}", counted(switch.classes, "class"), switch.rooms.join(", "));
            }
            let tracks = if switch.is_audio { "audio " } else { "" };
            (format!("{tracks}route from {} to {}{class}", switch.to, switch.from), message)
        }
        TablesPushed { version, nodes } =>
            about("route tables", &version, &format!("sent to {}", counted(nodes, "node"))),
    }
}
