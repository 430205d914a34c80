//! etcd as operators run it: with certificates and users, beside others, and restored from a backup.

use std::{
    fs,
    process::Command,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use etcd_client::{Certificate, Client, ConnectOptions, Identity, Permission, TlsOptions};
use longspan_tls::authority::{Authority, Pair};
use tempfile::TempDir;

use crate::etcd::{Access, Etcd, EtcdConfig, Fault, Pem};
use crate::{Error, Store, Txn, Write, test_etcd};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A client recovers, or reports why it cannot, within a few calls.
const RECOVERY_DEADLINE: Duration = CALL_TIMEOUT.saturating_mul(4);
const PREFIX: &str = "/school";

/// An operator's certificates, in files for etcd.
struct Certificates {
    folder: TempDir,
    ca: String,
    authority: Authority,
}

impl Certificates {
    fn new() -> Certificates {
        let Pair { certificate, key } = Authority::create(SystemTime::now()).unwrap();
        let made = Certificates {
            folder: tempfile::tempdir().unwrap(),
            authority: Authority::open(&certificate, &key).unwrap(),
            ca: certificate,
        };
        fs::write(made.file("ca.pem"), &made.ca).unwrap();
        made
    }

    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).to_str().unwrap().to_owned()
    }

    fn issue(&self, name: &str) -> Pair {
        let day = Duration::from_secs(24 * 3_600);
        let names = [name.to_owned()];
        self.authority
            .issue(&names, None, SystemTime::now(), day)
            .unwrap()
    }

    /// etcd with a certificate for `host`, which asks its clients for one.
    async fn start(&self, program: &str, host: &str) -> test_etcd::Server {
        let Pair { certificate, key } = self.issue(host);
        let [cert_file, key_file] = ["server.pem", "server.key"].map(|name| self.file(name));
        fs::write(&cert_file, certificate).unwrap();
        fs::write(&key_file, key).unwrap();
        let ca_file = self.file("ca.pem");
        let options = [
            &["--cert-file", &cert_file, "--key-file", &key_file][..],
            &["--trusted-ca-file", &ca_file, "--client-cert-auth"],
        ];
        test_etcd::Server::start_secure(program, &options.concat(), self.access()).await
    }

    /// What opens it.
    fn access(&self) -> Access {
        let Pair { certificate, key } = self.issue("controller-1");
        Access {
            ca: Some(pem(&self.ca, "etcd-ca.pem")),
            identity: Some((pem(&certificate, "controller.pem"), key)),
            user: None,
        }
    }
}

fn pem(text: &str, file: &str) -> Pem {
    Pem {
        text: text.to_owned(),
        file: file.into(),
    }
}

/// Only user `longspan` may use what is below the prefix.
async fn add_users(server: &test_etcd::Server, access: &Access, password: &str) -> Client {
    let mut root = raw(server, access, None).await;
    root.role_add("school").await.unwrap();
    let allowed = Permission::read_write(format!("{PREFIX}/longspan/")).with_prefix();
    root.role_grant_permission("school", allowed).await.unwrap();
    for (user, password, role) in [("root", "r00t", "root"), ("longspan", password, "school")] {
        root.user_add(user, password, None).await.unwrap();
        root.user_grant_role(user, role).await.unwrap();
    }
    root.auth_enable().await.unwrap();
    raw(server, access, Some(("root", "r00t"))).await
}

/// The operator's own client.
async fn raw(server: &test_etcd::Server, access: &Access, user: Option<(&str, &str)>) -> Client {
    let mut options = ConnectOptions::new();
    if let (Some(ca), Some((chain, key))) = (&access.ca, &access.identity) {
        let tls = TlsOptions::new()
            .ca_certificate(Certificate::from_pem(&ca.text))
            .identity(Identity::from_pem(&chain.text, key));
        options = options.with_tls(tls);
    }
    if let Some((name, password)) = user {
        options = options.with_user(name, password);
    }
    let client = Client::connect([server.endpoint()], Some(options)).await;
    client.expect("etcd answers")
}

