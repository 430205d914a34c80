//! Measures this edge's load, and checks that its public URL leads to it.

use std::{net::IpAddr, time::Duration};

use http::Request;
use longspan_clock::unix_seconds;
use longspan_http::{Client, Options};
use longspan_proto::control::EdgeLoad;
use longspan_telemetry::{cores, cpu_seconds};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{drain::Admission, rooms::Rooms};

const INTERVAL: Duration = Duration::from_secs(1);
/// Between two checks of a URL that answers. One that does not is checked after [`INTERVAL`], doubled up to this.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A URL that has answered is given up after this many failures in a row.
const MAX_FAILURES: u32 = 3;
/// The default capacity: 40 % of the WebRTC viewers that a core can serve.
const PARTICIPANTS_PER_CORE: f64 = 100.0;
/// The longest response to a check, in bytes.
const MAX_RESPONSE: usize = 1_024;

impl Rooms {
    /// Keeps the load that the node reports up to date. `url` is the edge's public one, and `media` gives the
    /// load of its viewers and publishers. Never returns.
    pub async fn report_load(&self, url: &str, max_members: usize, media: impl Fn() -> EdgeLoad) {
        let url_error = Mutex::new("it has not been checked yet".to_owned());
        let check = async {
            match self.steering.check_url {
                true => follow_url(url, self.node.id(), &self.admission, &url_error).await,
                false => url_error.lock().clear(),
            }
        };
        let limit = f64::from(media().max_viewers).min(max_members as f64);
        let by_default = (cores() * PARTICIPANTS_PER_CORE).min(limit * 0.8).max(1.0) as u32;
        let measure = async {
            let cores = cores();
            let mut before = (Instant::now(), cpu_seconds());
            loop {
                sleep(INTERVAL).await;
                let now = (Instant::now(), cpu_seconds());
                let cpu = (now.1 - before.1) / (now.0 - before.0).as_secs_f64() / cores;
                before = now;
                self.node.set_load(EdgeLoad {
                    url_error: url_error.lock().clone(),
                    capacity: self.steering.capacity_participants.unwrap_or(by_default),
                    ..self.load(media(), ((cpu * 100.0) as u32).min(100), max_members)
                });
                self.steering.credentials.lock().sweep(unix_seconds());
            }
        };
        tokio::join!(check, measure);
    }

    fn load(&self, media: EdgeLoad, cpu_percent: u32, max_members: usize) -> EdgeLoad {
        let (members, bps) = self.totals();
        let shares = [
            (u64::from(members), max_members as u64),
            (bps, self.steering.capacity_bps.unwrap_or(u64::MAX)),
        ];
        let percents = shares.map(|(used, limit)| (used * 100 / limit.max(1)).min(100) as u32);
        let now = self.steering.clock.now();
        EdgeLoad {
            sessions: media.sessions + members,
            bps,
            cpu_percent,
            busy_percent: (percents.into_iter())
                .fold(cpu_percent.max(media.busy_percent), u32::max),
            steers_afar: self.steering.remote_users.lock().are_many(now),
            ..media
        }
    }
}

/// Keeps `error` empty while the URL answers.
async fn follow_url(url: &str, edge: &str, admission: &Admission, error: &Mutex<String>) {
    let mut failures = 0;
    loop {
        // A load balancer sends the request to another edge then.
        while admission.is_leaving() && error.lock().is_empty() {
            sleep(INTERVAL).await;
        }
        let checked = timeout(CHECK_TIMEOUT, check(url, edge)).await;
        match checked.unwrap_or_else(|_| Err(format!("no response within {CHECK_TIMEOUT:?}"))) {
            Ok(()) => {
                if std::mem::take(&mut failures) >= MAX_FAILURES {
                    tracing::info!(url, "the public URL answers");
                }
                error.lock().clear();
            }
            Err(why) => {
                failures += 1;
                if failures == MAX_FAILURES {
                    tracing::warn!(
                        url,
                        why,
                        "no users are steered to this edge: it cannot reach its public URL (see steering.check_url)"
                    );
                }
                let mut error = error.lock();
                if failures >= MAX_FAILURES || !error.is_empty() {
                    *error = why;
                }
            }
        }
        let retry = failures
            .checked_sub(1)
            .map(|it| INTERVAL * 2u32.pow(it.min(4)));
        sleep(retry.unwrap_or(CHECK_INTERVAL).min(CHECK_INTERVAL)).await;
    }
}

/// Requests `/go/ping` as a user would: over a new connection, and with the system's CAs.
async fn check(url: &str, edge: &str) -> Result<(), String> {
    let request = Request::get(format!("{url}/go/ping")).body(String::new());
    let request = request.map_err(|error| error.to_string())?;
    let host = longspan_http::host(request.uri());
    if host.parse().is_ok_and(|it: IpAddr| it.is_unspecified()) {
        return Err("http.public_url is not set".into());
    }
    let client = Client::new(Options::default());
    let response = client.send(request).await.map_err(|why| why.to_string())?;
    let status = response.status();
    let body = longspan_http::read(response.into_body(), MAX_RESPONSE).await;
    let body = body.unwrap_or_default();
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    match json["edge"].as_str() {
        Some(found) if found == edge => Ok(()),
        Some(other) => Err(format!("it leads to the edge {other:?}")),
        None => Err(format!("it leads to no edge (status {status})")),
    }
}
