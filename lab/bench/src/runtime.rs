//! Runtimes beside the bench's own, for tasks that need other threads.

use longspan_command::{Failure, Outcome};
use longspan_lab::tun::Host;
use tokio::runtime::{Builder, Handle, Runtime};

/// Dropping it ends its tasks.
pub struct SideRuntime {
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl SideRuntime {
    pub fn start(builder: &mut Builder) -> Outcome<SideRuntime> {
        let runtime = builder.enable_all().build().map_err(Failure::failed)?;
        Ok(SideRuntime {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Its thread is in the network of an emulated host, and so are the sockets that its tasks open.
    pub fn on_host(host: &Host) -> Outcome<SideRuntime> {
        let start = || SideRuntime::start(Builder::new_multi_thread().worker_threads(1));
        host.enter(start).map_err(Failure::failed)?
    }

    /// Runs a task and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Outcome<T> {
        self.handle.spawn(task).await.map_err(Failure::failed)
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for SideRuntime {
    /// Does not wait for its tasks: blocking is not allowed inside another runtime.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
