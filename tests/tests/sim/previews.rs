//! Dry runs say what then happens. `SIM_SEEDS=N` plays so many backbones.

use longspan_sim::previews::{KINDS, Paths, trials};

#[test]
fn each_override_moves_the_streams_of_its_preview() {
    let seeds = std::env::var("SIM_SEEDS").map_or(4, |it| it.parse().unwrap());
    let (mut moved, mut wrong) = ([0; KINDS], Vec::new());
    for seed in 0..seeds {
        for trial in trials(seed) {
            for paths @ Paths {
                before,
                foreseen,
                soon,
                taken,
                is_reattached,
            } in &trial.paths
            {
                moved[trial.kind] += usize::from(taken != before);
                let foreseen = foreseen.as_ref().unwrap_or(before);
                // Which relay an edge takes instead is an estimate; that the stream leaves the drained one is not.
                let is_right = match trial.drained().filter(|_| *is_reattached) {
                    Some((relay, true)) => !taken.contains(relay) && !foreseen.contains(relay),
                    Some((_, false)) => !taken.is_empty() && !foreseen.is_empty(),
                    // Routing continues meanwhile: it may move a stream whose two best paths are nearly equal.
                    None if foreseen == before => soon == before,
                    None => soon == foreseen || taken == foreseen,
                };
                if !is_right {
                    let request = &trial.request;
                    wrong.push(format!(
                        "seed {seed} kind {}, {:?} of {}: {paths:?}",
                        trial.kind, request.action, request.target
                    ));
                }
            }
        }
    }
    assert!(
        wrong.is_empty() && !moved.contains(&0),
        "{moved:?}\n{}",
        wrong.join("\n")
    );
}
