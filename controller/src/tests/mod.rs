//! The whole controller over real gRPC and HTTP, with mock nodes.

mod actions;
mod atomicity;
mod changes;
mod enrolment;
mod ephemeral;
mod faulty_store;
mod groups;
mod history;
mod membership;
mod node;
mod pages;
mod platform;
mod recordings;
mod sessions;
mod stream_keys;
mod system {
    mod expiry;
    mod outage;
    mod takeover;
}
#[path = "../../store/src/test_etcd.rs"]
#[expect(dead_code, reason = "the store's own tests use the rest")]
pub mod test_etcd;
mod tls;
mod version;
mod webhooks;

use longspan_store::{Error, Store, etcd};
use longspan_tests::{eventually, http::Request, within};
use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{
    BindError, Config, Controller, EtcdConfig, Limits, Ready, StoreConfig, Tls, driver::Handle,
};

const TOKEN: &str = "an-admin-token-of-tests";

/// A running controller. Dropping it stops it.
struct Running {
    grpc: String,
    http: String,
    ready: Ready,
    handle: Handle,
    /// The file of its embedded store.
    file: Option<std::path::PathBuf>,
    shutdown: CancellationToken,
    task: Option<JoinHandle<()>>,
    /// An embedded store's folder.
    _data: Option<tempfile::TempDir>,
}

impl Running {
    fn config(id: &str, store: StoreConfig) -> Config {
        let any = (Ipv4Addr::LOCALHOST, 0).into();
        Config {
            id: id.parse().unwrap(),
            grpc_listen: any,
            grpc_url: None,
            http_url: None,
            http_listen: any,
            https_listen: None,
            store,
            snapshots: None,
            history_file: "/nonexistent/history.redb".into(),
            tls: None,
            admin_token: TOKEN.into(),
            clear_leases: false,
            ticket_secret: None,
            encryption_key: None,
            shared: Default::default(),
            enrolment: None,
            limits: Limits {
                lease_ttl: Duration::from_secs(2),
                election_ttl: Duration::from_secs(2),
                store_timeout: Duration::from_secs(1),
                // So that a stream's generations count from 1.
                snapshot_max_age: Duration::ZERO,
                ..Limits::default()
            },
        }
    }

    async fn embedded() -> Running {
        Running::embedded_with(|_| ()).await
    }

    /// A stream's generations count from 1, and no change waits for relays.
    async fn without_autonomy() -> Running {
        Running::embedded_with(|config| config.limits.snapshot_max_age = Duration::ZERO).await
    }

    async fn embedded_with(change: impl FnOnce(&mut Config)) -> Running {
        Running::on(None, change).await
    }

    /// Without `store` it has an embedded one of its own.
    async fn on(store: Option<Arc<dyn Store>>, change: impl FnOnce(&mut Config)) -> Running {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("store.redb");
        let mut config = Running::config("controller-1", StoreConfig::Embedded { path });
        // Most of the tests' nodes send no heartbeats, and only the tests of etcd need short timeouts.
        config.limits = Limits {
            lease_ttl: Duration::from_secs(600),
            ..Limits::default()
        };
        change(&mut config);
        let mut running = Running::begin_on(store, config).await;
        running._data = Some(data);
        running.ready().await
    }

    /// Starts it, and waits until it is ready.
    async fn start(config: Config) -> Running {
        Running::begin(config).await.ready().await
    }

    async fn ready(mut self) -> Running {
        within("it is ready", self.ready.wait()).await;
        assert_eq!(self.ready.check(), Ok(()));
        self
    }

    async fn begin(config: Config) -> Running {
        Running::begin_on(None, config).await
    }

    async fn begin_on(store: Option<Arc<dyn Store>>, config: Config) -> Running {
        let file = match &config.store {
            StoreConfig::Embedded { path } => Some(path.clone()),
            StoreConfig::Etcd(_) => None,
        };
        let controller = Controller::bind_with(config, store)
            .await
            .expect("it binds");
        let shutdown = CancellationToken::new();
        Running {
            grpc: format!("http://{}", controller.grpc_addr()),
            http: format!("http://{}", controller.http_addr()),
            ready: controller.ready(),
            handle: controller.handle(),
            file,
            task: Some(tokio::spawn(controller.run(shutdown.clone()))),
            shutdown,
            _data: None,
        }
    }

