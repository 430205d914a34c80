//! A school day in a country that is cut off from the controller. `dev/soak autonomy` runs it at full length.

mod chat;
pub mod class;
pub mod comparison;
pub mod country;
mod history;

use std::{any::Any, panic::AssertUnwindSafe, time::Duration};

use futures_util::{FutureExt, future::join_all};
use longspan_tests::eventually;
use tokio::time::sleep;

use class::Held;
pub use class::{Class, now_ms};
pub use country::Country;

use crate::kit::flv::assert_intact;

#[tokio::test(flavor = "multi_thread")]
async fn a_country_that_is_cut_off_keeps_teaching_and_the_history_catches_up() {
    let day = Day {
        regions: &["cn-shanghai", "cn-guangzhou"],
        classes: 4,
        length: Duration::ZERO,
    };
    day.run(async |_| None).await;
}

pub struct Day {
    /// Those that are cut off.
    pub regions: &'static [&'static str],
    /// Half of them are before the restart of all nodes.
    pub classes: u32,
    /// With zero, the classes of each half run at once, and end as soon as they work.
    pub length: Duration,
}

impl Day {
    /// `other_clients` may begin a class instead of an encoder and a player. It returns them once the student has video.
    pub async fn run(&self, other_clients: impl AsyncFn(&Class) -> Option<Box<dyn Any>>) {
        let mut country = Country::start(self.regions).await;
        country.backbone.data.disable_cleanup(true);
        println!("logs: {}/nodes", country.backbone.data().display());
        let mut classes = Vec::new();
        for number in 0..=self.classes {
            classes.push(Class::prepare(&country, number).await);
        }
        let last = classes.pop().unwrap();
        country.close_border().await;

        let (morning, afternoon) = classes.split_at(classes.len() / 2);
        let mut results = self.hold(morning, &other_clients).await;
        country.restart_all().await;
        let still_closed = attempt("after the restart", morning[0].assert_closed()).await;
        results.extend(self.hold(afternoon, &other_clients).await);
        results.push(attempt(&last.room, hold_while_the_border_opens(&country, &last)).await);
        country.open_border();

        let mut problems = Vec::from_iter(still_closed.err());
        problems.extend(results.iter().filter_map(|it| it.as_ref().err().cloned()));
        let held = Vec::from_iter(results.into_iter().flatten());
        problems.extend(history::mismatches(&country, &held, !self.length.is_zero()).await);
        country.report("the history is compared");
        assert!(problems.is_empty(), "{}", problems.join("\n"));
        country.backbone.data.disable_cleanup(false);
    }

    /// Half a day, in which each class overlaps with the next.
    async fn hold<'a>(
        &self,
        classes: &'a [Class],
        other_clients: &impl AsyncFn(&Class) -> Option<Box<dyn Any>>,
    ) -> Vec<Result<Held<'a>, String>> {
        let slot = self.length / 2 / (classes.len() as u32 + 1);
        let all = (0..).zip(classes).map(|(index, class)| {
            attempt(&class.room, async move {
                sleep(slot * index).await;
                let bell = sleep(slot * 2);
                let running = class.begin(other_clients).await;
                bell.await;
                running.end().await
            })
        });
        join_all(all).await
    }
}

async fn hold_while_the_border_opens<'a>(country: &Country, class: &'a Class) -> Held<'a> {
    let mut running = class.begin(&async |_| None).await;
    let status = format!("node status {}", class.teacher_at.edge);
    let status = country.backbone.run_line(&status);
    for expected in ["unreachable", &class.room, &class.teacher_at.relay] {
        assert!(status.contains(expected), "{status}");
    }

    country.open_border();
    running.join_from(&country.backbone.region("sg")).await;
    country.report("a remote student has video");
    let key = format!("/rooms/{}/streams/teacher", class.room);
    eventually("the stream is in etcd", async || {
        country.etcd.keys().iter().any(|it| it.ends_with(&key))
    })
    .await;
    assert_intact(&running.continues().await, 110);
    running.end().await
}

/// Returns a panic as an error, so that one failure does not hide the others.
pub async fn attempt<T>(what: &str, steps: impl Future<Output = T>) -> Result<T, String> {
    let result = AssertUnwindSafe(steps).catch_unwind().await;
    result.map_err(|panic| {
        let message = panic.downcast_ref::<String>();
        format!("{what}: {}", message.map_or("see above", String::as_str))
    })
}
