//! ARCHITECTURE.md's arrows and absences, read off the workspace itself.

mod imports;
mod tiers;
mod waits;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests/ is in the workspace")
        .into()
}

/// A crate of the workspace.
struct Crate {
    /// Without `longspan-`; `root` for the binary.
    name: String,
    src: PathBuf,
    /// The workspace crates it depends on, but not for its tests.
    dependencies: BTreeSet<String>,
}

fn crates() -> Vec<Crate> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("cargo writes JSON");
    let packages = metadata["packages"].as_array().expect("packages");
    let short = |name: &str| name.strip_prefix("longspan-").map(str::to_owned);
    packages
        .iter()
        .map(|package| {
            let name = package["name"].as_str().expect("a name");
            let dependencies = package["dependencies"]
                .as_array()
                .expect("dependencies")
                .iter()
                .filter(|dependency| dependency["kind"].is_null())
                .filter_map(|dependency| short(dependency["name"].as_str()?))
                .collect();
            Crate {
                name: short(name).unwrap_or_else(|| "root".into()),
                src: Path::new(package["manifest_path"].as_str().expect("a path"))
                    .with_file_name("src"),
                dependencies,
            }
        })
        .collect()
}

#[test]
fn crates_point_only_where_the_architecture_says() {
    let allowed = [
        ("proto", vec![]),
        ("topology", vec!["proto"]),
        ("room", vec!["proto"]),
        ("autonomy", vec!["proto", "room", "topology"]),
        ("clock", vec![]),
        ("files", vec![]),
        ("http", vec!["proto", "tls"]),
        ("bucket", vec!["proto", "http"]),
        ("acme", vec!["proto", "clock", "files", "http", "tls"]),
        ("telemetry", vec!["proto"]),
        ("tls", vec!["clock", "task"]),
        ("task", vec![]),
        ("sandbox", vec![]),
        (
            "relay",
            vec![
                "autonomy", "room", "proto", "clock", "files", "task", "tls", "topology",
            ],
        ),
        (
            "monitor",
            vec![
                "proto",
                "clock",
                "files",
                "http",
                "task",
                "telemetry",
                "relay",
            ],
        ),
        ("roomlog", vec!["proto", "clock", "task", "relay"]),
        ("media", vec!["proto"]),
        ("transcode", vec!["media"]),
        (
            "streams",
            vec![
                "task",
                "clock",
                "http",
                "proto",
                "telemetry",
                "relay",
                "access",
                "rooms",
                "jobs",
                "media",
                "transcode",
            ],
        ),
        (
            "access",
            vec!["room", "clock", "files", "http", "proto", "relay"],
        ),
        (
            "rooms",
            vec![
                "room",
                "api",
                "clock",
                "http",
                "proto",
                "telemetry",
                "relay",
                "access",
                "media",
            ],
        ),
        (
            "jobs",
            vec!["proto", "sandbox", "telemetry", "media", "transcode"],
        ),
        ("tracker", vec!["proto"]),
        (
            "rtmp",
            vec![
                "task", "http", "proto", "media", "access", "rooms", "jobs", "streams", "tls",
            ],
        ),
        (
            "webrtc",
            vec![
                "clock", "proto", "task", "media", "access", "rooms", "streams",
            ],
        ),
        (
            "livekit",
            vec![
                "room", "clock", "proto", "relay", "media", "access", "rooms", "streams", "webrtc",
                "messages",
            ],
        ),
        (
            "messages",
            vec![
                "files", "clock", "proto", "task", "relay", "roomlog", "access", "rooms",
            ],
        ),
        (
            "edge",
            vec![
                "room",
                "api",
                "clock",
                "proto",
                "task",
                "relay",
                "tls",
                "media",
                "http",
                "access",
                "rooms",
                "streams",
                "rtmp",
                "tracker",
                "webrtc",
                "livekit",
                "messages",
                "recording",
            ],
        ),
        (
            "recording",
            vec![
                "room", "api", "clock", "files", "bucket", "proto", "relay", "access", "rooms",
                "jobs", "sandbox", "media", "streams", "messages",
            ],
        ),
        ("api", vec!["proto"]),
        ("routing", vec!["proto", "api", "topology"]),
        ("store", vec!["proto", "clock", "api", "task", "tls"]),
        (
            "core",
            vec![
                "room",
                "proto",
                "api",
                "telemetry",
                "topology",
                "routing",
                "store",
            ],
        ),
        (
            "platform",
            vec![
                "bucket",
                "room",
                "proto",
                "clock",
                "http",
                "api",
                "telemetry",
                "tls",
                "topology",
                "routing",
                "store",
                "core",
            ],
        ),
        (
            "controller",
            vec![
                "room",
                "proto",
                "clock",
                "http",
                "api",
                "telemetry",
                "task",
                "tls",
                "topology",
                "routing",
                "store",
                "core",
                "platform",
            ],
        ),
        ("lab", vec!["proto", "files"]),
        (
            "sim",
            vec![
                "access",
                "autonomy",
                "room",
                "roomlog",
                "proto",
                "api",
                "telemetry",
                "topology",
                "relay",
                "routing",
                "store",
                "core",
                "platform",
                "lab",
            ],
        ),
        (
            "command",
            vec!["proto", "http", "api", "files", "tls", "roomlog", "lab"],
        ),
        (
            "bench",
            vec![
                "proto",
                "clock",
                "topology",
                "relay",
                "media",
                "transcode",
                "rtmp",
                "routing",
                "lab",
                "sim",
                "command",
            ],
        ),
        (
            "root",
            vec![
                "proto",
                "acme",
                "clock",
                "http",
                "monitor",
                "sandbox",
                "files",
                "telemetry",
                "task",
                "tls",
                "topology",
                "relay",
                "roomlog",
                "edge",
                "routing",
                "store",
                "controller",
                "api",
                "lab",
                "command",
            ],
        ),
        (
            "fuzz",
            vec![
                "autonomy",
                "proto",
                "telemetry",
                "relay",
                "platform",
                "store",
                "roomlog",
                "media",
                "transcode",
                "access",
                "rooms",
                "recording",
                "rtmp",
                "tracker",
                "webrtc",
                "livekit",
                "messages",
            ],
        ),
        ("tests", vec!["proto", "relay", "media"]),
    ];
    for Crate {
        name, dependencies, ..
    } in crates()
    {
        let listed = allowed.iter().find(|(listed, _)| *listed == name);
        let (_, allowed) =
            listed.unwrap_or_else(|| panic!("crate {name} is not in the architecture"));
        for to in dependencies {
            assert!(
                allowed.contains(&to.as_str()),
                "{name} must not depend on {to}"
            );
        }
    }
}

