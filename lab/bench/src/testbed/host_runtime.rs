//! Runs tasks of this process in the network of an emulated host: its threads have joined the host's network
//! namespace, and so do the sockets that they open.

use std::future::Future;

use longspan_command::{Failure, Outcome};
use longspan_lab::tun::Host;
use tokio::{runtime::Runtime, task::JoinHandle};

/// A runtime in the network of one host. Dropping it ends its tasks.
pub struct HostRuntime {
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    handle: tokio::runtime::Handle,
}

impl HostRuntime {
    pub(super) fn start(host: &Host) -> Outcome<HostRuntime> {
        let runtime = host
            .enter(|| {
                tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(1)
                    .enable_all()
                    .build()
            })
            .map_err(Failure::failed)?
            .map_err(Failure::failed)?;
        Ok(HostRuntime {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Runs a task in the host's network and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Outcome<T> {
        self.spawn(task).await.map_err(Failure::failed)
    }

    /// Starts a task in the host's network.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn(task)
    }

    /// For `JoinSet::spawn_on`.
    pub fn handle(&self) -> &tokio::runtime::Handle {
        &self.handle
    }
}

impl Drop for HostRuntime {
    /// Does not wait for its tasks: blocking is not allowed inside another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
