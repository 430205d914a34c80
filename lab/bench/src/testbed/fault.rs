//! Injects faults into a testbed, and repairs them.

use longspan_command::Outcome;
use longspan_lab::world::Change;
use longspan_proto::ids::NodeId;

use super::Testbed;

pub enum Fault {
    /// SIGKILL. The repair starts the process again.
    Kill(NodeId),
    /// SIGSTOP.
    Freeze(NodeId),
    Links(Vec<Change>),
}

impl Testbed {
    /// The fault that drops all packets between a region or a host and the other regions.
    pub fn isolation(&self, name: &str) -> Fault {
        let others = self
            .regions()
            .iter()
            .filter(|region| region.as_str() != name);
        Fault::Links(others.map(|region| Change::cut(name, region)).collect())
    }

    pub async fn inject(&self, fault: &Fault) -> Outcome {
        match fault {
            Fault::Kill(id) => self.backbone.nodes.kill(id).await,
            Fault::Freeze(id) => self.backbone.nodes.freeze(id, true).await,
            Fault::Links(changes) => changes.iter().try_for_each(|change| self.change(change)),
        }
    }

    /// Does not wait until the nodes are ready or connected again.
    pub async fn repair(&self, fault: &Fault) -> Outcome {
        match fault {
            Fault::Kill(id) => self.backbone.nodes.respawn(id).await,
            Fault::Freeze(id) => self.backbone.nodes.freeze(id, false).await,
            Fault::Links(changes) => changes.iter().try_for_each(|change| {
                self.change(&Change {
                    fault: None,
                    ..change.clone()
                })
            }),
        }
    }
}
