//! What the store knows of the nodes of an earlier run. They are all gone, and those of this run have certificates of a
//! new authority.

use longspan_command::{Outcome, failure::Kind, http::Api, local::data_dir::RunningUp, output};
use longspan_proto::ids::NodeId;
use serde_json::json;

/// Takes nodes that are gone off the list, and lets those of this run in whose names were revoked.
pub async fn forget(running: &RunningUp, nodes: &[NodeId]) -> Outcome {
    let api = Api {
        base: format!("{}api/v1", running.dashboard),
        socket: None,
        token: Some(running.admin_token.clone()),
        hint: "see its log",
    };
    let reason = json!({ "reason": "longspan up restarted", "owner": "longspan up" });
    let change = async |node: &str, verb: &str| {
        let changed = api.post(&format!("/nodes/{node}/{verb}"), &reason).await;
        match changed {
            // The store does not know it, as in the first run.
            Err(failure) if failure.kind == Kind::NotFound => Ok(()),
            changed => changed.map(drop),
        }
    };
    for node in nodes {
        change(node, "unrevoke").await?;
    }
    for node in output::items(api.get("/nodes").await?) {
        if let Some(id) = node["id"]
            .as_str()
            .filter(|id| !nodes.iter().any(|node| node.as_str() == *id))
        {
            change(id, "remove").await?;
        }
    }
    Ok(())
}