async fn open(endpoint: &str, access: Access) -> Etcd {
    let config = EtcdConfig {
        prefix: PREFIX.into(),
        access: Arc::new(move || Ok(access.clone())),
        ..EtcdConfig::open_to_all(vec![endpoint.into()])
    };
    Etcd::open(config, CALL_TIMEOUT)
        .await
        .expect("valid settings")
}

fn put(key: &str, value: &str) -> Txn {
    let write = Write::Put {
        key: key.into(),
        value: value.into(),
        lease: None,
    };
    Txn {
        compares: Vec::new(),
        writes: vec![write],
    }
}

const KEY: &str = "/longspan/v1/a";

#[tokio::test]
async fn certificates_users_and_a_prefix_open_it() {
    for program in test_etcd::programs() {
        let certificates = Certificates::new();
        let mut server = certificates.start(&program, "127.0.0.1").await;
        let mut access = certificates.access();
        let mut root = add_users(&server, &access, "pass word").await;
        access.user = Some(("longspan".into(), "pass word".into()));
        let store = open(&server.endpoint(), access.clone()).await;
        assert_eq!(store.try_out().await, []);
        let first = store.commit(put(KEY, "1")).await.unwrap();
        let mut watch = store.watch("/longspan/v1/", first);
        assert_eq!(watch.next().await.unwrap().revision, first);
        let found = root.get(format!("{PREFIX}{KEY}"), None).await.unwrap();
        assert_eq!(found.kvs()[0].value(), b"1");
        let read = store.read("/longspan/v1/", None).await.unwrap();
        assert_eq!(&*read.entries[0].key, KEY);

        // It forgets its tokens when it restarts.
        server.sign_in("root", "r00t");
        server.kill();
        server.run();
        server.answers().await;
        store.grant(7, Duration::from_secs(60)).await.unwrap();
        store.keep_alive(7).await.unwrap();
        let second = store.commit(put(KEY, "2")).await.unwrap();
        let batch = tokio::time::timeout(RECOVERY_DEADLINE, watch.next()).await;
        assert_eq!(batch.expect("in time").unwrap().revision, second);
        store.revoke(7).await.unwrap();

        let refused = store.read("/other", None).await.unwrap_err().to_string();
        for word in [&*server.endpoint(), "\"longspan\"", "/school/longspan/"] {
            assert!(refused.contains(word), "{word} is missing in {refused}");
        }
    }
}

#[tokio::test]
async fn replaced_certificates_and_passwords_need_no_restart() {
    let program = &test_etcd::programs()[0];
    let certificates = Certificates::new();
    let mut server = certificates.start(program, "127.0.0.1").await;
    let mut access = certificates.access();
    let root = add_users(&server, &access, "old").await;
    access.user = Some(("longspan".into(), "old".into()));
    let files = Arc::new(Mutex::new(access.clone()));
    let read = files.clone();
    let config = EtcdConfig {
        prefix: PREFIX.into(),
        access: Arc::new(move || Ok(read.lock().unwrap().clone())),
        ..EtcdConfig::open_to_all(vec![server.endpoint()])
    };
    let store = Etcd::open(config, CALL_TIMEOUT).await.unwrap();
    store.commit(put(KEY, "1")).await.unwrap();

    root.auth_client()
        .user_change_password("longspan", "new")
        .await
        .unwrap();
    let refused = store.commit(put(KEY, "2")).await.unwrap_err().to_string();
    assert!(
        refused.contains("\"longspan\": wrong name or password"),
        "{refused}"
    );
    files.lock().unwrap().user = Some(("longspan".into(), "new".into()));
    store.commit(put(KEY, "2")).await.unwrap();

    // Another authority signs all certificates from now on.
    let others = Certificates::new();
    let own = others.issue("127.0.0.1");
    for (name, content) in [
        ("ca.pem", &others.ca),
        ("server.pem", &own.certificate),
        ("server.key", &own.key),
    ] {
        fs::write(certificates.file(name), content).unwrap();
    }
    server.kill();
    server.run();
    let user = files.lock().unwrap().user.clone();
    *files.lock().unwrap() = Access {
        user,
        ..others.access()
    };
    let begun = std::time::Instant::now();
    while let Err(why) = store.commit(put(KEY, "3")).await {
        assert!(begun.elapsed() < RECOVERY_DEADLINE, "{why}");
    }
}

