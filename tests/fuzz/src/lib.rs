//! Fuzz targets: each module takes arbitrary bytes and panics if it finds a bug.
//!
//! The test below replays `corpus/NAME/`. `dev/fuzz` runs the same functions under libFuzzer (`libfuzzer.rs`).

mod amf0;
mod cdn_signature;
mod connection_string;
mod flv;
mod forwarded;
mod lesson;
mod livekit;
mod media;
mod messages;
mod public_keys;
mod recording;
mod rtmp_client;
mod rtmp_session;
mod saved_state;
mod telemetry;
mod tracker;
mod transcode;
mod transcode_output;
mod turn;
mod usage;
mod webrtc;
mod wire_call;
mod wire_control;
mod wire_envelope;
mod wire_fragment;
mod wire_group;
mod wire_log;
mod wire_probe;
mod wire_ticket;

/// Checks one input.
pub type Target = fn(&[u8]);

/// Every target, by the name of its module and of its corpus.
const TARGETS: &[(&str, Target)] = &[
    ("amf0", amf0::run),
    ("cdn_signature", cdn_signature::run),
    ("connection_string", connection_string::run),
    ("flv", flv::run),
    ("forwarded", forwarded::run),
    ("lesson", lesson::run),
    ("livekit", livekit::run),
    ("media", media::run),
    ("messages", messages::run),
    ("public_keys", public_keys::run),
    ("recording", recording::run),
    ("rtmp_client", rtmp_client::run),
    ("rtmp_session", rtmp_session::run),
    ("saved_state", saved_state::run),
    ("telemetry", telemetry::run),
    ("tracker", tracker::run),
    ("transcode", transcode::run),
    ("transcode_output", transcode_output::run),
    ("turn", turn::run),
    ("usage", usage::run),
    ("webrtc", webrtc::run),
    ("wire_call", wire_call::run),
    ("wire_control", wire_control::run),
    ("wire_envelope", wire_envelope::run),
    ("wire_fragment", wire_fragment::run),
    ("wire_group", wire_group::run),
    ("wire_log", wire_log::run),
    ("wire_probe", wire_probe::run),
    ("wire_ticket", wire_ticket::run),
];

/// The target with this name. It is `const` so that a fuzzer links one target only: libFuzzer scans the coverage counters
/// of all linked code after every input.
pub const fn target(name: &str) -> Option<Target> {
    let mut rest = TARGETS;
    while let [(known, target), others @ ..] = rest {
        if known.eq_ignore_ascii_case(name) {
            return Some(*target);
        }
        rest = others;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        fs,
        panic::catch_unwind,
        path::{Path, PathBuf},
    };

    use super::*;

    fn entries(directory: &str) -> Vec<PathBuf> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
        let entries = fs::read_dir(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        entries
            .map(|entry| entry.expect("an entry").path())
            .collect()
    }

    #[test]
    fn every_target_passes_its_corpus() {
        for (name, _) in TARGETS {
            let run = target(name).expect("a listed target");
            let inputs = entries(&format!("corpus/{name}"));
            assert!(!inputs.is_empty(), "corpus/{name} is empty");
            for path in inputs {
                let input = fs::read(&path).expect("a readable input");
                let passes = catch_unwind(|| run(&input)).is_ok();
                assert!(passes, "{name} panics on {}", path.display());
            }
        }
    }

    /// `dev/fuzz` finds the targets by their corpora.
    #[test]
    fn every_corpus_has_a_target() {
        let corpora = entries("corpus");
        let corpora = corpora.iter().filter_map(|path| path.file_name()?.to_str());
        let targets: BTreeSet<&str> = TARGETS.iter().map(|(name, _)| *name).collect();
        assert_eq!(corpora.collect::<BTreeSet<_>>(), targets);
    }
}
