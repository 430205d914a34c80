//! Starts a backbone from a [`Plan`]: on loopback, or on the hosts of an emulated network.

use super::{
    child::Spec,
    data_dir::DataDir,
    files::{self, Options},
    nodes::Nodes,
    pki::Authority,
    plan::Plan,
};
use crate::{Outcome, Role, http::Api};

/// A backbone's files and processes. Dropping it kills the processes.
pub struct Backbone {
    /// The processes that were started.
    pub nodes: Nodes,
    /// How each node is started. Until then its binary, host and settings can be changed here.
    pub specs: Vec<Spec>,
    /// All names and addresses.
    pub plan: Plan,
    /// Where further nodes reach the controllers.
    pub controller_urls: Vec<String>,
    /// Signs the certificates of further nodes.
    pub authority: Authority,
    /// The token of the operator API.
    pub token: String,
    /// Has all files.
    pub dir: DataDir,
}

impl Backbone {
    /// Writes the files, and starts nothing yet.
    pub fn create(dir: DataDir, plan: Plan, options: &Options<'_>) -> Outcome<Backbone> {
        let (token, authority) = files::write(&dir, &plan, options)?;
        let nodes = plan.nodes().into_iter();
        let specs =
            nodes.map(|(id, role, _, admin)| Spec::node(id.clone(), role, admin, &dir.node(id)));
        Ok(Backbone {
            nodes: Nodes::default(),
            specs: specs.collect(),
            controller_urls: options.controller_urls(&plan),
            plan,
            authority,
            token,
            dir,
        })
    }

    /// Starts one controller after another, so that the first is the leader. Returns when all are ready.
    pub async fn start_controllers(&self) -> Outcome {
        for controller in self.specs_of(Role::Controller) {
            self.nodes.start("controller", vec![controller]).await?;
        }
        Ok(())
    }

    /// Starts the relays and then the edges. Returns when all are ready.
    pub async fn start_nodes(&self) -> Outcome {
        let [relays, edges] = [Role::Relay, Role::Edge].map(|role| self.specs_of(role));
        self.nodes.start("relays", relays).await?;
        self.nodes.start("edges", edges).await
    }

    /// The operator API of the controller with this index.
    pub fn api(&self, controller: usize) -> Api {
        Api {
            base: format!("http://{}/api/v1", self.plan.controllers[controller].http),
            token: Some(self.token.clone()),
            hint: "the controller does not respond",
            ..Api::default()
        }
    }

    /// The nodes of a role, in the order of the plan.
    pub fn specs_of(&self, role: Role) -> Vec<Spec> {
        let of_role = self.specs.iter().filter(|spec| spec.role == Some(role));
        of_role.cloned().collect()
    }
}
