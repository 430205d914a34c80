//! Recorded classes begin and end, with chat and bans, while real processes and their links fail. Afterwards the history
//! equals what the clients did. `SOAK_SEED` is the first seed, and `LONGSPAN_TEST_SEEDS` their number.
//!
//! A seed decides the [`plan`]. It does not decide the timing of processes, so a failure may need several runs to repeat.

mod class;
mod faults;
mod history;
mod plan;
mod recordings;

use std::{env, fs};

use futures_util::future::join_all;
use tokio::time::Instant;

use self::plan::{Plan, REGIONS};
use crate::{
    kit::backbone::Backbone,
    system::autonomy::{Country, attempt, comparison::Comparison},
};

#[tokio::test(flavor = "multi_thread")]
async fn the_history_equals_what_the_clients_did() {
    let number = |name, default: u64| env::var(name).map_or(default, |text| text.parse().unwrap());
    let mut failures = Vec::new();
    for seed in (number("SOAK_SEED", 0)..).take(number("LONGSPAN_TEST_SEEDS", 1) as usize) {
        let command = format!("SOAK_SEED={seed} LONGSPAN_TEST_SEEDS=1 dev/soak campaign");
        println!("{command}");
        failures.extend(attempt(&command, run(Plan::new(seed))).await.err());
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

async fn run(plan: Plan) {
    let nodes = plan::nodes();
    let nodes = Vec::from_iter(nodes.iter().map(String::as_str));
    let start = |args: &[&str]| Backbone::start_on_small_disks(args, &nodes);
    let mut country = Country::start_by(&REGIONS[2..], start).await;
    country.backbone.data.disable_cleanup(true);
    println!("logs and events: {}", country.backbone.data().display());
    faults::make_ephemeral(&country, &plan.ephemeral_edge).await;

    let began = Instant::now();
    let rooms = join_all(plan.rooms.iter().map(async |classes| {
        let mut room = Vec::new();
        for class in classes {
            room.push(class::hold(&country, class, room.last()).await);
        }
        room
    }));
    let (mut rooms, faults) = tokio::join!(rooms, faults::inject(&country, &plan.faults, began));
    let last = class::hold(&country, &plan.last_class, rooms[0].last()).await;
    rooms[0].push(last);

    let mut comparison = Comparison::once_equal(&country, async |comparison| {
        for room in &rooms {
            history::compare(comparison, room, &faults).await;
        }
    })
    .await;
    for room in &rooms {
        recordings::compare(&mut comparison, room, &faults).await;
        let name = room[0].class.room;
        let events = comparison
            .get(&format!("/rooms/{name}/events?tenant=north&limit=1000"))
            .await;
        fs::write(
            country.backbone.data().join(format!("events-{name}.json")),
            events.to_string(),
        )
        .unwrap();
    }
    let mismatches = comparison.mismatches;
    country.report("the history is compared");
    assert!(mismatches.is_empty(), "\n{}", mismatches.join("\n"));
    country.backbone.data.disable_cleanup(false);
}
