//! Further controllers beside that of `up`, over one etcd.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
};

use longspan_tests::{etcd::Etcd, eventually_blocking, free_address, http, process::Process};
use serde_json::Value;

use super::{backbone::Backbone, command::binary};

pub const TOKEN: &str = "0123456789abcdef";

/// A controller beside the one of `up`.
pub struct Controller {
    pub id: String,
    grpc: SocketAddr,
    pub http: SocketAddr,
    pub admin: SocketAddr,
}

impl Controller {
    pub fn plan(id: &str) -> Controller {
        Controller {
            id: id.to_owned(),
            grpc: free_address(),
            http: free_address(),
            admin: free_address(),
        }
    }

    pub fn start(&self, folder: &Path, etcd: &str, env: &[(&str, &str)]) -> Process {
        std::fs::write(folder.join("token"), TOKEN).expect("written");
        let file = folder.join(format!("{}.toml", self.id));
        let Controller {
            id,
            grpc,
            http,
            admin,
        } = self;
        let config = format!(
            "[controller]\nid = \"{id}\"\ngrpc_listen = \"{grpc}\"\nhttp_listen = \"{http}\"\n\
             [store]\nkind = \"etcd\"\nendpoints = [\"{etcd}\"]\n\
             [admin]\nlisten = \"{admin}\"\ntoken_file = \"token\"\n[log]\nlevel = \"warn\"\n"
        );
        std::fs::write(&file, config).expect("written");
        let mut command = Command::new(binary());
        command.args(["controller", "--config"]).arg(&file);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.envs(env.iter().copied());
        Process::spawn(id, &mut command)
    }

    /// The API's answer, if a leader gives one.
    pub async fn leads(&self, path: &str) -> Option<Value> {
        let url = format!("http://{}{path}", self.http);
        let answer = http::get_as(&url, Some(TOKEN)).await.ok()?;
        (answer.status == 200).then(|| answer.json())
    }
}

/// Starts `up`, whose controller leads, and the others. Nodes know only the others, which redirect them to the leader.
pub fn start(
    etcd: &Etcd,
    folder: &Path,
    others: &[Controller],
    regions: &str,
) -> (Backbone, Vec<Process>) {
    start_with(etcd, folder, others, regions, &[])
}

/// The same with further settings for all.
pub fn start_with(
    etcd: &Etcd,
    folder: &Path,
    others: &[Controller],
    regions: &str,
    env: &[(&str, &str)],
) -> (Backbone, Vec<Process>) {
    let urls: Vec<_> = others
        .iter()
        .map(|it| format!("http://{}", it.grpc))
        .collect();
    std::thread::scope(|scope| {
        let begun = scope.spawn(|| {
            eventually_blocking("a leader", || {
                etcd.keys().iter().any(|key| key.ends_with("/election"))
            });
            others
                .iter()
                .map(|it| it.start(folder, &etcd.client, env))
                .collect()
        });
        let args = ["--no-sample", "--profile", "clean", "--regions", regions];
        let backbone = Backbone::start_with(
            &[&args[..], &["--etcd", &etcd.client]].concat(),
            &[env, &[("LONGSPAN_CONTROLLER_URLS", &urls.join(","))]].concat(),
        );
        (backbone, begun.join().expect("controllers start"))
    })
}
