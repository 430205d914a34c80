//! A backbone on separate machines, set up by the commands of docs/operator/install.md.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
};

use longspan_proto::join_token::{JoinToken, Role};
use longspan_tests::{
    eventually, free_address,
    process::{Process, stdout_of},
};
use rcgen::{CertificateSigningRequestParams, Issuer, KeyPair};
use rustls::pki_types::{CertificateSigningRequestDer, pem::PemObject};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    kit::command::{binary, json_or_errors, longspan},
    structure::root,
};

mod acme;
mod ephemeral;
mod https;
mod returning;

/// Three regions join, then a fourth while a lesson and a chat run; certificates are renewed meanwhile. The machines are
/// hosts of an emulated network (needs /dev/net/tun).
#[test]
fn regions_join_by_the_documented_commands() {
    let script = root().join("dev/three-regions");
    let run = Command::new(script).env("LONGSPAN", binary()).output();
    let run = run.expect("the script runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    println!("{}", text(&run.stdout));
    assert!(run.status.success(), "{}", text(&run.stderr));
}

/// A controller as `longspan init` makes it, on free ports.
pub struct Controller {
    pub process: Process,
    pub data: TempDir,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    https: SocketAddr,
}

impl Controller {
    pub async fn start() -> Controller {
        Controller::start_with(Vec::new()).await
    }

    async fn start_with(env: Vec<(&str, String)>) -> Controller {
        let data = tempfile::tempdir().expect("a folder");
        let folder = data.path().join("controller");
        stdout_of(longspan(&["init", "--advertise", "127.0.0.1", "--data-dir"]).arg(&folder));
        let (grpc, http, https, admin) = (
            free_address(),
            free_address(),
            free_address(),
            free_address(),
        );
        let mut command = longspan(&["controller", "--config"]);
        command.arg(folder.join("config.toml")).envs(env);
        for set in [
            format!("controller.grpc_listen={grpc}"),
            format!("controller.grpc_url=https://{grpc}"),
            format!("controller.http_listen={http}"),
            format!("controller.https_listen={https}"),
            format!("admin.listen={admin}"),
            "log.level=error".to_owned(),
        ] {
            command.args(["--set", &set]);
        }
        let mut controller = Controller {
            process: Process::spawn("a controller", command.stdout(Stdio::null())),
            data,
            grpc,
            http,
            https,
        };
        let leads = async || {
            assert!(controller.process.is_running(), "the controller exited");
            controller.run(&["node", "ls"]).is_ok()
        };
        eventually("the controller leads", leads).await;
        controller
    }

    /// An operator's command: its answer, or its error.
    pub fn run(&self, args: &[&str]) -> Result<Value, String> {
        let url = format!("http://{}", self.http);
        let mut command = longspan(&["-o", "json", "--controller", &url, "--token-file"]);
        command.arg(self.data.path().join("controller/admin-token"));
        json_or_errors(command.args(args))
    }

    fn token(&self, more: &[&str]) -> JoinToken {
        let args = ["token", "create", "--role", "relay", "--region", "sg"];
        let made = self.run(&[&args, more].concat()).expect("a token");
        made["token"]
            .as_str()
            .and_then(|token| token.parse().ok())
            .expect("a token")
    }

    /// What `longspan join` says on a new machine.
    pub fn join(&self, token: &JoinToken) -> Result<(), String> {
        let machine = tempfile::tempdir().expect("a folder");
        self.join_in(machine.path(), token, &[]).map(drop)
    }

    /// The same on a machine that keeps its files here: what it tells.
    fn join_in(&self, machine: &Path, token: &JoinToken, more: &[&str]) -> Result<String, String> {
        let (url, token) = (format!("https://{}", self.grpc), token.to_string());
        let mut command = longspan(&["join", &url, "--token", &token, "--advertise", "127.0.0.1"]);
        // `join` starts the node to check it, and the default ports may be in use.
        command.envs(Machine::new("relay").env);
        let ran = command.arg("--data-dir").arg(machine).args(more).output();
        let ran = ran.expect("longspan runs");
        let told = String::from_utf8_lossy(&ran.stderr).into_owned();
        match ran.status.success() {
            true => Ok(told),
            false => Err(told),
        }
    }
}

/// A relay or an edge that has joined, with listeners on free ports of loopback.
pub struct Machine {
    role: &'static str,
    pub dir: TempDir,
    pub env: Vec<(&'static str, String)>,
    /// What `join` reported.
    report: String,
}

impl Machine {
    pub fn new(role: &'static str) -> Machine {
        let mut keys = vec!["LONGSPAN_QUIC_LISTEN", "LONGSPAN_ADMIN_LISTEN"];
        if role == "edge" {
            keys.extend([
                "LONGSPAN_HTTP_LISTEN",
                "LONGSPAN_RTMP_LISTEN",
                "LONGSPAN_WEBRTC_LISTEN",
            ]);
        }
        let env = keys
            .into_iter()
            .map(|key| (key, free_address().to_string()));
        let mut env: Vec<_> = env.collect();
        env.push(("LONGSPAN_QUIC_ADVERTISE", env[0].1.clone()));
        Machine {
            role,
            dir: tempfile::tempdir().expect("a folder"),
            env,
            report: String::new(),
        }
    }

    /// With options of `token create` and of `join`.
    pub fn join(mut self, controller: &Controller, token: &[&str], join: &[&str]) -> Machine {
        let create = ["token", "create", "--role", self.role, "--region", "sg"];
        let made = controller.run(&[&create, token].concat()).expect("a token");
        let url = format!("https://{}", controller.grpc);
        let mut command = longspan(&["join", &url, "--advertise", "127.0.0.1", "--token"]);
        command.arg(made["token"].as_str().expect("a token"));
        command.arg("--data-dir").arg(self.dir.path()).args(join);
        let ran = command.envs(self.env.clone()).output();
        let ran = ran.expect("longspan runs");
        self.report = String::from_utf8_lossy(&ran.stderr).into_owned();
        assert!(ran.status.success(), "{}", self.report);
        self
    }

    pub fn start(&self) -> Process {
        self.start_with(&[])
    }

    fn start_with(&self, options: &[&str]) -> Process {
        let mut command = longspan(&[self.role, "--set", "log.level=error", "--config"]);
        command.arg(self.dir.path().join("config.toml"));
        command.args(options);
        Process::spawn(self.role, command.envs(self.env.clone()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_keeps_no_secret_of_init_in_plain_text() {
    let controller = Controller::start().await;
    let relay = Machine::new("relay").join(&controller, &[], &[]);
    let _relay = relay.start();
    let edge = Machine::new("edge").join(&controller, &[], &[]);
    let keys = controller.data.path().join("controller/jwt-keys.toml");
    let (copy, keyring) = ("jwt-keys.toml", "data/keyring");
    // Release 0.9.0 has left this.
    std::fs::copy(&keys, edge.dir.path().join(copy)).expect("a copy");
    let _running = edge.start();
    let exists = |name| edge.dir.path().join(name).exists();
    eventually("the copy is deleted", async || {
        !exists(copy) && exists(keyring)
    })
    .await;
    let keys = std::fs::read_to_string(keys).expect("a file");
    let secret = keys.split('"').nth(1).expect("a secret");
    let mut grep = Command::new("grep");
    let found = grep.args(["-rl", secret]).arg(edge.dir.path()).output();
    assert_eq!(
        String::from_utf8_lossy(&found.expect("grep runs").stdout),
        ""
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_opens_nothing_says_why() {
    let controller = Controller::start().await;
    let refused = |token: &JoinToken, why: &str| {
        let told = controller.join(token).expect_err("refused");
        assert!(told.contains(why), "{why:?} is not in {told}");
    };
    let once = controller.token(&[]);
    let machine = tempfile::tempdir().expect("a folder");
    let with_net = |net| controller.join_in(machine.path(), &once, &["--net", net]);
    // A rejected option does not use the token up.
    with_net("leased=192.0.2.1").expect_err("not a local address");
    with_net("leased=127.0.0.2,capacity=20").expect("it joins");
    let config = std::fs::read_to_string(machine.path().join("config.toml")).expect("a file");
    assert!(config.contains("[nets.leased]"), "{config}");
    refused(&once, "was already used by sg-relay-1");

    let short = controller.token(&["--ttl", "1s"]);
    eventually("its time is over", async || {
        let tokens = controller.run(&["token", "ls"]).ok()?;
        let tokens = tokens.as_array()?.iter();
        let mut of_id = tokens.filter(|token| token["id"] == short.id_text());
        of_id.any(|token| token["state"] == "ended").then_some(())
    })
    .await;
    refused(&short, "this join token expired");

    let fresh = controller.token(&[]);
    let other_role = JoinToken {
        role: Role::Edge,
        ..fresh.clone()
    };
    refused(&other_role, "invalid join token");
    let other_ca = JoinToken {
        ca: [7; 32],
        ..fresh
    };
    refused(&other_ca, "belong to different backbones");

    let created = controller.run(&["tenant", "create", "north"]);
    created.expect("a tenant");
    for (options, why) in [
        ("relay --tenant north", "only edges"),
        ("edge --tenant west", "not found"),
        ("edge --tenant north --serves 10.0.0.0/33", "CIDR block"),
    ] {
        let line = format!("token create --region sg --role {options}");
        let error = controller.run(&Vec::from_iter(line.split(' ')));
        let error = error.expect_err("no token");
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_names_who_created_and_revoked_credentials() {
    let controller = Controller::start().await;
    let run = |line: String| {
        let args: Vec<&str> = line.split(' ').collect();
        controller.run(&args).expect("it succeeds")
    };
    for (noun, options) in [
        ("token", "--role edge --region sg"),
        (
            "key stream",
            "--room math --stream teacher --identity ms-li",
        ),
    ] {
        let created = run(format!("{noun} create {options} --owner ann"));
        let id = created["id"].as_str().expect("an ID");
        run(format!("{noun} revoke {id} --owner ben"));
    }
    let actors = eventually("four records", async || {
        let records = run("audit ls".to_owned());
        let records = records.as_array()?.iter().rev();
        let records = records.filter(|record| record["what"]["t"] != "leading");
        let actors: Vec<Value> = records.map(|record| record["actor"].clone()).collect();
        (actors.len() == 4).then_some(actors)
    });
    assert_eq!(actors.await, ["operator ann", "operator ben"].repeat(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_cover_all_tenants() {
    let controller = Controller::start().await;
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        controller.run(&args).expect("it succeeds")
    };
    for tenant in ["default", "school"] {
        run(&format!(
            "room policy math --tenant {tenant} --messages 5 --reason law --detach"
        ));
    }
    let tenants = |line| -> Vec<Value> {
        let rooms = run(line);
        let rooms = rooms.as_array().expect("a list").iter();
        rooms.map(|room| room["tenant"].clone()).collect()
    };
    assert_eq!(tenants("room policy"), ["default", "school"]);
    assert_eq!(tenants("room policy --tenant school"), ["school"]);
    assert_eq!(run("room policy math")["tenant"], "default");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_may_be_signed_elsewhere() {
    let controller = Controller::start().await;
    let (machine, token) = (
        tempfile::tempdir().expect("a folder"),
        controller.token(&[]),
    );
    let file = machine.path().join("request.pem");
    let more = ["--csr", file.to_str().expect("text")];
    let told = controller.join_in(machine.path(), &token, &more);
    assert!(told.expect("a request").contains("have"), "says what to do");

    // As an operator does with openssl: the request's own names.
    let request = std::fs::read(&file).expect("a request");
    let request = CertificateSigningRequestDer::from_pem_slice(&request).expect("PEM");
    let ca = |file: &str| {
        let file = controller.data.path().join("controller").join(file);
        std::fs::read_to_string(file).expect("a file")
    };
    let key = KeyPair::from_pem(&ca("ca.key")).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(&ca("ca.pem"), key).expect("an authority");
    let request = CertificateSigningRequestParams::from_der(&request).expect("a request");
    let signed = request.signed_by(&issuer).expect("a certificate");
    std::fs::write(machine.path().join("cert.pem"), signed.pem()).expect("written");
    let works = controller.join_in(machine.path(), &token, &more);
    assert!(works.expect("it works").contains("all checks passed"));
}

#[test]
fn a_controller_signs_with_the_authority_that_an_operator_has() {
    let data = tempfile::tempdir().expect("a folder");
    let init = |folder: &str, more: &[&str]| {
        let mut command = longspan(&["init", "--advertise", "127.0.0.1", "--data-dir"]);
        let ran = command.arg(data.path().join(folder)).args(more).output();
        let ran = ran.expect("longspan runs");
        (
            ran.status.code(),
            String::from_utf8_lossy(&ran.stderr).into_owned(),
        )
    };
    let read = |file: &str| std::fs::read_to_string(data.path().join(file)).expect("a file");
    assert_eq!(init("one", &[]).0, Some(0));
    let dir = data.path().join("one");
    let dir = dir.to_str().expect("text");
    assert_eq!(init("two", &["--ca-dir", dir]).0, Some(0));
    for file in ["ca.pem", "ca.key"] {
        assert_eq!(read(&format!("one/{file}")), read(&format!("two/{file}")));
    }
    assert_ne!(read("one/key.pem"), read("two/key.pem"));
    // The key of another authority.
    assert_eq!(init("three", &[]).0, Some(0));
    std::fs::copy(
        data.path().join("three/ca.key"),
        data.path().join("one/ca.key"),
    )
    .expect("copied");
    let (code, told) = init("four", &["--ca-dir", dir]);
    assert_eq!(code, Some(1));
    assert!(
        told.contains("the CA key does not match the CA certificate"),
        "{told}"
    );
}
