//! `longspan room why` names the fault that was injected, and blames no harmless event. The example `why` of `lab/sim` plays
//! many more seeds.

use std::time::Instant;

use longspan_relay::quic::transport::Transport;
use longspan_sim::{
    diagnosis::{Incident, Verdict, trial},
    quic::Quic,
};

fn is_right_about(incidents: [Incident; 5]) {
    let quic = Quic::new(Instant::now(), &Transport::default());
    for incident in incidents {
        let trial = trial(1_000 * incident as u64, incident, &quic);
        let (incident, why) = (trial.incident, trial.diagnosis);
        assert_eq!(
            trial.verdict,
            Verdict::Right,
            "{incident}: {}\n{:#?}",
            why.summary,
            why.evidence
        );
    }
}

#[test]
fn a_complete_stall_is_explained() {
    is_right_about(Incident::COMPLETE);
}

#[test]
fn a_partial_one_is_explained() {
    is_right_about(Incident::PARTIAL);
}

#[test]
fn a_harmless_event_is_not_blamed() {
    is_right_about(Incident::HARMLESS);
}

/// In this seed a relay changes its upstream for a moment, while its link to the dead relay is down.
#[test]
fn a_dead_link_beside_the_path_does_not_explain_a_switch() {
    let quic = Quic::new(Instant::now(), &Transport::default());
    let trial = trial(12_002, Incident::OtherRelayDies, &quic);
    assert_eq!(trial.verdict, Verdict::Right, "{}", trial.diagnosis.summary);
}
