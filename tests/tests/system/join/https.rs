//! The operator API over TLS, and the choice between several controllers.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{Router, http::StatusCode, routing::get};
use longspan_tests::{eventually, free_address, http, postgres::Postgres, process::Process};
use serde_json::Value;
use tokio::net::TcpListener;

use super::Controller;
use crate::kit::command::{json_or_errors, longspan};

const CREATE: &str = "token create --role edge --region sg";

impl Controller {
    /// A command on a machine whose data directory is `dir`.
    fn run_in(&self, dir: &Path, line: &str) -> Result<Value, String> {
        let mut command = longspan(&["-o", "json", "--data-dir"]);
        command.arg(dir).arg("--token-file");
        command.arg(self.data.path().join("controller/admin-token"));
        json_or_errors(command.args(line.split(' ')))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_trusts_the_ca_of_its_backbone_only() {
    let controller = Controller::start().await;
    let here = controller.data.path().join("controller");
    let (elsewhere, other) = (here.join("../elsewhere"), here.join("../other"));
    let mut init = longspan(&["init", "--advertise", "127.0.0.1", "--data-dir"]);
    assert!(init.arg(&other).output().expect("it runs").status.success());
    let list = format!("token ls --controller https://{}", controller.https);
    let trusting = |dir: &Path| format!("{list} --ca-file {}/ca.pem", dir.display());

    controller.run_in(&here, &list).expect("the local CA");
    let given = controller.run_in(&elsewhere, &trusting(&here));
    given.expect("the given CA");
    for (dir, line) in [(&elsewhere, &list), (&here, &trusting(&other))] {
        let why = controller.run_in(dir, line).expect_err("not trusted");
        assert!(why.contains("unknown CA; set --ca-file"), "{why}");
    }
    let plain = format!("token ls --controller https://{}", controller.http);
    let why = controller.run_in(&here, &plain).expect_err("no TLS");
    assert!(why.contains("try http://"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_controller_on_the_machine_starts_without_the_port() {
    let first = Controller::start().await;
    let dir = first.data.path().join("second");
    let mut init = longspan(&["init", "--advertise", "127.0.0.1", "--data-dir"]);
    assert!(init.arg(&dir).output().expect("it runs").status.success());
    let config = std::fs::read_to_string(dir.join("config.toml")).expect("a file");
    assert!(config.contains("https_listen"), "{config}");
    let admin = free_address();
    let mut command = longspan(&["controller", "--config"]);
    command.arg(dir.join("config.toml")).envs([
        (
            "LONGSPAN_CONTROLLER_GRPC_LISTEN",
            free_address().to_string(),
        ),
        ("LONGSPAN_CONTROLLER_HTTP_LISTEN", "0.0.0.0:0".to_owned()),
        ("LONGSPAN_CONTROLLER_HTTPS_LISTEN", first.https.to_string()),
        ("LONGSPAN_ADMIN_LISTEN", admin.to_string()),
        ("LONGSPAN_LOG_LEVEL", "error".to_owned()),
    ]);
    let _second = Process::spawn("a controller", &mut command);
    let ready = eventually("it is ready", async || {
        let answer = http::get(&format!("http://{admin}/readyz")).await.ok()?;
        (answer.status == 200).then(|| answer.text().into_owned())
    });
    let ready = ready.await;
    assert!(ready.contains("not served over HTTPS"), "{ready}");
    assert!(ready.contains("is not on loopback"), "{ready}");
}

/// The URL of a server that answers reads with this status, and fails all changes; and how many changes it got.
async fn failing(reads: StatusCode) -> (String, Arc<AtomicUsize>) {
    let changes = Arc::new(AtomicUsize::new(0));
    let counted = changes.clone();
    let routes = get(async move || (reads, "[]")).post(async move || {
        counted.fetch_add(1, Ordering::Relaxed);
        StatusCode::SERVICE_UNAVAILABLE
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(axum::serve(listener, Router::new().fallback_service(routes)).into_future());
    (url, changes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_goes_to_one_controller_that_has_a_leader() {
    let controller = Controller::start().await;
    let here = controller.data.path().join("controller");
    let run = |line: String| controller.run_in(&here, &line);
    let (dead, good) = (free_address(), format!("https://{}", controller.https));
    let (leaderless, skipped) = failing(StatusCode::SERVICE_UNAVAILABLE).await;
    let (deposed, received) = failing(StatusCode::OK).await;

    let urls = format!("--controller http://{dead},{leaderless} --controller {good}");
    run(format!("{CREATE} {urls}")).expect("the third one works");
    assert_eq!(skipped.load(Ordering::Relaxed), 0);

    run(format!("{CREATE} --controller {deposed},{good}")).expect_err("the outcome is unknown");
    assert_eq!(received.load(Ordering::Relaxed), 1);
    let tokens = run(format!("token ls {urls}")).expect("a list");
    assert_eq!(tokens.as_array().map(Vec::len), Some(1));

    let why = run(format!(
        "token ls --controller http://{dead},https://{dead}"
    ));
    let why = why.expect_err("none responds");
    assert_eq!(why.matches(&dead.to_string()).count(), 2, "{why}");
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_database_with_its_own_ca_is_set_from_another_machine() {
        let issue = |name: &str| {
            let mut params = rcgen::CertificateParams::new(["db.eu-1.example".into()]).unwrap();
            let name = format!("Amazon RDS {name} Root CA");
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, name);
            let key = rcgen::KeyPair::generate().unwrap();
            (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
        };
        let (ca, key) = issue("eu-1");
        let (controller, postgres) =
            tokio::join!(Controller::start(), Postgres::start(Some((&ca, &key))));
        let dir = controller.data.path();
        let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
        let own = "controller/ca.pem";
        write("db.pem", &ca);
        write(
            "both.pem",
            &(std::fs::read_to_string(dir.join(own)).unwrap() + &ca),
        );
        write("global.pem", &(issue("us-1").0.repeat(100) + &ca));
        let set = |variable: &str, query: &str, options: &str| {
            let url = postgres.url() + "?host=db.eu-1.example&hostaddr=127.0.0.1";
            write("url", &format!("psql '{url}&{query}'"));
            let line = format!(
                "--data-dir elsewhere --token-file controller/admin-token --controller https://{} database set \
             --url-file url {options}",
                controller.https
            );
            let mut command = longspan(&["-o", "json"]);
            command.current_dir(dir).env("LONGSPAN_CA_FILE", variable);
            json_or_errors(command.args(line.split_whitespace()))
        };
        let why = set(own, "", "").expect_err("not trusted");
        assert!(why.contains("--database-ca-file"), "{why}");
        for (variable, query, options) in [
            (own, "", "--database-ca-file db.pem"),
            (own, "", "--ca-file db.pem"),
            (own, "sslrootcert=global.pem", ""),
            (own, "sslmode=no-verify", ""),
            ("db.pem", "", "--ca-file both.pem"),
            ("both.pem", "", ""),
        ] {
            let state = set(variable, query, options).map(|it| it["state"].clone());
            assert_eq!(
                state,
                Ok("connected".into()),
                "{variable} {query} {options}"
            );
        }
        postgres.query("GRANT SELECT ON longspan_history TO PUBLIC");
        let shown = set(own, "sslrootcert=db.pem", "").unwrap();
        assert!(
            shown["problem"].to_string().contains("FROM PUBLIC"),
            "{shown}"
        );
    }
}
