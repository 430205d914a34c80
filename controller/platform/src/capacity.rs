//! Reports the edges that each region needs, and what endangers scaling (docs/operator/capacity.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_api::{self as api, Redundancy, RegionCapacity};
use longspan_clock::unix_ms;
use longspan_core::{
    capacity::forecast::{Region, Window},
    state::{State, query},
};
use longspan_proto::{ids::NodeId, time::Utc};
use metrics::{describe_gauge, gauge};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    Error, bookings::booking::Booking, context::Context, enrolment::resource::Token,
    recordings::Recordings, rooms::Rooms,
};

/// How long before a class its edges are needed, by default.
pub const LEAD: Duration = Duration::from_secs(600);
/// The lead times of the gauges, in minutes.
const GAUGES: [(&str, u64); 4] = [("10m", 10), ("30m", 30), ("2h", 120), ("6h", 360)];
/// How often they are set.
const INTERVAL: Duration = Duration::from_secs(10);
/// A join token is reported for this long before it expires.
const TOKEN_WARNING_MS: u64 = 7 * 24 * 3_600_000;

/// See the [module](self).
pub struct Capacity {
    cx: Context,
    recordings: Recordings,
    tokens: longspan_store::Collection<Token>,
    bookings: longspan_store::Collection<Booking>,
    /// By region, the capacity of its last ephemeral edge.
    sizes: Mutex<BTreeMap<String, u64>>,
    /// Held while failures are evaluated, which takes a core.
    evaluating: tokio::sync::Mutex<()>,
}

impl Capacity {
    pub(crate) fn new(
        cx: &Context,
        rooms: &Rooms,
        recordings: &Recordings,
        tokens: &longspan_store::Collection<Token>,
    ) -> Capacity {
        Capacity {
            cx: cx.clone(),
            recordings: recordings.clone(),
            tokens: tokens.clone(),
            bookings: rooms.tables.bookings.clone(),
            sizes: Mutex::default(),
            evaluating: Default::default(),
        }
    }

    /// The forecast for one region, or for all.
    pub async fn forecast(
        &self,
        only: Option<&str>,
        lead: Duration,
        ahead: Duration,
    ) -> Result<api::Capacity, Error> {
        let (lead_ms, ahead_ms) = (lead.as_millis() as u64, ahead.as_millis() as u64);
        let (now_ms, mut demand) = self.demand(lead_ms + ahead_ms).await?;
        if let Some(only) = only {
            let region = demand.remove_entry(only);
            demand = [region.ok_or_else(|| {
                Error::NotFound(format!("edges of region {}", only.escape_debug()))
            })?]
            .into();
        }
        let (tokens, ephemeral) = (
            self.group_tokens().await?,
            self.cx.backbone.inspect(query::ephemeral_edges).await?,
        );
        let mut regions = Vec::new();
        for (name, region) in demand {
            let mut view = self.view(
                &name,
                &region,
                Window {
                    now_ms,
                    lead_ms,
                    ahead_ms,
                },
            );
            view.cheapest_to_remove = self.cheapest(&region).await;
            let ephemeral =
                Vec::from_iter(ephemeral.iter().filter(|it| it.1 == name).map(|it| &it.0));
            let tokens = Vec::from_iter(
                tokens
                    .iter()
                    .filter(|(_, token)| *token.place.region == *name),
            );
            view.warnings
                .extend(token_warning(&tokens, !ephemeral.is_empty(), unix_ms()));
            for edge in ephemeral {
                view.warnings
                    .extend(self.recordings.loss_with_directory(edge).await);
            }
            regions.push(view);
        }
        Ok(api::Capacity { regions })
    }

    /// What any one failure would do.
    pub async fn redundancy(&self) -> Result<Redundancy, Error> {
        let _turn = self.evaluating.lock().await;
        let backbone = self
            .cx
            .backbone
            .inspect(|state| check_settled(state).map(|()| query::backbone(state)));
        let backbone = backbone.await??;
        spawn_blocking(|| backbone.redundancy())
            .await
            .map_err(|why| Error::Unavailable(why.to_string()))
    }

    /// Fails unless rooms can expect participants in these regions.
    pub async fn check_regions(&self, regions: Vec<String>) -> Result<(), Error> {
        let mut known = self.cx.backbone.inspect(query::known_regions).await?;
        known.extend(
            self.group_tokens()
                .await?
                .into_iter()
                .map(|(_, token)| token.place.region),
        );
        match regions.iter().find(|region| !known.contains(*region)) {
            Some(unknown) => Err(Error::Invalid(format!(
                "unknown region {unknown:?}; expected one of: {}",
                Vec::from_iter(known).join(", ")
            ))),
            None => Ok(()),
        }
    }

    /// Sets the gauges until it is dropped.
    pub(crate) async fn report(&self) {
        describe_gauge!(
            "longspan_edges_needed",
            "The most edges that a region needs within a time from now, including one spare. NaN if this controller does not know."
        );
        describe_gauge!(
            "longspan_ephemeral_edges_needed",
            "The part of longspan_edges_needed that a region's permanent edges leave to its autoscaling group."
        );
        let mut gauges = Gauges::default();
        loop {
            sleep(INTERVAL).await;
            let (now_ms, demand) = self
                .demand(GAUGES[GAUGES.len() - 1].1 * 60_000)
                .await
                .unwrap_or_default();
            gauges.keep(demand.keys().cloned().collect());
            for (name, region) in &demand {
                for (within, minutes) in GAUGES {
                    let view = self.view(
                        name,
                        region,
                        Window {
                            now_ms,
                            lead_ms: minutes * 60_000,
                            ahead_ms: 0,
                        },
                    );
                    set_gauges(
                        name,
                        within,
                        [view.needed, view.ephemeral_needed].map(f64::from),
                    );
                }
            }
        }
    }

