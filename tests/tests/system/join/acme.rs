//! `join --acme` against Pebble, Let's Encrypt's test CA. Its DNS server resolves every name to loopback.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    process::{Command, Stdio},
};

use longspan_tests::{eventually, free_address, http, process::Process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Controller, Machine};
use crate::kit::command::longspan;

const DOMAIN: &str = "edge.longspan.test";

struct Pebble {
    dir: TempDir,
    api: SocketAddr,
    management: SocketAddr,
    dns: String,
    _dns_server: Process,
}

impl Pebble {
    fn new() -> Pebble {
        let dir = tempfile::tempdir().expect("a folder");
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a pair");
        fs::write(dir.path().join("cert.pem"), own.cert.pem()).expect("written");
        fs::write(dir.path().join("key.pem"), own.signing_key.serialize_pem()).expect("written");
        let dns = free_address().to_string();
        let mut command = Command::new("pebble-challtestsrv");
        command.args(["-dns01", &dns, "-management", &free_address().to_string()]);
        command.args(["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]);
        Pebble {
            dir,
            api: free_address(),
            management: free_address(),
            dns,
            _dns_server: Process::spawn("Pebble's DNS server", command.stdout(Stdio::null())),
        }
    }

    /// Starts a new CA, which knows no account and validates at `port`.
    async fn start(&self, port: u16, lifetime_s: u64) -> Process {
        let config = json!({"pebble": {
            "listenAddress": self.api, "managementListenAddress": self.management,
            "certificate": "cert.pem", "privateKey": "key.pem",
            "httpPort": port, "tlsPort": port, "certificateValidityPeriod": lifetime_s,
        }});
        fs::write(self.dir.path().join("pebble.json"), config.to_string()).expect("written");
        let mut command = Command::new("pebble");
        command.args(["-config", "pebble.json", "-dnsserver", &self.dns]);
        command.current_dir(self.dir.path()).stdout(Stdio::null());
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        let process = Process::spawn("Pebble", &mut command);
        eventually("Pebble listens", async || {
            TcpStream::connect(&self.dns).ok()?;
            TcpStream::connect(self.api).ok()?;
            let url = format!("https://{}/roots/0", self.management);
            self.curl(&["-f", "--cacert", "cert.pem", "-o", "root.pem", &url])
        })
        .await;
        process
    }

    fn curl(&self, args: &[&str]) -> Option<()> {
        let mut command = Command::new("curl");
        command
            .args(["-s", "--noproxy", "*", "-m", "20"])
            .args(args);
        let ran = command.current_dir(self.dir.path()).output();
        ran.expect("curl runs").status.success().then_some(())
    }

    /// Waits until a client that trusts only the last CA gets a response from the edge.
    async fn until_served(&self, port: u16) {
        let address = format!("{DOMAIN}:{port}:127.0.0.1");
        let url = format!("https://{DOMAIN}:{port}/");
        let get = async || self.curl(&["--cacert", "root.pem", "--resolve", &address, &url]);
        eventually("the certificate is trusted", get).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_gets_renews_and_keeps_its_certificate() {
    let controller = Controller::start().await;
    let relay = Machine::new("relay").join(&controller, &[], &[]);
    let _relay = relay.start();
    let (pebble, https) = (Pebble::new(), free_address());
    let mut edge = Machine::new("edge");
    edge.env.extend([
        ("LONGSPAN_HTTP_TLS_LISTEN", https.to_string()),
        ("LONGSPAN_RTMP_TLS_LISTEN", free_address().to_string()),
    ]);
    let url = format!("https://{DOMAIN}:{}", https.port());
    let options = format!(
        "--acme --public-url {url} --acme-email ops@longspan.test --acme-directory https://{}/dir \
         --acme-ca {}/cert.pem",
        pebble.api,
        pebble.dir.path().display()
    );

    // The CA cannot reach the edge, as behind a firewall.
    let ca = pebble.start(free_address().port(), 3_600).await;
    let edge = edge.join(&controller, &[], &options.split(' ').collect::<Vec<_>>());
    let expected = format!("no certificate for {DOMAIN} yet");
    assert!(edge.report.contains(&expected), "{}", edge.report);
    assert!(edge.report.contains("Failed to connect"), "{}", edge.report);
    drop(ca);

    // The edge starts while the CA is down.
    let running = edge.start();
    let ready = format!("http://{}/readyz", edge.env[1].1);
    eventually("it is ready, with a warning", async || {
        let body = http::get(&ready).await.ok()?.body;
        let body = String::from_utf8_lossy(&body);
        (body.starts_with("ready") && body.contains(&format!("{expected}: "))).then_some(())
    })
    .await;
    let nodes = controller.run(&["node", "ls"]).expect("a list");
    assert_eq!(nodes[0]["http"], url, "{nodes}");
    let ca = pebble.start(https.port(), 9).await;
    pebble.until_served(https.port()).await;

    // It renews with the same account.
    let stored = || -> Value {
        let json = fs::read(edge.dir.path().join("data/acme.json")).expect("a file");
        serde_json::from_slice(&json).expect("JSON")
    };
    let changed = async |before: &Value| {
        let new = async || Some(stored()).filter(|now| now["chain"] != *before);
        eventually("another certificate is stored", new).await
    };
    let first = changed(&json!("")).await;
    let second = changed(&first["chain"]).await;
    assert_eq!(first["account"], second["account"]);

    // The new CA's certificate outlasts the test, and a restart needs no CA.
    drop(ca);
    let before = stored();
    let ca = pebble.start(https.port(), 3_600).await;
    pebble.until_served(https.port()).await;
    changed(&before["chain"]).await;
    drop((ca, running));
    let _running = edge.start();
    pebble.until_served(https.port()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_rejects_acme_without_a_domain_before_it_uses_the_token() {
    let controller = Controller::start().await;
    let token = |role| {
        let made = controller.run(&["token", "create", "--role", role, "--region", "sg"]);
        made.expect("a token")["token"].as_str().map(str::to_owned)
    };
    let (url, dir) = (
        format!("https://{}", controller.grpc),
        Machine::new("edge").dir,
    );
    for (role, options, why) in [
        ("relay", "--advertise a.longspan.test", "only for edges"),
        ("edge", "--advertise 127.0.0.1", "requires a DNS name"),
        ("edge", "--public-url http://a.longspan.test", "https://"),
    ] {
        let mut command = longspan(&["join", &url, "--acme", "--acme-directory"]);
        command.arg(format!("https://{}/dir", free_address()));
        command
            .arg("--token")
            .args(token(role))
            .args(options.split(' '));
        let ran = command.arg("--data-dir").arg(dir.path()).output();
        let ran = ran.expect("longspan runs");
        let report = String::from_utf8_lossy(&ran.stderr);
        assert_eq!(ran.status.code(), Some(2), "{report}");
        assert!(report.contains(why), "{report}");
    }
    let tokens = controller.run(&["token", "ls"]).expect("a list");
    let mut tokens = tokens.as_array().expect("a list").iter();
    assert!(tokens.all(|token| token["uses_left"] == 1));
}
