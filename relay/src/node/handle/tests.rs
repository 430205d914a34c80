use std::{fs, path::Path, time::SystemTime};

use longspan_autonomy as autonomy;
use longspan_proto::{
    control::{Directory, Snapshot},
    version::{CURRENT, PREVIOUS},
};
use longspan_tls::authority::Authority;
use prost::Message;

use super::*;
use crate::node::{Config, Node};

/// An edge without controllers that keeps its state in `dir`.
async fn bind(dir: &Path) -> Node {
    let now = SystemTime::now();
    let ca = Authority::create(now).unwrap();
    let authority = Authority::open(&ca.certificate, &ca.key).unwrap();
    let own = authority.issue(&["edge".into()], None, now, Duration::from_secs(3_600));
    let own = own.unwrap();
    let identity = tls::Identity::Pem {
        ca: ca.certificate,
        cert: own.certificate,
        key: own.key,
    };
    let config = Config::new(
        "edge".parse().unwrap(),
        Role::Edge,
        "north".parse().unwrap(),
        "127.0.0.1:0".parse().unwrap(),
        identity,
    );
    let config = Config {
        data_dir: Some(dir.into()),
        threads: 0,
        ..config
    };
    Node::bind(config).await.unwrap()
}

fn snapshot(version: Version) -> autonomy::Input {
    autonomy::Input::Snapshot(Snapshot {
        is_whole: true,
        backbone_version: version.to_wire(),
        ..Snapshot::default()
    })
}

#[tokio::test]
async fn the_version_of_a_snapshot_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(bind(dir.path()).await.handle().backbone_version(), PREVIOUS);
    // The second one has the same digest, so only its confirmation is written.
    for version in [PREVIOUS, CURRENT] {
        let node = bind(dir.path()).await;
        node.shared.autonomy.handle(snapshot(version));
        assert_eq!(node.handle().backbone_version(), version);
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        node.run(shutdown).await;
        assert_eq!(bind(dir.path()).await.handle().backbone_version(), version);
    }
}

#[tokio::test]
async fn the_version_of_the_saved_directory_counts_if_it_is_higher() {
    let dir = tempfile::tempdir().unwrap();
    let directory = Directory {
        backbone_version: CURRENT.to_wire(),
        ..Directory::default()
    };
    fs::write(dir.path().join("directory.pb"), directory.encode_to_vec()).unwrap();
    let node = bind(dir.path()).await;
    node.shared.autonomy.handle(snapshot(PREVIOUS));
    assert_eq!(node.handle().backbone_version(), CURRENT);
    assert_eq!(
        node.handle().debug()["backbone_version"],
        CURRENT.to_string()
    );
}
