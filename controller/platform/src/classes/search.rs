//! Finds classes by a text. Names have no index, so the classes are read one after another, the newest first.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use longspan_api as api;
use longspan_store::archive::Query;
use tokio::time::{Instant, timeout};

use crate::{Error, Services};

/// No further classes are read after this time, and one class gets as much. A follower waits 8 s for the leader.
const PATIENCE: Duration = Duration::from_secs(3);
/// The classes that are read at once.
const BATCH: usize = 32;

impl Services {
    /// One page of the classes of a scope and a period that contain a text. A class whose attendance is unreadable is `missing`.
    pub async fn search_classes(
        &self,
        (scope, period): (Query, (Option<u64>, Option<u64>)),
        text: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<api::Classes, Error> {
        let (text, deadline) = (text.trim().to_lowercase(), Instant::now() + PATIENCE);
        let mut found = api::Classes {
            classes: Vec::new(),
            next: after.map(str::to_owned),
            missing: Vec::new(),
        };
        loop {
            let batch = (self.classes).list(scope.clone(), period, found.next.as_deref(), BATCH);
            let api::Classes {
                classes,
                next,
                missing,
            } = batch.await?;
            found.next = next;
            found.missing.retain(|it| !missing.contains(it));
            found.missing.extend(missing);
            let text = text.as_str();
            let checks = stream::iter(classes)
                .map(|class| async move { (self.contains(&class, text).await, class) });
            for (is_found, class) in checks.buffered(BATCH).collect::<Vec<_>>().await {
                if let Some(last) = found.classes.get(limit - 1) {
                    found.next = Some(last.id.clone());
                    return Ok(found);
                }
                match is_found {
                    Ok(is_found) => found.classes.extend(is_found.then_some(class)),
                    Err(why) => found.missing.push(api::MissingRecords {
                        node: class.id,
                        reason: format!("its participants could not be searched: {why}"),
                    }),
                }
            }
            if found.next.is_none() || found.classes.len() == limit || deadline <= Instant::now() {
                return Ok(found);
            }
        }
    }

    /// `text` is in lower case.
    async fn contains(&self, class: &api::Class, text: &str) -> Result<bool, String> {
        let has_text = |name: &String| name.to_lowercase().contains(text);
        let name = format!("{}/{}", class.tenant, class.room);
        if has_text(&name) || class.title.iter().any(has_text) {
            return Ok(true);
        }
        let attendance = timeout(PATIENCE, self.class_attendance(&class.id, None)).await;
        let attendance = attendance
            .map_err(|_| "no answer in time")?
            .map_err(|why| why.to_string())?;
        Ok((attendance.participants.iter()).any(|it| has_text(&it.name) || has_text(&it.identity)))
    }
}
