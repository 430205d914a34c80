//! A tenant's edge beside a relay and a controller of the oldest release, which would not confine it.

use std::{fs, path::Path, process::Command};

use longspan_proto::control::{
    RenewRequest, StreamKeyRequest, enrolment_client::EnrolmentClient, nodes_client::NodesClient,
};
use longspan_relay::{
    node::{Config, Fixed},
    tls::Identity,
};
use longspan_tests::{eventually, free_address, process::Process};
use rcgen::{CertificateParams, KeyPair};
use tonic::{
    Code, Status,
    transport::{self, Certificate, Channel, ClientTlsConfig},
};

use crate::{
    kit::releases,
    relay::world::{Running, config, id, info},
    system::join::{Controller, Machine},
};

fn role_command(program: &Path, role: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().args([role, "--config"]);
    command.arg(dir.join("config.toml"));
    command
}

async fn channel(controller: &Controller, edge: &Path) -> Option<Channel> {
    let read = |name| fs::read(edge.join(name)).unwrap();
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(read("ca.pem")))
        .identity(transport::Identity::from_pem(
            read("cert.pem"),
            read("key.pem"),
        ));
    let endpoint = Channel::from_shared(format!("https://{}", controller.grpc)).unwrap();
    endpoint.tls_config(tls).unwrap().connect().await.ok()
}

async fn renew(channel: Channel, edge: &Path) -> Result<String, Status> {
    let key = KeyPair::from_pem(&fs::read_to_string(edge.join("key.pem")).unwrap()).unwrap();
    let request = CertificateParams::default()
        .serialize_request(&key)
        .unwrap();
    let request = RenewRequest {
        node: "edge-school".into(),
        certificate_request: request.der().to_vec().into(),
        ..RenewRequest::default()
    };
    let reply = EnrolmentClient::new(channel).renew(request).await?;
    Ok(reply.into_inner().certificate)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_release_refuses_the_certificate_of_a_tenants_edge() {
    let Some(oldest) = releases::binary("0.1.0-early") else {
        return;
    };
    let mut controller = Controller::start().await;
    let create = |controller: &Controller, options: &str| {
        let line = format!("token create --region sg --role {options}");
        controller
            .run(&line.split(' ').collect::<Vec<_>>())
            .unwrap_err()
    };
    controller.run(&["tenant", "create", "north"]).unwrap();
    for (options, why) in [
        ("relay --tenant north", "only edges"),
        ("edge --tenant west", "not found"),
        ("edge --tenant north --serves 10.0.0.0/33", "CIDR block"),
    ] {
        let error = create(&controller, options);
        assert!(error.contains(why), "{error}");
    }
    let relay = Machine::new("relay").join(&controller, &[], &[]);
    let running = relay.start();
    let school = Machine::new("edge").join(
        &controller,
        &["--tenant", "north"],
        &["--name", "edge-school"],
    );
    let files = school.dir.path();
    // All that follows is done with a renewed certificate.
    let renewed = renew(channel(&controller, files).await.unwrap(), files).await;
    fs::write(files.join("cert.pem"), renewed.unwrap()).unwrap();

    drop(running);
    let log = relay.dir.path().join("old.log");
    let mut command = role_command(&oldest, "relay", relay.dir.path());
    command
        .envs(relay.env.clone())
        .stderr(fs::File::create(&log).unwrap());
    let _relay = Process::spawn("the old relay", &mut command);
    eventually("the old relay has joined", async || {
        let node = controller.run(&["node", "show", "sg-relay-1"]);
        node.is_ok_and(|it| it["lacks"].to_string().contains("tenant_edges"))
    })
    .await;
    let error = create(&controller, "edge --tenant north");
    assert!(
        error.contains("relay sg-relay-1 does not support"),
        "{error}"
    );

    let identity = Identity::Files {
        ca: files.join("ca.pem"),
        cert: files.join("cert.pem"),
        key: files.join("key.pem"),
    };
    let mut fixed = Fixed::default();
    let known = info("sg-relay-1", relay.env[0].1.parse().unwrap());
    fixed.directory.nodes.insert(id("sg-relay-1"), known);
    let node = Running::start(Config {
        fixed: Some(fixed),
        controllers: vec![format!("https://{}", controller.grpc)],
        controller_tls: Some(identity.clone()),
        ..config("edge-school", identity)
    })
    .await;
    eventually("the relay and the controller refuse it", async || {
        let warnings = node.handle.warnings().concat();
        warnings.contains("does not support")
            && fs::read_to_string(&log).unwrap().contains("edge-school")
    })
    .await;
    assert!(node.handle.attached().is_empty());
    node.stop().await;

    controller.process.signal("TERM");
    controller.process.wait();
    let dir = controller.data.path().join("controller");
    // That release does not know these keys.
    let mut settings = fs::read_to_string(dir.join("config.toml")).unwrap();
    for key in ["https_listen", "new_default_tenant"] {
        settings = settings.replace(key, &format!("# {key}"));
    }
    fs::write(dir.join("config.toml"), settings).unwrap();
    let mut command = role_command(&oldest, "controller", &dir);
    command.envs([
        (
            "LONGSPAN_CONTROLLER_GRPC_LISTEN",
            controller.grpc.to_string(),
        ),
        (
            "LONGSPAN_CONTROLLER_GRPC_URL",
            format!("https://{}", controller.grpc),
        ),
        (
            "LONGSPAN_CONTROLLER_HTTP_LISTEN",
            controller.http.to_string(),
        ),
        ("LONGSPAN_ADMIN_LISTEN", free_address().to_string()),
        ("LONGSPAN_LOG_LEVEL", "error".to_owned()),
    ]);
    let _controller = Process::spawn("the old controller", &mut command);
    eventually("it leads", async || controller.run(&["node", "ls"]).is_ok()).await;
    let channel = channel(&controller, files).await.unwrap();
    let mut client = NodesClient::new(channel.clone());
    let (edge, key) = ("edge-school".to_owned(), String::new());
    let errors = [
        renew(channel, files).await.unwrap_err(),
        client
            .check_stream_key(StreamKeyRequest { edge, key })
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.code(), Code::PermissionDenied, "{error}");
        assert!(error.message().contains("longspan:tenant:north"), "{error}");
    }
}
