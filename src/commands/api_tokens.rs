//! `longspan api-token …`: named tokens for the operator API.

use clap::Subcommand;
use longspan_api::{ApiToken, ApiTokenRequest};
use longspan_command::{Context, Outcome, output, table};

use super::{
    overrides::{Owner, Ttl},
    tokens::revoke,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create an API token; it is shown only once
    ///
    /// Use it like the admin token: with --token-file, in LONGSPAN_ADMIN_TOKEN, or as a bearer token.
    Create {
        /// Its name, which the audit log records
        name: String,
        /// monitor reads nodes and links, but no data of users; viewer also reads all tenants' rooms and attendance;
        /// operator also changes nodes, links and rooms; admin may do everything; app manages one tenant's rooms, keys and webhooks
        #[arg(long, value_parser = ["monitor", "viewer", "operator", "admin", "app"])]
        role: String,
        /// The tenant of an app token
        #[arg(long, required_if_eq("role", "app"))]
        tenant: Option<String>,
        /// Requests per second, averaged over 10 s; further ones get HTTP 429 [default: no limit]
        #[arg(long, value_name = "N")]
        rate_limit: Option<u32>,
        #[command(flatten)]
        ttl: Ttl,
        #[command(flatten)]
        owner: Owner,
    },
    /// List API tokens, without their secrets
    Ls,
    /// Revoke an API token
    Revoke {
        /// Its name
        name: String,
        #[command(flatten)]
        owner: Owner,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Create {
            name,
            role,
            tenant,
            rate_limit,
            ttl,
            owner,
        } => {
            let body = ApiTokenRequest {
                name,
                role: role.as_str().into(),
                tenant,
                rate_limit,
                ttl_s: ttl.seconds(),
                owner: owner.name(),
            };
            let json = api.send("/api-tokens", &body).await?;
            output::show(context.format, &json, |ApiToken { name, token, .. }| {
                eprintln!("longspan: API token {name} ({role}); it is shown only once:");
                token.unwrap_or_default() + "\n"
            })
        }
        Verb::Ls => output::show(context.format, &api.get("/api-tokens").await?, list),
        Verb::Revoke { name, owner } => revoke(context, "/api-tokens", &name, &owner).await,
    }
}

fn list(tokens: Vec<ApiToken>) -> String {
    table! { token in &tokens;
        "NAME" => token.name,
        "ROLE" => token.role,
        "TENANT" => token.tenant,
        "CREATED" => output::utc_time(token.created_ms),
        "EXPIRES" => token.expires_ms.map_or("never".into(), output::utc_time),
        "REQUESTS/S" => token.rate_limit,
    }
}
