//! The events that operators follow: the latest ones, and those to come.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::sync::broadcast;

use longspan_core::state::Event;

/// Events that are kept for readers who come later; beyond it the oldest is dropped.
const KEPT: usize = 500;

/// Cloned, it is the same feed.
#[derive(Debug, Clone)]
pub struct Feed {
    sender: broadcast::Sender<Arc<Value>>,
    /// Locked while an event is sent, so that a reader misses none and gets none twice.
    recent: Arc<Mutex<VecDeque<Arc<Value>>>>,
}

impl Feed {
    /// `capacity`: events that wait for one reader.
    pub fn new(capacity: usize) -> Feed {
        Feed {
            sender: broadcast::Sender::new(capacity),
            recent: Arc::default(),
        }
    }

    /// Sends an event with its time, `at_ms`.
    pub fn send(&self, at_ms: u64, event: &Event) {
        let Ok(mut json) = serde_json::to_value(event) else {
            return;
        };
        if let Some(fields) = json.as_object_mut() {
            fields.entry("at_ms").or_insert_with(|| at_ms.into());
        }
        let json = Arc::new(json);
        let mut recent = self.lock();
        // Every change of the routes has one; they would displace all others.
        if !matches!(event, Event::TablesPushed { .. }) {
            if recent.len() >= KEPT {
                recent.pop_front();
            }
            recent.push_back(json.clone());
        }
        // Fails if nobody listens.
        let _ = self.sender.send(json);
    }

    /// Puts events of earlier leaders among the kept ones.
    pub fn restore(&self, mut events: Vec<Arc<Value>>) {
        let mut recent = self.lock();
        events.drain(..events.len().saturating_sub(KEPT));
        events.retain(|it| !recent.contains(it));
        events.extend(recent.drain(..));
        events.sort_by_key(|it| it["at_ms"].as_u64());
        recent.extend(events.drain(events.len().saturating_sub(KEPT)..));
    }

    /// The latest `recent` events, the oldest first, and all that follow.
    pub fn subscribe(
        &self,
        recent: usize,
    ) -> (VecDeque<Arc<Value>>, broadcast::Receiver<Arc<Value>>) {
        let kept = self.lock();
        let skipped = kept.len().saturating_sub(recent);
        let latest = kept.iter().skip(skipped).cloned().collect();
        (latest, self.sender.subscribe())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<Value>>> {
        self.recent.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(feed: &Feed, at_ms: u64) {
        feed.send(at_ms, &Event::StoreLost);
    }

    #[test]
    fn a_late_reader_gets_the_latest_events_and_then_the_new_ones() {
        let feed = Feed::new(8);
        (0..KEPT as u64 + 3).for_each(|at_ms| lost(&feed, at_ms));
        let (latest, mut next) = feed.subscribe(2);
        let times: Vec<_> = latest.iter().map(|event| event["at_ms"].as_u64()).collect();
        assert_eq!(times, [Some(501), Some(502)]);
        assert!(next.try_recv().is_err(), "none comes twice");
        lost(&feed, 600);
        assert_eq!(next.try_recv().unwrap()["at_ms"], 600);
        let (all, _) = feed.subscribe(usize::MAX);
        assert_eq!((all.len(), &all[0]["at_ms"]), (KEPT, &4.into()));
    }

    #[test]
    fn new_route_tables_are_not_kept() {
        let feed = Feed::new(8);
        let (none, mut next) = feed.subscribe(0);
        let version = "1.2.3".to_owned();
        feed.send(5, &Event::TablesPushed { version, nodes: 3 });
        assert_eq!((none.len(), feed.subscribe(9).0.len()), (0, 0));
        assert_eq!(next.try_recv().unwrap()["nodes"], 3);
    }
}
