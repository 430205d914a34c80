//! The processes of an etcd cluster.

use std::{net::SocketAddr, path::Path};

use longspan_command::local::child::Spec;
use longspan_proto::ids::NodeId;

pub struct Etcd<'a> {
    pub binary: &'a Path,
    pub no_fsync: bool,
}

impl Etcd<'_> {
    /// A member for each pair of addresses: that for clients, and that for the other members.
    pub fn members(&self, dir: &Path, addresses: &[(SocketAddr, SocketAddr)]) -> Vec<Spec> {
        let members = || addresses.iter().enumerate();
        let all = members().map(|(n, (_, peer))| format!("etcd-{n}=http://{peer}"));
        let all = all.collect::<Vec<_>>().join(",");
        let specs = members().map(|(n, (client, peer))| {
            let id = NodeId::new(&format!("etcd-{n}")).expect("a name");
            let log = dir.join(format!("{id}.log"));
            let mut args = vec![
                format!("--name={id}"),
                format!("--data-dir={}/{id}", dir.display()),
                format!("--initial-cluster={all}"),
                format!("--listen-client-urls=http://{client}"),
                format!("--advertise-client-urls=http://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
            ];
            args.extend(self.no_fsync.then(|| "--unsafe-no-fsync".to_owned()));
            Spec {
                program: self.binary.to_owned(),
                args: args.into_iter().map(Into::into).collect(),
                ..Spec::new(id, *client, log)
            }
        });
        specs.collect()
    }
}

/// The members' URLs for clients.
pub fn urls(members: &[Spec]) -> Vec<String> {
    let url = |member: &Spec| format!("http://{}", member.admin);
    members.iter().map(url).collect()
}
