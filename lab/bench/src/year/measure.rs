//! The figures of one day.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use longspan_command::{Failure, Outcome, Role, http::Api, local::files::STORE, output::items};
use serde_json::{Map, Value, json};

use super::{
    Run, patiently,
    platform::{create_room, end_room, text},
};
use crate::{
    etcd,
    report::{Distribution, round},
};

/// The items of a page. A tenant has 25 classes a day, so most pages are as full on day 1 as later.
const PAGE: usize = 25;
/// A slow list gets fewer samples, so that it takes no longer than this.
const LIST_TIME: Duration = Duration::from_secs(20);
/// Steps through days and classes without a pattern that a cache could use.
const STRIDE: u32 = 7_919;

fn mb(bytes: impl Into<f64>) -> f64 {
    round(bytes.into() / 1e6, 1)
}

impl Run<'_> {
    pub(super) async fn measure(&mut self, day: u32) -> Outcome<Value> {
        let mut figures = json!({
            "classes": u64::from(day) * u64::from(self.args.classes),
            "memory_mb": self.memory().await?,
            "store": self.store().await?,
        });
        if let Some(postgres) = &self.postgres {
            // Autovacuum would have kept up with a real year.
            postgres.query("VACUUM ANALYZE longspan_history").await?;
            postgres.query("CHECKPOINT").await?;
            let classes =
                postgres.number("SELECT count(*) FROM longspan_history WHERE kind = 'class'");
            let (classes, expected) = (classes.await?, &figures["classes"]);
            if *expected != classes {
                return Err(Failure::failed(format!(
                    "the database has {classes} classes, not {expected}"
                )));
            }
            let size = postgres.number("SELECT pg_total_relation_size('longspan_history')");
            figures["database_mb"] = mb(size.await? as f64).into();
        }
        figures["lists_ms"] = self.lists(day).await?;
        figures["create_room_ms"] = self.creations(day).await?;
        let mut times = Vec::new();
        for _ in 0..self.args.kills {
            times.push(self.fail_over(day).await?);
        }
        times.sort_by(f64::total_cmp);
        figures["lead_s"] = json!({ "p50": times[times.len() / 2], "max": times.last() });
        figures["memory_mb"]["new_leader"] =
            mb(self.cluster.controller_usage(self.leader)?.rss_bytes as f64).into();
        Ok(figures)
    }

    /// Of one process of each role.
    async fn memory(&self) -> Outcome<Value> {
        let mut bytes = BTreeMap::new();
        for controller in 0..self.cluster.plan.controllers.len() {
            let role = if controller == self.leader {
                "leader"
            } else {
                "standby"
            };
            bytes.insert(role, self.cluster.controller_usage(controller)?.rss_bytes);
        }
        for (name, role) in [("relay", Role::Relay), ("edge", Role::Edge)] {
            for node in self.cluster.specs_of(role) {
                let most = bytes.entry(name).or_default();
                *most = self.cluster.node_usage(&node.id)?.rss_bytes.max(*most);
            }
        }
        let mean = self
            .cluster
            .etcd_usage()?
            .rss_bytes
            .checked_div(self.cluster.etcd.len() as u64);
        bytes.extend(mean.map(|mean| ("etcd", mean)));
        if let Some(postgres) = &self.postgres {
            bytes.insert("postgres", postgres.memory_bytes().await?);
        }
        Ok(bytes
            .into_iter()
            .map(|(role, bytes)| (role, mb(bytes as f64)))
            .collect())
    }

    /// Reads all keys through etcd's JSON gateway, and compacts its history as a leader does after five minutes.
    async fn store(&self) -> Outcome<Value> {
        let Some(url) = etcd::urls(&self.cluster.etcd).pop() else {
            let file = std::fs::metadata(self.cluster.dir.file(STORE)).map_err(Failure::failed)?;
            return Ok(json!({ "file_mb": mb(file.len() as f64) }));
        };
        let etcd = Api {
            base: format!("{url}/v3/kv"),
            ..Api::default()
        };
        let decode = |value: &Value| STANDARD.decode(text(value)).map_err(Failure::failed);
        let (mut sizes, mut keys, mut next) = (BTreeMap::<String, u32>::new(), 0, vec![0]);
        let revision = loop {
            let range = json!({ "key": STANDARD.encode(&next), "range_end": STANDARD.encode([0]), "limit": 2_000 });
            let page = etcd.post("/range", &range).await?;
            for entry in page["kvs"].as_array().into_iter().flatten() {
                next = decode(&entry["key"])?;
                let key = String::from_utf8_lossy(&next);
                let prefix = key.split('/').nth(2).unwrap_or_default().to_owned();
                *sizes.entry(prefix).or_default() +=
                    (next.len() + decode(&entry["value"])?.len()) as u32;
                keys += 1;
            }
            next.push(0);
            if page["more"] != true {
                break page["header"]["revision"].clone();
            }
        };
        etcd.post(
            "/compaction",
            &json!({ "revision": revision, "physical": true }),
        )
        .await?;
        let [.., in_use] = (self
            .cluster
            .etcd_metric("etcd_mvcc_db_total_size_in_use_in_bytes"))
        .await?;
        let [.., file] = (self.cluster.etcd_metric("etcd_mvcc_db_total_size_in_bytes")).await?;
        let live = mb(sizes.values().sum::<u32>());
        let sizes = sizes.into_iter().map(|(prefix, bytes)| (prefix, mb(bytes)));
        let large: Value = sizes.filter(|(_, mb)| *mb > 0.0).collect();
        Ok(
            json!({ "keys": keys, "live_mb": live, "live_mb_by_prefix": large, "in_use_mb": mb(in_use), "file_mb": mb(file) }),
        )
    }

    /// The name and path of each list for one sample. Samples differ in tenant, room and earlier day.
    async fn requests(&self, today: u32, sample: u32) -> Outcome<Vec<(&'static str, String)>> {
        let (class, has_database) = (sample * STRIDE % self.args.classes, self.postgres.is_some());
        // The store alone may have dropped earlier days.
        let day = if has_database {
            1 + sample * STRIDE % today
        } else {
            today
        };
        let (tenant, room) = (self.platform.tenant(class), self.platform.room(day, class));
        let (period, month) = (
            self.calendar.period(day, day),
            self.calendar.period(1, today.min(30)),
        );
        let found = self
            .api()
            .get(&format!("/classes?tenant={tenant}&room={room}&{period}"))
            .await?;
        let id = text(&found["classes"][0]["id"]);
        let page = |path: &str, filter: &str| format!("/{path}?{filter}&limit={PAGE}");
        let of_tenant = format!("tenant={tenant}");
        let mut requests = vec![
            ("classes", page("classes", "")),
            ("classes_by_tenant", page("classes", &of_tenant)),
            (
                "classes_by_room",
                page("classes", &format!("{of_tenant}&room={room}")),
            ),
            ("classes_by_day", page("classes", &period)),
            ("class", format!("/classes/{id}")),
            ("attendance", format!("/classes/{id}/attendance")),
            ("audit", page("audit", "")),
            ("audit_by_tenant", page("audit", &of_tenant)),
            (
                "audit_by_actor",
                page("audit", &format!("actor=token:{tenant}")),
            ),
            ("audit_by_action", page("audit", "action=room.ended")),
            (
                "audit_by_rare_action",
                page("audit", &format!("{of_tenant}&action=key")),
            ),
            ("audit_by_day", page("audit", &period)),
            (
                "audit_since_day",
                page("audit", &format!("from_ms={}", self.calendar.start_ms(day))),
            ),
            ("usage_of_month", format!("/usage?{month}")),
        ];
        if has_database {
            requests.push(("recordings", page("recordings", "")));
            requests.push(("recordings_by_tenant", page("recordings", &of_tenant)));
        }
        Ok(requests)
    }

    /// An empty page would be fast for the wrong reason.
    async fn read(&self, path: &str) -> Outcome {
        let mut response = self.api().get(path).await?;
        let list = match response.get_mut("rows") {
            Some(rows) => rows.take(),
            None => response,
        };
        let has_class = list.get("class").is_some() && self.postgres.is_none();
        match has_class || !items(list).is_empty() {
            true => Ok(()),
            false => Err(Failure::failed(format!("{path} lists nothing"))),
        }
    }

    async fn lists(&self, day: u32) -> Outcome<Value> {
        let mut lists = BTreeMap::<_, (Distribution, Duration)>::new();
        for sample in 0..self.args.samples.into() {
            let requests = patiently("a class is found", async || {
                self.requests(day, sample).await
            });
            for (name, path) in requests.await? {
                let ((times, total), began) = (lists.entry(name).or_default(), Instant::now());
                if *total < LIST_TIME {
                    patiently(&format!("{name} is served"), async || {
                        self.read(&path).await
                    })
                    .await?;
                    times.record(began.elapsed());
                    *total += began.elapsed();
                }
            }
        }
        Ok(lists
            .into_iter()
            .map(|(name, (times, _))| (name, percentiles(&times)))
            .collect())
    }

    /// New rooms, one at a time.
    async fn creations(&self, day: u32) -> Outcome<Value> {
        let mut times = Distribution::new();
        for sample in 0..self.args.samples.into() {
            let (app, room) = (
                self.platform.app(&self.api(), sample),
                format!("sample-{day}-{sample}"),
            );
            let began = Instant::now();
            patiently("a room is created", async || create_room(&app, &room).await).await?;
            times.record(began.elapsed());
            patiently("a room has ended", async || end_room(&app, &room).await).await?;
        }
        Ok(percentiles(&times))
    }

    /// Kills the leader. Returns the seconds until the next one has created a room and served every list.
    async fn fail_over(&mut self, day: u32) -> Outcome<f64> {
        let (requests, killed, began) = (self.requests(day, 0).await?, self.leader, Instant::now());
        let (nodes, id) = (
            &self.cluster.nodes,
            &self.cluster.plan.controllers[killed].id,
        );
        self.clock.clean_up_after(nodes);
        nodes.kill(id).await?;
        self.leader = (killed + 1) % self.cluster.plan.controllers.len();
        if self.leader == killed {
            nodes.respawn(id).await?;
        }
        let app = self.platform.app(&self.api(), 0);
        patiently("a new leader creates a room", async || {
            create_room(&app, "failover").await
        })
        .await?;
        for (name, path) in requests {
            patiently(&format!("{name} is served"), async || {
                self.read(&path).await
            })
            .await?;
        }
        let seconds = round(began.elapsed().as_secs_f64(), 2);
        if self.leader != killed {
            nodes.respawn(id).await?;
        }
        self.wait_for_backbone().await.map(|()| seconds)
    }
}

fn percentiles(times: &Distribution) -> Value {
    let all = times.json();
    json!({ "p50": all["p50"], "p99": all["p99"] })
}

/// Each figure of a later day as a multiple of an earlier day's.
pub fn ratios(earlier: &Value, later: &Value) -> Option<Value> {
    let Value::Object(fields) = later else {
        let ratio = later.as_f64()? / earlier.as_f64()?;
        return ratio.is_finite().then(|| round(ratio, 2).into());
    };
    let ratios = fields
        .iter()
        .filter_map(|(name, later)| Some((name.clone(), ratios(&earlier[name], later)?)));
    Some(Map::from_iter(ratios).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_cover_the_figures_that_both_days_have() {
        let earlier = json!({ "lead_s": { "p50": 3.0 }, "keys": 100, "file_mb": 0.0 });
        let later =
            json!({ "lead_s": { "p50": 3.3 }, "keys": 250, "file_mb": 0.1, "database_mb": 9 });
        let expected = json!({ "lead_s": { "p50": 1.1 }, "keys": 2.5 });
        assert_eq!(ratios(&earlier, &later), Some(expected));
    }
}
