//! A backbone in three countries with one tenant, and the faults of one country.

use std::{cell::Cell, collections::BTreeMap, sync::Arc, time::Instant};

use axum::{Router, routing::post};
use futures_util::future::join_all;
use longspan_tests::{etcd::Etcd, eventually, http};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::{
    kit::{
        backbone::{Backbone, Region, autonomy},
        rtmp::Encoder,
    },
    smoke::restart::stop,
    system::{
        recording::items,
        tenants::{Api, School},
    },
};

/// The controller is in the first.
const ABROAD: [&str; 2] = ["hk", "sg"];

pub struct Country {
    pub backbone: Backbone,
    pub etcd: Etcd,
    pub regions: &'static [&'static str],
    pub school: School,
    /// By ID, with which a backend recognises repeats.
    pub webhooks: Arc<Mutex<BTreeMap<String, Value>>>,
    is_cut_off: Cell<bool>,
    started: Instant,
}

impl Country {
    pub async fn start(regions: &'static [&'static str]) -> Country {
        Country::start_by(regions, Backbone::start).await
    }

    /// `start` gets the arguments of `up`.
    pub async fn start_by(
        regions: &'static [&'static str],
        start: impl FnOnce(&[&str]) -> Backbone,
    ) -> Country {
        Encoder::clip();
        let (started, etcd) = (Instant::now(), Etcd::start());
        let all = [&ABROAD, regions].concat().join(",");
        let backbone = start(&["--no-sample", "--regions", &all, "--etcd", &etcd.client]);
        backbone.await_snapshots().await;
        let country = Country {
            school: School::create(&Api::admin(&backbone), "north").await,
            backbone,
            etcd,
            regions,
            webhooks: Arc::default(),
            is_cut_off: Cell::new(false),
            started,
        };
        country
            .backbone
            .run_line("recording policy --tenant north --auto on");
        for command in ["room create abroad", "participant ban abroad max --ttl 24h"] {
            country
                .backbone
                .run_line(&format!("{command} --tenant north"));
        }
        country.receive_webhooks().await;
        country
    }

    async fn receive_webhooks(&self) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let webhooks = self.webhooks.clone();
        let receive = async move |body: String| {
            let event: Value = serde_json::from_str(&body).unwrap();
            webhooks.lock().insert(event["id"].to_string(), event);
        };
        tokio::spawn(axum::serve(listener, Router::new().route("/", post(receive))).into_future());
        self.school.api.post("/webhooks", json!({"url": url})).await;
    }

    pub fn sites(&self) -> Vec<Region> {
        Vec::from_iter(self.regions.iter().map(|name| self.backbone.region(name)))
    }

    /// The `autonomy` of all its nodes.
    pub async fn statuses(&self) -> Vec<Value> {
        let mut all = Vec::new();
        for site in self.sites() {
            all.push(autonomy(&site.relay_admin).await);
            all.push(autonomy(&site.edge_admin).await);
        }
        all
    }

    /// Returns when the nodes have noticed. Before that, a user tries a room whose bans are abroad.
    pub async fn close_border(&self) {
        eventually("the rooms' groups have formed", async || {
            let groups = self.backbone.api("/api/v1/groups").await;
            items(&groups).iter().all(|group| group["state"] == "whole")
        })
        .await;
        self.set_border("cut");
        self.is_cut_off.set(true);
        let url = format!(
            "{}/live/abroad/teacher.flv?token={}",
            self.sites()[0].http,
            self.school.teacher("abroad", "max")
        );
        let refusal = http::get(&url).await.unwrap().text().into_owned();
        assert!(refusal.contains("only other countries"), "{refusal}");
        eventually("no node has a controller", async || {
            self.statuses()
                .await
                .iter()
                .all(|it| it["has_controller"] == false)
        })
        .await;
        self.report("no node has a controller");
    }

    pub fn open_border(&self) {
        if self.is_cut_off.take() {
            self.set_border("restore");
        }
    }

    fn set_border(&self, verb: &str) {
        for inside in self.regions {
            for outside in ABROAD {
                self.backbone
                    .run_line(&format!("lab link {verb} {inside} {outside}"));
            }
        }
        self.report(&format!("border: {verb}"));
    }

    /// All nodes are down at the same time, so only their disks remember anything.
    pub async fn restart_all(&self) {
        let (edges, relays): (Vec<_>, Vec<_>) = self
            .sites()
            .into_iter()
            .map(|it| (it.edge, it.relay))
            .unzip();
        for nodes in [&edges, &relays] {
            join_all(nodes.iter().map(|node| stop(&self.backbone, node))).await;
        }
        for node in relays.iter().chain(&edges) {
            self.backbone.run_line(&format!("lab node restart {node}"));
        }
        self.report("all nodes have restarted");
    }

    pub fn report(&self, step: &str) {
        println!("{:.0?}: {step}", self.started.elapsed());
    }
}
