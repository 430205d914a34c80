//! One participant's time in a class: the union of her stays at all edges. Pure.

use std::collections::BTreeMap;

use longspan_proto::control::{RoomEvent, Stay};

use super::class::Visitor;

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Visits {
    /// Without the stays.
    visitor: Visitor,
    /// The time of her join, while she is present.
    joined_ms: Option<u64>,
    /// By their beginning and their end. An estimate has no end here, so that a later report replaces it.
    stays: BTreeMap<(u64, Option<u64>), Stay>,
}

impl Visits {
    pub fn new(visitor: Visitor, joined_ms: Option<u64>) -> Visits {
        Visits {
            visitor,
            joined_ms,
            stays: BTreeMap::new(),
        }
    }

    pub fn is_present(&self) -> bool {
        self.joined_ms.is_some()
    }

    pub fn first_joined_ms(&self) -> u64 {
        let Visitor(_, _, first_ms, ..) = self.visitor;
        first_ms
    }

    /// The stays whose end no edge has reported.
    pub fn estimates(&self) -> impl Iterator<Item = &Stay> {
        self.stays
            .values()
            .filter(|it| !it.estimated_for.is_empty())
    }

    /// The end of her last stay that began after this time; 0 if there is none.
    pub fn stayed_after(&self, at_ms: u64) -> u64 {
        let later = self
            .stays
            .values()
            .filter(|it| (at_ms + 1..it.until_ms).contains(&it.from_ms));
        later.map(|it| it.until_ms).max().unwrap_or(0)
    }

    /// Takes a join or a leave. A visit behind a closed border comes after later ones.
    pub fn add(&mut self, mut event: RoomEvent) {
        let Visitor(_, name, first_ms, _, joins, _) = &mut self.visitor;
        if !event.name.is_empty() {
            *name = event.name;
        }
        if !event.ends {
            (*first_ms, *joins) = (event.at_ms.min(*first_ms), joins.saturating_add(1));
            self.joined_ms = Some(event.at_ms);
            return;
        }
        let from_ms = self.joined_ms.take().unwrap_or(event.at_ms);
        if event.stays.is_empty() {
            event.stays.push(reported(from_ms, event.at_ms));
        }
        // She was there all along, and has only been reported again.
        let is_known = |it: &Stay| self.stays.contains_key(&(it.from_ms, None));
        if event.stays.first().is_some_and(is_known) {
            *joins = joins.saturating_sub(1).max(1);
        }
        event.stays.into_iter().for_each(|stay| self.insert(stay));
    }

    fn insert(&mut self, stay: Stay) {
        self.stays.remove(&(stay.from_ms, None));
        let until_ms = stay.estimated_for.is_empty().then_some(stay.until_ms);
        self.stays.insert((stay.from_ms, until_ms), stay);
    }

    /// Her time until now in the class that began at `class_ms`. A stay may have begun in an earlier class, which counts that part.
    pub fn sum(mut self, class_ms: u64, now_ms: u64) -> Visitor {
        if let Some(joined_ms) = self.joined_ms {
            self.insert(reported(joined_ms, now_ms));
        }
        let Visitor(_, _, first_ms, left_ms, _, total_ms) = &mut self.visitor;
        let mut counted_ms = class_ms.min(*first_ms);
        for Stay {
            from_ms, until_ms, ..
        } in self.stays.into_values()
        {
            let from_ms = from_ms.max(counted_ms);
            if until_ms > from_ms {
                *total_ms += until_ms - from_ms;
                (*first_ms, counted_ms) = (from_ms.min(*first_ms), until_ms);
            }
            *left_ms = until_ms.max(*left_ms);
        }
        *left_ms = match self.joined_ms {
            Some(_) => 0,
            None => (*left_ms).max(*first_ms),
        };
        self.visitor
    }
}

fn reported(from_ms: u64, until_ms: u64) -> Stay {
    Stay {
        from_ms,
        until_ms,
        ..Stay::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A numbered join and leave, and the stays that the leave has.
    type Visit = (u64, u64, &'static [(u64, u64, bool)]);

    /// The first join, the last leave and the total in a class that began at 10.
    fn sum(all: &[Visit]) -> [u64; 3] {
        let visitor = Visitor("ann".into(), String::new(), u64::MAX, 0, 0, 0);
        let mut visits = Visits::new(visitor, None);
        for &(joined_ms, left_ms, stays) in all {
            let stays = stays.iter().map(|&(from_ms, until_ms, is_estimate)| Stay {
                estimated_for: if is_estimate { "edge" } else { "" }.into(),
                ..reported(from_ms, until_ms)
            });
            visits.add(RoomEvent {
                at_ms: joined_ms,
                ..RoomEvent::default()
            });
            visits.add(RoomEvent {
                ends: true,
                at_ms: left_ms,
                stays: stays.collect(),
                ..RoomEvent::default()
            });
        }
        let Visitor(_, _, first_ms, left_ms, _, total_ms) = visits.sum(10, 100);
        [first_ms, left_ms, total_ms]
    }

    #[test]
    fn a_returning_edge_replaces_the_estimate_of_its_loss() {
        let lost: Visit = (10, 40, &[(10, 40, true)]);
        assert_eq!(sum(&[lost]), [10, 40, 30]);
        assert_eq!(sum(&[lost, (40, 40, &[(10, 15, false)])]), [10, 15, 5]);
        assert_eq!(sum(&[lost, (40, 50, &[(10, 50, false)])]), [10, 50, 40]);
    }

    #[test]
    fn stays_count_once_and_breaks_not_at_all_in_whatever_order_they_were_reported() {
        let stays = &[(12, 20, false), (23, 30, false)];
        assert_eq!(sum(&[(12, 30, stays)]), [12, 30, 15]);
        let late: Visit = (30, 35, &[(15, 35, false)]);
        assert_eq!(sum(&[(20, 30, &[]), late]), [15, 35, 20]);
    }

    #[test]
    fn time_in_an_earlier_class_does_not_count() {
        let stays = &[(1, 5, false), (7, 12, false), (20, 30, false)];
        assert_eq!(sum(&[(20, 30, stays)]), [10, 30, 12]);
    }
}
