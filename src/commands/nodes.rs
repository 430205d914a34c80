//! `longspan node …`

use clap::Subcommand;
use longspan_command::{Context, Format, Outcome, Watch, http::escape, output};

use serde_json::Value;

use super::{
    drain,
    overrides::{Owner, Reason, Ttl, print_change},
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// All nodes
    Ls(Watch),
    /// One node
    Show {
        /// Its name
        id: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// No path crosses a relay any more, or nobody is sent to an edge any more
    Cordon {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        why: Reason,
        #[command(flatten)]
        ttl: Ttl,
    },
    /// Takes a cordon back
    Uncordon {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        why: Reason,
    },
    Drain(drain::Drain),
    /// Takes a drain back
    Undrain {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        why: Reason,
    },
    /// Shuts a node out whose machine was stolen or sold: its certificates are refused everywhere
    Revoke {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        why: Reason,
    },
    /// Takes a revocation back
    Unrevoke {
        /// The relay or edge
        id: String,
        #[command(flatten)]
        why: Reason,
    },
    /// Takes a node that is gone off the list; a revocation stays
    Rm {
        /// The relay or edge
        id: String,
        /// Why; it stands in the audit
        #[arg(long, value_name = "TEXT", default_value = "it is gone")]
        reason: String,
        #[command(flatten)]
        owner: Owner,
    },
}

/// `down` becomes `down since` and the time.
fn say_since_when(node: &mut Value) {
    if let (Some("down"), Some(down_ms)) = (node["state"].as_str(), node["down_ms"].as_u64()) {
        node["state"] = format!("down since {}", output::utc_time(down_ms)).into();
    }
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    let post = async |id: &str, verb: &str, body: Value| {
        let path = format!("/nodes/{}/{verb}", escape(id));
        api.post(&path, &body).await
    };
    let nodes = async || Outcome::Ok(output::items(api.get("/nodes").await?));
    match verb {
        Verb::Ls(watch) => {
            let columns = [
                ("ID", "/id"),
                ("ROLE", "/role"),
                ("REGION", "/region"),
                ("CITY", "/city"),
                ("STATE", "/state"),
                ("CERTIFICATE", "/certificate"),
                ("ATTACHED", "/attached"),
                ("HTTP", "/http"),
                ("RTMP", "/rtmp"),
                ("ADMIN", "/admin"),
            ];
            let listed = async || {
                let mut nodes = nodes().await?;
                if context.format == Format::Table {
                    nodes.iter_mut().for_each(say_since_when);
                }
                output::list(context.format, &nodes, &columns)
            };
            watch.repeat(listed).await
        }
        Verb::Show { id, watch } => {
            let path = format!("/nodes/{}", escape(&id));
            watch
                .repeat(async || output::object(context.format, &api.get(&path).await?))
                .await
        }
        Verb::Cordon { id, why, ttl } => {
            let mut body = why.body();
            ttl.add_to(&mut body);
            print_change(
                context.format,
                &post(&id, "cordon", body).await?,
                "cordoned",
            )
        }
        Verb::Uncordon { id, why } => {
            let answer = post(&id, "uncordon", why.body()).await?;
            print_change(context.format, &answer, "not cordoned")
        }
        Verb::Drain(drain) => drain::run(drain, context).await,
        Verb::Undrain { id, why } => {
            let answer = post(&id, "undrain", why.body()).await?;
            print_change(context.format, &answer, "not draining")
        }
        Verb::Revoke { id, why } => {
            let answer = post(&id, "revoke", why.body()).await?;
            print_change(context.format, &answer, "revoked")
        }
        Verb::Unrevoke { id, why } => {
            let answer = post(&id, "unrevoke", why.body()).await?;
            print_change(context.format, &answer, "not revoked")
        }
        Verb::Rm { id, reason, owner } => {
            let answer = post(&id, "remove", owner.body(Some(&reason))).await?;
            print_change(context.format, &answer, "removed")
        }
    }
}
