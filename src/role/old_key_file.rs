//! Deletes the unencrypted copy of the controllers' key file that an edge of `release_0_9` has kept.

use std::{fs, io, path::PathBuf, time::Duration};

use longspan_proto::version::CURRENT;
use longspan_relay::node::Handle;

use crate::config;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The copy, in the layout that `join` writes. A file elsewhere may be an operator's only one, and is left alone.
pub fn find(edge: &config::Edge) -> Option<PathBuf> {
    let copy = edge
        .relay
        .data
        .dir
        .as_ref()?
        .with_file_name("jwt-keys.toml");
    let is_copy = edge.auth.renew && edge.auth.jwt_keys.as_ref() == Some(&copy);
    let is_controllers = copy.with_file_name("admin-token").exists();
    (is_copy && !is_controllers && copy.exists()).then_some(copy)
}

/// Waits for the backbone's version, because a rollback needs the file.
pub async fn delete(file: PathBuf, node: Handle) {
    while node.backbone_version() < CURRENT {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    match fs::remove_file(&file) {
        Err(why) if why.kind() != io::ErrorKind::NotFound => {
            let warning = format!(
                "cannot delete {}, which has unencrypted secrets and is no longer used: {why}; delete it and restart the edge",
                file.display()
            );
            node.set_warning("old key file", Some(warning));
        }
        _ => tracing::info!(file = %file.display(), "deleted the unused copy of the key file"),
    }
}