#[test]
fn libraries_depend_only_on_each_other_and_on_proto() {
    let mut libraries = crates();
    libraries.retain(|library| library.src.starts_with(root().join("lib")));
    assert!(!libraries.is_empty(), "lib/ holds no crate");
    for Crate {
        name, dependencies, ..
    } in &libraries
    {
        for to in dependencies.iter().filter(|to| *to != "proto") {
            let is_library = libraries.iter().any(|library| library.name == *to);
            assert!(is_library, "{name} in lib/ must not depend on {to}");
        }
    }
}

#[test]
fn the_server_links_neither_the_benchmarks_nor_the_simulator() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--package=longspan"])
        .args(["--edges=normal", "--prefix=none", "--offline", "--locked"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    let tree = String::from_utf8_lossy(&output.stdout);
    assert!(
        tree.contains("longspan-relay "),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    for name in ["longspan-bench ", "longspan-sim "] {
        assert!(!tree.contains(name), "the server links {name}");
    }
}

/// Folders and files that hold pure cores.
const PURE: &[&str] = &[
    "proto/src",
    "topology/src",
    "room/src",
    "autonomy/src/actions.rs",
    "autonomy/src/attachments.rs",
    "autonomy/src/contact.rs",
    "autonomy/src/context.rs",
    "autonomy/src/edge",
    "autonomy/src/lib.rs",
    "autonomy/src/overlay.rs",
    "autonomy/src/registry.rs",
    "autonomy/src/snapshot.rs",
    "lib/telemetry/src/usage.rs",
    "controller/platform/src/metering/spending.rs",
    "controller/platform/src/metering/totals.rs",
    "controller/platform/src/metering/calendar.rs",
    "edge/access/src/cdn_signature.rs",
    "lib/telemetry/src/block.rs",
    "lib/telemetry/src/stalls.rs",
    "relay/monitor/src/overload/policy.rs",
    "relay/src/congestion",
    "relay/src/control/rotation.rs",
    "relay/src/control/session",
    "relay/src/dialer.rs",
    "relay/src/forward",
    "relay/src/neighbours.rs",
    "relay/src/probe/monitor.rs",
    "relay/src/repair",
    "relay/src/tables",
    "roomlog/src/group",
    "roomlog/src/host/edge_heartbeats.rs",
    "roomlog/src/host/group_record.rs",
    "roomlog/src/journal",
    "roomlog/src/policy.rs",
    "roomlog/src/disk_retry.rs",
    "roomlog/src/room",
    "roomlog/src/room_transfer",
    "roomlog/src/room_transfer.rs",
    "roomlog/src/rules.rs",
    "roomlog/src/state_machine",
    "edge/media/src",
    "edge/recording/src/compose/arguments.rs",
    "edge/recording/src/compose/clips.rs",
    "edge/recording/src/compose/drawing.rs",
    "edge/recording/src/compose/scenes.rs",
    "edge/recording/src/compose/shapes.rs",
    "edge/recording/src/compose/text.rs",
    "edge/recording/src/compose/viewport.rs",
    "edge/recording/src/ink.rs",
    "edge/recording/src/eraser.rs",
    "edge/recording/src/people.rs",
    "edge/recording/src/decks/image.rs",
    "edge/recording/src/lesson.rs",
    "edge/recording/src/public.rs",
    "edge/recording/src/gaps.rs",
    "edge/recording/src/index.rs",
    "edge/recording/src/pack.rs",
    "edge/recording/src/manifest.rs",
    "edge/recording/src/pages.rs",
    "edge/recording/src/playlist.rs",
    "controller/platform/src/jobs/placement.rs",
    "controller/platform/src/classes/register.rs",
    "controller/platform/src/decks/deck.rs",
    "controller/platform/src/events/ending.rs",
    "controller/platform/src/recordings/confirmations.rs",
    "controller/platform/src/rooms/tables.rs",
    "controller/platform/src/recordings/publications.rs",
    "controller/platform/src/recordings/recording.rs",
    "controller/platform/src/recordings/finishing.rs",
    "controller/platform/src/recordings/lifecycle.rs",
    "controller/platform/src/recordings/recorders.rs",
    "controller/platform/src/recordings/tasks.rs",
    "controller/platform/src/restreams/restream.rs",
    "controller/platform/src/transcodes/table.rs",
    "edge/src/check_budget.rs",
    "edge/tracker/src",
    "edge/transcode/src",
    "edge/access/src/auth.rs",
    "edge/access/src/grants.rs",
    "edge/rooms/src/roster.rs",
    "edge/rooms/src/drain/admission.rs",
    "edge/rooms/src/drain/alternatives.rs",
    "edge/streams/src/muxed/coalescing.rs",
    "edge/streams/src/muxed/format.rs",
    "edge/streams/src/muxed/ring.rs",
    "edge/streams/src/muxed/video_gate.rs",
    "edge/streams/src/muxed/without_video.rs",
    "edge/rooms/src/steering/choice.rs",
    "edge/access/src/redirect.rs",
    "edge/rooms/src/steering/proxies.rs",
    "edge/rooms/src/steering/remote_users.rs",
    "edge/rtmp/src/chunk.rs",
    "edge/rtmp/src/client.rs",
    "edge/rtmp/src/handshake.rs",
    "edge/rtmp/src/restream/sequencer.rs",
    "edge/rtmp/src/session",
    "edge/rtmp/src/target.rs",
    "edge/webrtc/src/audio.rs",
    "edge/webrtc/src/audio_order.rs",
    "edge/webrtc/src/budget.rs",
    "edge/webrtc/src/channels.rs",
    "edge/webrtc/src/congestion.rs",
    "edge/webrtc/src/downlink.rs",
    "edge/webrtc/src/frame.rs",
    "edge/webrtc/src/layer_choice.rs",
    "edge/webrtc/src/measurement.rs",
    "edge/webrtc/src/notices.rs",
    "edge/webrtc/src/one_way_delay.rs",
    "edge/webrtc/src/opus_clock.rs",
    "edge/webrtc/src/packetizer.rs",
    "edge/webrtc/src/player.rs",
    "edge/webrtc/src/send_queue.rs",
    "edge/webrtc/src/session.rs",
    "edge/webrtc/src/session",
    "edge/webrtc/src/speech.rs",
    "edge/webrtc/src/track_clock.rs",
    "edge/webrtc/src/turn/protocol.rs",
    "edge/livekit/src/announced.rs",
    "edge/livekit/src/backlog.rs",
    "edge/livekit/src/claims.rs",
    "edge/livekit/src/data.rs",
    "edge/livekit/src/dynacast.rs",
    "edge/livekit/src/join.rs",
    "edge/livekit/src/jobs.rs",
    "edge/livekit/src/texts.rs",
    "edge/livekit/src/participant.rs",
    "edge/livekit/src/publications.rs",
    "edge/livekit/src/view.rs",
    "edge/livekit/src/sdp.rs",
    "edge/livekit/src/subscriptions.rs",
    "edge/livekit/src/wire.rs",
    "edge/messages/src/batching.rs",
    "edge/messages/src/classroom",
    "edge/messages/src/leader_discovery.rs",
    "edge/messages/src/member",
    "edge/messages/src/member.rs",
    "edge/messages/src/outbox.rs",
    "edge/messages/src/permissions.rs",
    "edge/messages/src/presence.rs",
    "edge/messages/src/rate.rs",
    "edge/messages/src/recipient.rs",
    "edge/messages/src/reorder.rs",
    "edge/messages/src/view",
    "edge/messages/src/view.rs",
    "edge/messages/src/wire",
    "controller/store/src/table.rs",
    "controller/core/src",
    "controller/routing/src",
    "lab/network/src/history",
    "lab/network/src/matrix.rs",
    "lab/network/src/matrix",
    "lab/network/src/wan",
    "lab/network/src/world/change.rs",
    "lab/network/src/world/link.rs",
    "lab/network/src/world/mod.rs",
    "lab/network/src/world/schedule.rs",
    "lab/sim/src",
];

/// What a pure core may not name outside its tests.
const IMPURE: [&str; 15] = [
    "tokio::",
    "quinn::",
    "std::net::Udp",
    "std::net::Tcp",
    "UdpSocket",
    "TcpStream",
    "Instant::now",
    "SystemTime",
    "longspan_clock",
    "rand::rng(",
    "rand::random",
    "thread_rng",
    "std::fs",
    "std::env",
    "std::thread",
];

#[test]
fn pure_cores_read_no_clock_and_open_no_socket() {
    let mut files = Vec::new();
    for place in PURE {
        let place = root().join(place);
        let found = files.len();
        sources(&place, &mut files);
        assert!(
            files.len() > found,
            "{} holds no source: is the list out of date?",
            place.display()
        );
    }
    for file in files {
        let text = fs::read_to_string(&file).expect("a readable source");
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        for (number, line) in code.lines().enumerate() {
            let line = line.split("//").next().unwrap_or_default();
            for word in IMPURE {
                assert!(
                    !line.contains(word),
                    "{}:{}: a pure core names {word}",
                    file.display(),
                    number + 1
                );
            }
        }
    }
}

#[test]
fn etcd_is_named_in_the_store_only() {
    let mut files = Vec::new();
    for Crate { src, .. } in crates() {
        sources(&src, &mut files);
    }
    for file in files {
        if file.starts_with(root().join("controller/store")) {
            continue;
        }
        let text = fs::read_to_string(&file).expect("a readable source");
        assert!(
            !text.contains("etcd_client"),
            "{} names etcd_client",
            file.display()
        );
    }
}

#[test]
fn no_part_of_the_controllers_state_names_the_whole() {
    let (state, mut files) = (root().join("controller/core/src/state"), Vec::new());
    sources(&state, &mut files);
    for file in files {
        let is_in = |place| file.starts_with(state.join(place));
        if is_in("mod.rs") || is_in("dispatch") {
            continue;
        }
        let text = fs::read_to_string(&file).expect("a readable source");
        let may_change = text.contains("impl State ") || text.contains("mut State");
        let may_read = text.contains("&State") || text.contains("&'a State");
        assert!(
            !may_change && (!may_read || is_in("query")),
            "{} takes the whole State",
            file.display()
        );
    }
}

/// All Rust sources at or below `place`, without test modules in files of their own.
pub fn sources(place: &Path, into: &mut Vec<PathBuf>) {
    if place.is_file() {
        into.push(place.into());
        return;
    }
    let Ok(entries) = fs::read_dir(place) else {
        return;
    };
    for entry in entries {
        let path = entry.expect("a readable folder").path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path.is_dir() && name != "tests" && name != "system" {
            sources(&path, into);
        } else if name.ends_with(".rs") && !name.starts_with("test") {
            into.push(path);
        }
    }
}
