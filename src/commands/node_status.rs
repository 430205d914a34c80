//! `longspan node status`: asks relays and edges directly, so it works without a controller.

use std::{collections::BTreeSet, fs, net::SocketAddr, path::PathBuf, time::Duration};

use hyper::Method;
use longspan_command::{
    Context, Failure, Outcome, Role, fields, http, installed,
    local::{data_dir, files::reachable, plan::LOOPBACK},
    output::{self, counted},
    table,
};
use longspan_relay::node::AutonomyStatus;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::printable;
use crate::config::{self, Document};

/// How long a node has to respond. A person waits for it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A leader whose store works confirms the snapshot every minute.
const OVERDUE_S: u64 = 90;

/// Show what this machine's nodes reach and carry, and how long they can work without a controller; needs no token
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The relay or edge [default: all on this machine]
    id: Option<String>,
    /// The node's admin.listen [default: from the configuration in its data directory]
    #[arg(long, value_name = "ADDR", conflicts_with = "id")]
    admin_listen: Option<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
struct Status {
    id: String,
    /// The neighbours that it is connected to.
    peers: BTreeSet<String>,
    warnings: Vec<String>,
    #[serde(flatten)]
    autonomy: AutonomyStatus,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let listeners = match options.admin_listen {
        Some(address) => vec![("the node".to_owned(), address)],
        None => local_listeners(options.id.as_deref(), context)?,
    };
    let (mut statuses, mut failures) = (Vec::new(), Vec::new());
    for (node, address) in listeners {
        match fetch(address).await {
            Ok(status) => statuses.push(status),
            Err(why) => failures.push(format!("cannot get the status of {node}: {why}")),
        }
    }
    let render_all = |all: Vec<Status>| output::join(all.iter().map(render), "\n");
    printable::show(context.format, json!(statuses), render_all)?;
    match failures.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(failures.join("; "))),
    }
}

/// The names and admin listeners of the relays and edges on this machine.
fn local_listeners(id: Option<&str>, context: &Context) -> Outcome<Vec<(String, SocketAddr)>> {
    let mut listeners = Vec::new();
    for directory in directories(context)? {
        let file = directory.join(installed::CONFIG);
        if matches!(file.try_exists(), Ok(false)) {
            continue;
        }
        let document = Document::load(&file, None, &[])?;
        if document.role() != Role::Controller {
            let config::Relay { node, admin, .. } = document.parse()?;
            listeners.push((node.id.to_string(), reachable(admin.listen, LOOPBACK)));
        }
    }
    listeners.retain(|(node, _)| id.is_none_or(|id| id == node));
    if listeners.is_empty() {
        return Err(Failure::not_found(format!(
            "no relay or edge{} found on this machine; run this as root on the node, or set --data-dir or --admin-listen",
            id.map_or_else(String::new, |id| format!(" named {id}"))
        )));
    }
    Ok(listeners)
}

/// Those of a running `up`, or else those that `join` creates.
fn directories(context: &Context) -> Outcome<BTreeSet<PathBuf>> {
    let data = context.data_dir()?;
    if data_dir::running(&data)?.is_some() {
        let nodes = fs::read_dir(data.join("nodes")).map_err(Failure::failed)?;
        return Ok(nodes.flatten().map(|entry| entry.path()).collect());
    }
    let roles = [Role::Relay, Role::Edge].into_iter();
    roles
        .map(|role| installed::folder(context.given_data_dir(), role))
        .collect()
}

async fn fetch(address: SocketAddr) -> Outcome<Status> {
    let url = format!("http://{address}/debug/state");
    let answer = http::request(Method::GET, &url, None, None, TIMEOUT).await?;
    let status = serde_json::from_slice(&answer.body)
        .ok()
        .and_then(|debug| parse(&debug));
    status.ok_or_else(|| {
        Failure::failed(format!(
            "{address} is not the admin listener of a relay or edge"
        ))
    })
}