/// Each mistake names the endpoint, what it is about, and what is wrong.
#[tokio::test]
async fn wrong_settings_are_told_in_words() {
    for program in test_etcd::programs() {
        let certificates = Certificates::new();
        let secure = certificates.start(&program, "127.0.0.1").await;
        let right = certificates.access();
        add_users(&secure, &right, "right").await;
        let plain = test_etcd::Server::start(&program).await;
        let others = Certificates::new().access();
        let with_user = |password: &str| Access {
            user: Some(("longspan".into(), password.into())),
            ..right.clone()
        };
        let cases: [(String, Access, &[&str]); 8] = [
            (
                secure.endpoint(),
                with_user("wrong"),
                &["\"longspan\"", "password"],
            ),
            (secure.endpoint(), right.clone(), &["store.user"]),
            (
                secure.endpoint(),
                Access {
                    ca: others.ca.clone(),
                    ..right.clone()
                },
                &["not signed", "etcd-ca.pem"],
            ),
            (
                secure.endpoint(),
                Access {
                    identity: None,
                    ..right.clone()
                },
                &["client certificate", "store.cert"],
            ),
            (
                secure.endpoint(),
                Access {
                    identity: others.identity.clone(),
                    ..right.clone()
                },
                &["controller.pem"],
            ),
            (
                secure.endpoint().replace("127.0.0.1", "localhost"),
                right.clone(),
                &["certificate", "localhost"],
            ),
            (
                plain.endpoint().replacen("http:", "https:", 1),
                right.clone(),
                &["http://"],
            ),
            (
                secure.endpoint().replacen("https:", "http:", 1),
                Access::default(),
                &["uses TLS", "https://"],
            ),
        ];
        for (endpoint, access, words) in cases {
            let store = open(&endpoint, access).await;
            let faults = store.try_out().await;
            let [Fault::Settings(told)] = &faults[..] else {
                panic!("{words:?}: {faults:?}");
            };
            let Err(Error::Unavailable(failed)) = store.read(KEY, None).await else {
                panic!("{words:?}: it is read");
            };
            for word in words.iter().chain([&&*endpoint]) {
                assert!(told.contains(word), "{word} is missing in {told}");
                assert!(failed.contains(word), "{word} is missing in {failed}");
            }
        }
    }
}

#[tokio::test]
async fn a_restored_etcd_is_noticed_though_no_call_fails() {
    let mut server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let store = server.store().await;
    let kept = store.commit(put(KEY, "1")).await.unwrap();
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        let done = Command::new("cp").arg("-a").args([from, to]).status();
        assert!(done.unwrap().success());
    };
    let backup = tempfile::tempdir().unwrap();
    let backup = backup.path().join("data");
    server.kill();
    copy(&server.data(), &backup);
    server.run();
    server.answers().await;
    let lost = store.commit(put(KEY, "2")).await.unwrap();

    server.kill();
    fs::remove_dir_all(server.data()).unwrap();
    copy(&backup, &server.data());
    server.run();
    server.answers().await;
    let noticed = store.read(KEY, None).await.unwrap_err().to_string();
    let expected = format!("from revision {lost} to {kept}");
    assert!(noticed.contains(&expected), "{noticed}");
    assert_eq!(store.read(KEY, None).await.unwrap().revision, kept);
}

#[tokio::test]
async fn history_is_removed_only_where_nobody_else_needs_it() {
    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let mut others = raw(&server, &Access::default(), None).await;
    let store = open(&server.endpoint(), Access::default()).await;
    let first = store.commit(put(KEY, "1")).await.unwrap();
    let last = store.commit(put(KEY, "2")).await.unwrap();
    for key in ["/registry/pods/a", "/zoo"] {
        others.put(key, "", None).await.unwrap();
        store.compact(last).await.unwrap();
        let kept = store.read(KEY, Some(first)).await;
        assert_eq!(&*kept.unwrap().entries[0].value, "1", "beside {key}");
        others.delete(key, None).await.unwrap();
    }
    store.compact(last).await.unwrap();
    let gone = store.read(KEY, Some(first)).await;
    assert!(matches!(gone, Err(Error::Compacted { .. })), "{gone:?}");
}
