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
                taken,
            } in &trial.paths
            {
                moved[trial.kind] += usize::from(taken != before);
                if taken != foreseen.as_ref().unwrap_or(before) {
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
