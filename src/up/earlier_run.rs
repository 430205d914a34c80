//! What the store knows of the nodes of an earlier run. They are all gone, and those of this run have certificates of a
//! new authority.

use longspan_api::{MembershipRequest, Node};
use longspan_command::{Outcome, failure::Kind, http::Api, local::data_dir::RunningUp};
use longspan_proto::ids::NodeId;

/// Takes nodes that are gone off the list, and lets those of this run in whose names were revoked.
pub async fn forget(running: &RunningUp, nodes: &[NodeId]) -> Outcome {
    let api = Api {
        base: format!("{}api/v1", running.dashboard),
        token: Some(running.admin_token.clone()),
        hint: "see its log",
        ..Api::default()
    };
    let reason = MembershipRequest {
        reason: "longspan up restarted".into(),
        owner: Some("longspan up".into()),
        // All its edges have the same directory.
        force: true,
        dry_run: false,
    };
    let change = async |node: &str, verb: &str| {
        let changed = api.send(&format!("/nodes/{node}/{verb}"), &reason).await;
        match changed {
            // The store does not know it, as in the first run.
            Err(failure) if failure.kind == Kind::NotFound => Ok(()),
            changed => changed.map(drop),
        }
    };
    for node in nodes {
        change(node, "unrevoke").await?;
    }
    for Node { info, .. } in api.read::<Vec<Node>>("/nodes").await? {
        if !nodes.contains(&info.id) {
            change(&info.id, "remove").await?;
        }
    }
    Ok(())
}
