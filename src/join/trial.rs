//! Starts a node that has just joined, and says whether it can do its work or what is in the way.

use std::{
    net::{Ipv4Addr, TcpListener},
    time::Duration,
};

use hyper::Method;
use longspan_command::{
    Failure, Outcome, Role, block_on, http,
    local::child::{Child, Spec},
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{Node, files::Folder};
use crate::config::{self, Document};

/// How long a node may take until it works: a relay's room log joins its groups within a few seconds.
const PATIENCE: Duration = Duration::from_secs(45);
/// How long a node that works is given to get its public certificate; without one it still passes.
const ACME_PATIENCE: Duration = Duration::from_secs(40);
/// After this long the user is told what the node is waiting for.
const SILENCE: Duration = Duration::from_secs(8);
/// How often it is asked.
const ASK: Duration = Duration::from_millis(250);

/// Runs the node until it works, then stops it.
pub fn run(node: &Node, folder: &Folder) -> Outcome {
    let document = Document::load(&node.config, Some(node.role), &[])?;
    let admin = match node.role {
        Role::Controller => document.parse::<config::Controller>()?.admin,
        Role::Relay | Role::Edge => document.parse::<config::Relay>()?.admin,
    };
    // Nobody must take this run for the node being ready. A port that is in use stays, so that the node reports it.
    let private = TcpListener::bind(admin.listen)
        .and_then(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr());
    let listen = private.unwrap_or(admin.listen);
    let admin = format!("http://{listen}");
    let mut spec = Spec::node(node.id.clone(), node.role, listen, folder.path());
    spec.set("admin.listen", listen);
    spec.args.push("--trial".into());
    block_on(async {
        let child = Child::spawn(spec)?;
        let outcome = works(node, &child, &admin).await;
        child.stop();
        child.ended().await;
        outcome
    })
}

async fn works(node: &Node, child: &Child, admin: &str) -> Outcome {
    let (began, mut has_reported) = (Instant::now(), false);
    loop {
        if !child.state().is_alive() {
            return Err(Failure::failed(format!(
                "{} failed to start: {}",
                node.id,
                child.last_log_line()
            )));
        }
        let why_not = match look(admin).await {
            Ok(state) => match missing(node.role, &state) {
                Some(why_not) => why_not,
                // The first answer of the CA shows whether DNS and the firewall are right.
                None if state["state"]["acme"]["pending"] == true
                    && began.elapsed() < ACME_PATIENCE =>
                {
                    "it is requesting its public certificate".to_owned()
                }
                None => {
                    let warnings = state["state"]["warnings"].as_array().into_iter().flatten();
                    let warnings = warnings.chain([&state["state"]["acme"]["warning"]]);
                    for warning in warnings.filter_map(Value::as_str) {
                        eprintln!("longspan: warning: {warning}");
                    }
                    return Ok(());
                }
            },
            Err(failure) => failure.to_string(),
        };
        if began.elapsed() > PATIENCE {
            return Err(Failure::failed(format!(
                "{} is not ready after {} s: {why_not}; its log is {}",
                node.id,
                PATIENCE.as_secs(),
                child.spec.log.display()
            )));
        }
        if began.elapsed() > SILENCE && !std::mem::replace(&mut has_reported, true) {
            eprintln!(
                "longspan: waiting up to {} s for {}: {why_not}",
                PATIENCE.as_secs(),
                node.id
            );
        }
        sleep(ASK).await;
    }
}

async fn look(admin: &str) -> Outcome<Value> {
    let url = format!("{admin}/debug/state");
    let answer = http::request(Method::GET, &url, None, None, Duration::from_secs(2)).await?;
    serde_json::from_slice(&answer.body).map_err(Failure::failed)
}

/// What a node still lacks to do its work.
fn missing(role: Role, state: &Value) -> Option<String> {
    if let Some(why) = state["why_not"].as_str() {
        return Some(why.to_owned());
    }
    if role == Role::Controller {
        return None;
    }
    let state = &state["state"];
    if let Some(why) = state["controller"].as_str() {
        return Some(why.to_owned());
    }
    let table = &state["table"];
    if table["version"]["n"].as_u64().unwrap_or_default() == 0 {
        return Some("the controller has not sent it a route table".to_owned());
    }
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    // The first relay has nobody to be connected to.
    (count(&state["peers"]) == 0 && count(&table["neighbours"]) > 0).then(|| {
        "no relay responds over UDP or TCP; allow the relays' port (7443) for both protocols"
            .to_owned()
    })
}
