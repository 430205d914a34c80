//! The testbed with its edges and their users, and the faults of edges.

use std::time::Duration;

use longspan_command::{Failure, Outcome, http, local::plan};
use longspan_lab::{matrix::Matrix, world::Everywhere};
use serde_json::Value;

use super::{Args, Fault};
use crate::{
    runtime::SideRuntime,
    testbed::{self, EdgePlacement, Site, Testbed, TestbedConfig, edge_host},
};

/// One-way delay between a user and the nearest edge: a home connection and its provider.
pub(super) const ACCESS_DELAY: Duration = Duration::from_millis(15);
/// Time limit until an edge drops a stream without viewers.
const COLD_TIMEOUT: Duration = Duration::from_secs(40);
/// Time limit for an HTTP request to an edge.
const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

/// Edges and their users, by the index of their region in `--regions`.
pub(super) struct Edges {
    pub(super) testbed: Testbed,
}

impl Edges {
    pub(super) async fn start(args: &Args) -> Outcome<Edges> {
        let matrix = Matrix::bundled();
        let regions = plan::regions(&args.regions, &matrix)?;
        let testbed = Testbed::start(TestbedConfig {
            matrix,
            everywhere: Everywhere::named(&args.profile).map_err(Failure::usage)?,
            regions,
            edges: EdgePlacement::OwnHost {
                access: ACCESS_DELAY,
            },
            seed: args.seed,
        });
        Ok(Edges {
            testbed: testbed.await?,
        })
    }

    pub(super) fn len(&self) -> usize {
        self.testbed.sites.len()
    }

    /// Runs tasks in the network of a region's users.
    pub(super) fn users(&self, at: usize) -> Outcome<&SideRuntime> {
        self.site(at).users()
    }

    /// HTTP address of an edge.
    pub(super) fn http(&self, at: usize) -> String {
        self.site(at).area.edge.http.to_string()
    }

    /// RTMP address of an edge.
    pub(super) fn rtmp(&self, at: usize) -> String {
        self.site(at).area.edge.rtmp.to_string()
    }

    /// The fault at an edge.
    pub(super) fn fault(&self, fault: Fault, at: usize) -> testbed::Fault {
        let area = &self.site(at).area;
        match fault {
            Fault::Kill => testbed::Fault::Kill(area.edge.id.clone()),
            Fault::Blackhole => self.testbed.isolation(&edge_host(&area.region)),
        }
    }

    /// Waits until the edge has dropped the stream of the room.
    pub(super) async fn wait_cold(&self, at: usize, room: &str) -> Outcome {
        let url = format!("http://{}/rooms/{room}", self.http(at));
        let is_cold = async || {
            let url = url.clone();
            let request = async move {
                http::request(hyper::Method::GET, &url, None, None, HTTP_TIMEOUT).await
            };
            let answer = self.site(at).runtime.run(request).await.flatten();
            let answer = answer.map_err(|why| why.to_string())?;
            let room: Value =
                serde_json::from_slice(&answer.body).map_err(|why| why.to_string())?;
            match room["streams"][0]["path"].is_null() {
                true => Ok(()),
                false => Err(format!("room state: {room}")),
            }
        };
        let what = format!("{} is cold", self.site(at).area.edge.id);
        self.testbed.until(COLD_TIMEOUT, &what, is_cold).await
    }

    fn site(&self, at: usize) -> &Site {
        &self.testbed.sites[at]
    }
}