fn parse(debug: &Value) -> Option<Status> {
    let state = &debug["state"];
    let peers = state["peers"].as_array()?.iter();
    Some(Status {
        id: state["node"].as_str()?.to_owned(),
        peers: peers.map(|peer| output::text(&peer["node"])).collect(),
        warnings: match debug["why_not"].as_str() {
            Some(why) => vec![format!("not ready: {why}")],
            None => Vec::deserialize(&debug["warnings"]).ok()?,
        },
        autonomy: AutonomyStatus::deserialize(&state["autonomy"]).ok()?,
    })
}

fn render(status: &Status) -> String {
    let autonomy = &status.autonomy;
    let unreached = autonomy
        .unreached_registries
        .iter()
        .map(|relay| format!("{relay} (unreachable)"));
    let summary = fields! {
        "ID" => status.id,
        "Controller" => contact(autonomy),
        "Connected to" => status.peers,
        "Registries" => Vec::from_iter(autonomy.reached_registries.iter().cloned().chain(unreached)),
        "Snapshot age" => autonomy.snapshot_age_s.map(duration),
        "New classes" => outlook(autonomy),
        "Not yet reported" => [counted(autonomy.unrecorded_claims, "stream"), counted(autonomy.unrecorded_actions, "room action")],
        "Warnings" => status.warnings.join("; "),
    };
    if autonomy.rooms.is_empty() {
        return summary;
    }
    let rooms = table! { room in &autonomy.rooms;
        "ROOM" => room.room,
        "STREAMS" => room.streams,
        "EDGES" => room.edges,
        "MESSAGE LOG" => room.has_log,
    };
    format!("{summary}\n{rooms}")
}

fn contact(autonomy: &AutonomyStatus) -> &'static str {
    let is_overdue = autonomy.snapshot_max_age_s > 0 && autonomy.snapshot_age_s > Some(OVERDUE_S);
    match (
        autonomy.has_controller,
        is_overdue || autonomy.unrecorded_actions > 0,
    ) {
        (false, _) => "unreachable",
        (true, false) => "connected",
        (true, true) => "connected, but it confirms nothing; if that lasts, check its store",
    }
}

fn outlook(autonomy: &AutonomyStatus) -> String {
    let why = match (
        autonomy.snapshot_age_s,
        autonomy.snapshot_max_age_s,
        autonomy.remaining_s,
    ) {
        (None, ..) => "the node has no snapshot",
        (_, 0, _) => "controller.snapshot_max_age is 0",
        _ if autonomy.is_store_unaccepted => {
            "the store has lost changes, and longspan store accept has not been run; running classes continue"
        }
        (.., 0) => "the snapshot is older than controller.snapshot_max_age",
        (.., left) => return format!("start without a controller for another {}", duration(left)),
    };
    format!("need a controller: {why}")
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(autonomy: Value) -> Option<String> {
        let state = json!({"node": "edge-1", "peers": [{"node": "relay-1"}], "autonomy": autonomy});
        parse(&json!({"warnings": [], "state": state})).map(|status| render(&status))
    }

    #[test]
    fn it_says_how_long_classes_can_start_or_why_they_cannot() {
        for (age, max_age, remaining, expected) in [
            (Some(1_200), 86_400, 85_200, "for another 23 h 40 min"),
            (Some(59), 60, 1, "for another 1 s"),
            (Some(60), 60, 0, "is older than"),
            (Some(5), 0, 0, "is 0"),
            (None, 0, 0, "has no snapshot"),
        ] {
            let text = shown(json!({"snapshot_age_s": age, "snapshot_max_age_s": max_age, "remaining_s": remaining})).unwrap();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn it_promises_no_new_class_while_a_loss_is_unaccepted() {
        let status =
            json!({"snapshot_age_s": 5, "snapshot_max_age_s": 60, "is_store_unaccepted": true});
        let text = shown(status).unwrap();
        assert!(
            text.contains("need a controller: the store has lost changes"),
            "{text}"
        );
    }

    #[test]
    fn a_controller_that_confirms_nothing_is_pointed_out() {
        for age in [OVERDUE_S, OVERDUE_S + 1] {
            let status =
                json!({"has_controller": true, "snapshot_age_s": age, "snapshot_max_age_s": 600});
            assert_eq!(
                shown(status).unwrap().contains("its store"),
                age > OVERDUE_S
            );
        }
    }
}
