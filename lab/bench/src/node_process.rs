//! Servers that a bench runs as processes of their own, so that their CPU time and memory can be measured apart from
//! the load: hidden commands of this program, or other programs.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use axum::{Router, http::StatusCode, routing::get};
use longspan_command::{
    Failure, Outcome, Role,
    local::{
        child::{Child, Spec},
        nodes::Nodes,
        ports::AnyPorts,
    },
    signals::Signals,
};
use longspan_proto::ids::NodeId;
use serde::{Serialize, de::DeserializeOwned};
use tempfile::TempDir;
use tokio::net::TcpListener;

/// Dropping it kills the processes and removes their files.
pub struct Processes {
    pub nodes: Nodes,
    pub ports: AnyPorts,
    pub folder: TempDir,
}

impl Processes {
    pub fn new() -> Outcome<Processes> {
        Ok(Processes {
            nodes: Nodes::default(),
            ports: AnyPorts::reserve()?,
            folder: tempfile::tempdir().map_err(Failure::failed)?,
        })
    }

    /// Starts `longspan-bench VERB`, which calls [`read`] and [`serve`], and waits until it listens.
    pub async fn start(&mut self, name: &str, verb: &str, spec: &impl Serialize) -> Outcome<Child> {
        let admin = self.ports.take()?;
        let file = self.folder.path().join(format!("{name}.json"));
        let text = serde_json::to_vec(&(admin, spec)).map_err(Failure::failed)?;
        fs::write(&file, text).map_err(Failure::failed)?;
        self.nodes.spawn(Spec {
            role: Some(Role::Relay),
            args: vec![verb.into(), "--spec".into(), file.into()],
            ..self.spec(name, admin)?
        })?;
        self.nodes.wait(name, "/healthz").await?;
        self.nodes.find(name)
    }

    /// Starts another program with the command's arguments, and waits until it accepts TCP connections at `address`.
    pub async fn start_peer(
        &self,
        name: &str,
        command: &std::process::Command,
        address: SocketAddr,
    ) -> Outcome<Child> {
        const START_TIMEOUT: Duration = Duration::from_secs(10);
        const POLL_INTERVAL: Duration = Duration::from_millis(50);

        self.nodes.spawn(Spec {
            program: command.get_program().into(),
            args: command.get_args().map(Into::into).collect(),
            ..self.spec(name, address)?
        })?;
        let (child, what) = (self.nodes.find(name)?, format!("{name} listens"));
        let connect = async || {
            let connected = tokio::net::TcpStream::connect(address).await;
            connected.map_err(|why| format!("{why}; {}", child.last_log_line()))
        };
        crate::wait::retry(START_TIMEOUT, POLL_INTERVAL, &what, connect).await?;
        Ok(child)
    }

    fn spec(&self, name: &str, admin: SocketAddr) -> Outcome<Spec> {
        let id = NodeId::new(name).map_err(Failure::failed)?;
        let log = self.folder.path().join(format!("{name}.log"));
        Ok(Spec::new(id, admin, log))
    }
}

/// In the process: the address for [`serve`], and its specification.
pub fn read<T: DeserializeOwned>(file: &Path) -> Outcome<(SocketAddr, T)> {
    let read = || std::io::Result::Ok(serde_json::from_slice(&fs::read(file)?)?);
    read().map_err(|why| Failure::failed(format!("{}: {why}", file.display())))
}

/// In the process: serves `/healthz` and `/readyz` until standard input ends, so that it cannot outlive its parent.
pub async fn serve(
    admin: SocketAddr,
    is_ready: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Outcome {
    let ready = move || {
        std::future::ready(match is_ready() {
            true => (StatusCode::OK, "ready"),
            false => (StatusCode::SERVICE_UNAVAILABLE, "it is not connected"),
        })
    };
    let router = Router::new()
        .route("/healthz", get("ok"))
        .route("/readyz", get(ready));
    let listener = TcpListener::bind(admin).await.map_err(Failure::failed)?;
    tokio::spawn(axum::serve(listener, router).into_future());
    Signals::at_terminal(true)?.stop().await;
    Ok(())
}
