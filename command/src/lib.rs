//! What `longspan` and `longspan-bench` share: how a command fails and prints, the client of the operator API, and
//! [`local`], a backbone whose nodes are processes on this machine.

pub mod context;
pub mod failure;
pub mod http;
pub mod installed;
pub mod jwt_keys;
pub mod lab;
pub mod local;
pub mod open_files;
pub mod output;
pub mod role;
pub mod signals;
pub mod text_file;

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::runtime::Runtime;

pub use context::{Context, Watch};
pub use failure::{Failure, Kind, Outcome};
pub use output::Format;
pub use role::Role;

/// How long a command waits at its end for calls to file systems. Those to a network file system may never return.
const FILE_CALLS: Duration = Duration::from_secs(10);

/// Runs an asynchronous command to its end, in a runtime of its own.
pub fn block_on<T>(command: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let (command, mut outcome) = (Box::pin(command), None);
    run(Box::pin(async { outcome = Some(command.await) }))?;
    outcome.expect("the command has ended")
}

/// Not generic, so that Tokio's `block_on` is compiled once.
fn run(command: LocalBoxFuture<()>) -> Outcome {
    let runtime = Runtime::new().map_err(Failure::failed)?;
    runtime.block_on(command);
    runtime.shutdown_timeout(FILE_CALLS);
    Ok(())
}