    async fn demand(&self, ahead_ms: u64) -> Result<(u64, BTreeMap<String, Region>), Error> {
        let places = self
            .group_tokens()
            .await?
            .into_iter()
            .map(|(_, token)| token.place);
        let countries = places.map(|place| (place.region, place.country)).collect();
        let until_ms = unix_ms() + ahead_ms;
        let booked = (self.bookings.read().await?.all())
            .filter(|(_, it)| it.end.is_none() && it.starts_ms <= until_ms)
            .map(|(_, it)| query::PlannedClass {
                room: it.name(),
                starts_ms: it.starts_ms,
                expected: it.expected.clone(),
            })
            .collect();
        let look = move |state: &State| {
            check_settled(state).map(|()| query::demand(state, countries, booked, ahead_ms))
        };
        self.cx.backbone.inspect(look).await?
    }

    fn view(&self, name: &str, region: &Region, window: Window) -> RegionCapacity {
        let mut sizes = self.sizes.lock();
        sizes.extend(region.ephemeral_capacity().map(|size| (name.into(), size)));
        RegionCapacity {
            region: name.into(),
            ..region.forecast(window, sizes.get(name).copied())
        }
    }

    async fn cheapest(&self, region: &Region) -> Option<String> {
        for edge in region.removable() {
            if self
                .recordings
                .can_do_without(&NodeId::new(&edge.id).ok()?)
                .await
            {
                return Some(edge.id.clone());
            }
        }
        None
    }

    /// The join tokens of autoscaling groups, by ID.
    async fn group_tokens(&self) -> Result<Vec<(String, Token)>, Error> {
        let tokens = self.tokens.read().await?;
        let groups = tokens
            .all()
            .filter(|(_, it)| it.remove_after_s.is_some() && it.kind.scope().is_none());
        Ok(groups
            .map(|(id, token)| (id.clone(), Token::clone(token)))
            .collect())
    }
}

/// A new leader would take a busy backbone for an empty one.
fn check_settled(state: &State) -> Result<(), Error> {
    match query::awaits_nodes(state) {
        true => Err(Error::Unavailable(
            "the leader is new, and does not know the load yet; try again in a few seconds".into(),
        )),
        false => Ok(()),
    }
}

/// Judges the token with which a region's group can grow for longest.
fn token_warning(tokens: &[&(String, Token)], has_edges: bool, now_ms: u64) -> Option<String> {
    let has_uses = |token: &Token| token.uses_left as usize * 9 > token.used_by.len();
    let best = tokens
        .iter()
        .max_by_key(|(_, it)| (it.ends_ms > now_ms, has_uses(it), it.ends_ms));
    let why = match best {
        None if has_edges => "its ephemeral edges have no join token".to_owned(),
        Some((id, it)) if it.ends_ms <= now_ms => format!("its join token {id} has expired"),
        Some((id, it)) if !has_uses(it) => format!(
            "its join token {id} is running out (uses left: {})",
            it.uses_left
        ),
        Some((id, it)) if it.ends_ms < now_ms + TOKEN_WARNING_MS => {
            format!("its join token {id} expires at {}", Utc(it.ends_ms))
        }
        _ => return None,
    };
    Some(why + "; give the autoscaling group a new one from longspan token create --ephemeral")
}

fn set_gauges(region: &str, within: &'static str, [all, ephemeral]: [f64; 2]) {
    gauge!("longspan_edges_needed", "region" => region.to_owned(), "within" => within).set(all);
    gauge!("longspan_ephemeral_edges_needed", "region" => region.to_owned(), "within" => within)
        .set(ephemeral);
}

/// The regions that have gauges. Unknown values are NaN, because 0 would have an autoscaler stop every edge.
#[derive(Default)]
struct Gauges(BTreeSet<String>);

impl Gauges {
    fn keep(&mut self, regions: BTreeSet<String>) {
        for region in self.0.difference(&regions) {
            for (within, _) in GAUGES {
                set_gauges(region, within, [f64::NAN; 2]);
            }
        }
        self.0 = regions;
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.keep(BTreeSet::new());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_that_runs_out_is_reported_until_the_region_has_a_better_one() {
        let token = |days: u64, uses_left: u32| {
            let stored = json!({
                "secret": "", "role": "edge", "ends_ms": days * 86_400_000, "uses_left": uses_left, "used_by": vec!["e"; 90],
                "place": {"region": "sg", "country": "SG", "city": "", "lat": 1.0, "lon": 103.0},
            });
            ("t".to_owned(), serde_json::from_value(stored).unwrap())
        };
        for (old, why) in [
            (token(0, 50), "has expired"),
            (token(6, 50), "expires at"),
            (token(30, 10), "uses left: 10"),
        ] {
            assert!(token_warning(&[&old], false, 1).unwrap().contains(why));
            assert_eq!(token_warning(&[&old, &token(8, 11)], true, 1), None);
        }
        assert_eq!(
            [false, true].map(|has_edges| token_warning(&[], has_edges, 1).is_some()),
            [false, true]
        );
    }
}
