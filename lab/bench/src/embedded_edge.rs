//! An edge's forwarding node inside this process, at which a bench publishes and subscribes.

use longspan_command::{Failure, Outcome};
use longspan_relay::node::{Config, Handle, Node};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Dropping it stops it.
pub struct Edge {
    pub handle: Handle,
    _running: DropGuard,
}

impl Edge {
    /// It runs on the caller's runtime.
    pub async fn start(config: Config) -> Outcome<Edge> {
        let node = Node::bind(config).await.map_err(Failure::failed)?;
        let (handle, shutdown) = (node.handle(), CancellationToken::new());
        tokio::spawn(node.run(shutdown.clone()));
        Ok(Edge {
            handle,
            _running: shutdown.drop_guard(),
        })
    }
}