    async fn stop(mut self) {
        self.shutdown.cancel();
        let task = self.task.take().expect("it runs");
        within("it stops", task).await.expect("it ends well");
        let file = self.file.as_ref().and_then(|path| path.canonicalize().ok());
        drop(self);
        // The store closes its file after its last handle has been dropped.
        let is_open = |file| {
            let mut open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            open.any(|it| it.path().read_link().ok().as_ref() == Some(file))
        };
        let closed = async {
            while file.as_ref().is_some_and(is_open) {
                tokio::task::yield_now().await;
            }
        };
        within("closed", closed).await;
    }

    /// GET on the operator API.
    async fn get(&self, path: &str) -> serde_json::Value {
        let (status, body) = self.get_as(path, Some(TOKEN)).await;
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|e| panic!("{path}: {e}: {body}"))
    }

    async fn get_as(&self, path: &str, token: Option<&str>) -> (u16, String) {
        self.ask("GET", path, token, "").await
    }

    /// POST on the operator API.
    async fn post(&self, path: &str, body: serde_json::Value) -> (u16, serde_json::Value) {
        let body = body.to_string();
        let (status, body) = self.ask("POST", path, Some(TOKEN), &body).await;
        let json = serde_json::from_str(&body);
        (
            status,
            json.unwrap_or_else(|e| panic!("{path}: {e}: {body}")),
        )
    }

    async fn ask(
        &self,
        method: &str,
        path: &str,
        token: Option<&str>,
        body: &str,
    ) -> (u16, String) {
        let request = Request::new(method, &format!("{}{path}", self.http));
        let answer = request.bearer(token).body(body).send().await.unwrap();
        (answer.status, answer.text().into())
    }

    /// Repeats a GET until the answer is as expected.
    async fn until(
        &self,
        path: &str,
        right: impl Fn(&serde_json::Value) -> bool,
    ) -> serde_json::Value {
        eventually(path, async || match self.get(path).await {
            value if right(&value) => Ok(value),
            value => Err(value),
        })
        .await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

#[tokio::test]
async fn invalid_configurations_are_refused_at_start() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("store.redb");
    let base = || Running::config("c", StoreConfig::Embedded { path: path.clone() });
    let cases: Vec<(Config, Vec<&str>)> = vec![
        (
            Config {
                http_listen: taken.local_addr().unwrap(),
                ..base()
            },
            vec![&port, "HTTP", "in use"],
        ),
        (
            Config {
                grpc_listen: taken.local_addr().unwrap(),
                ..base()
            },
            vec![&port, "gRPC", "in use"],
        ),
        (
            Config {
                grpc_listen: "0.0.0.0:0".parse().unwrap(),
                ..base()
            },
            vec!["0.0.0.0:0", "certificates", "loopback"],
        ),
        (
            Config {
                admin_token: "short".into(),
                ..base()
            },
            vec!["admin token", "5 bytes", "16"],
        ),
        (
            Config {
                store: StoreConfig::Embedded {
                    path: data.path().join("no/such/folder"),
                },
                ..base()
            },
            vec!["no/such/folder"],
        ),
        (
            Config {
                store: StoreConfig::Etcd(EtcdConfig::open_to_all(vec!["etcd:2379".into()])),
                ..base()
            },
            vec!["etcd:2379", "http://"],
        ),
        (
            Config {
                tls: Some(Tls {
                    ca: b"x".to_vec(),
                    cert: b"x".to_vec(),
                    key: b"x".to_vec(),
                }),
                ..base()
            },
            vec!["certificates"],
        ),
    ];
    for (config, words) in cases {
        let result: BindError = Controller::bind(config).await.err().expect("refused");
        let result = result.to_string();
        for word in words {
            assert!(result.contains(word), "{word:?} is missing in {result:?}");
        }
    }
}
