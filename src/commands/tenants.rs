//! `longspan tenant …`

use clap::{Args, Subcommand};
use longspan_api::{QuotaChange, RemoveTenantRequest, Tenant, TenantRequest};
use longspan_command::{Context, Failure, Outcome, Watch, fields, http::escape, output, table};

use super::{
    changes::{Audit, PolicyOptions},
    erasures, impact,
    room_policy::paths_text,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create a tenant, with quotas and a default policy for its rooms
    Create(Settings),
    /// List tenants and their quotas
    Ls(Watch),
    /// Show a tenant's usage, quotas and default room policy
    Show {
        /// The tenant
        tenant: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Change a tenant's quotas, home or default room policy
    ///
    /// Settings that you omit keep their values. A quota refuses new sessions, and ends none.
    Set {
        /// Remove these quotas
        #[arg(long, value_name = "QUOTAS", value_delimiter = ',', value_parser = ["rooms", "publishers", "viewers", "mbps", "transcodes", "slides_mb", "exports"])]
        unlimited: Option<Vec<String>>,
        /// Remove the default room policy
        #[arg(long)]
        reset_policy: bool,
        /// Show how many classes would stop, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// Remove a tenant, and erase its messages, events, attendance and session records
    Rm {
        /// The tenant
        tenant: String,
        /// Also end its rooms and revoke its keys and API tokens
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        audit: Audit,
    },
}

/// A tenant and its settings.
#[derive(Debug, Args)]
pub struct Settings {
    /// The tenant
    tenant: String,
    #[command(flatten)]
    audit: Audit,
    /// With =false, each of its classes inherits the messages and state of the one that has ended
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    start_empty: Option<bool>,
    /// Let LiveKit's sessions continue after their tokens have expired; on for a new tenant
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    livekit_refresh: Option<bool>,
    /// Share the public chat and transcriptions of LiveKit's clients with the classroom, which stores them; on for a new tenant
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    livekit_chat: Option<bool>,
    /// The region that gets the message logs of its rooms, so that they work while it is cut off; "" removes it
    #[arg(long, value_name = "REGION")]
    home: Option<String>,
    /// Maximum number of rooms in use
    #[arg(long, value_name = "N", help_heading = "Quotas")]
    rooms: Option<u32>,
    /// Maximum number of published streams
    #[arg(long, value_name = "N", help_heading = "Quotas")]
    publishers: Option<u32>,
    /// Maximum number of participants in all rooms
    #[arg(long, value_name = "N", help_heading = "Quotas")]
    viewers: Option<u32>,
    /// Maximum Mbit/s to and from users
    #[arg(long, value_name = "N", help_heading = "Quotas", value_parser = output::number)]
    mbps: Option<f64>,
    /// Maximum number of video renditions that are transcoded at once
    #[arg(long, value_name = "N", help_heading = "Quotas")]
    transcodes: Option<u32>,
    /// Maximum size of all slides, in MB
    #[arg(long, value_name = "N", help_heading = "Quotas")]
    slides_mb: Option<u32>,
    /// Maximum number of exports that run at once; further ones wait, and 0 refuses them
    #[arg(long, value_name = "N", help_heading = "Quotas")]
    exports: Option<u32>,
    #[command(flatten)]
    policy: PolicyOptions,
}

impl Settings {
    fn request(self) -> TenantRequest {
        let counts = [
            self.rooms,
            self.publishers,
            self.viewers,
            self.transcodes,
            self.slides_mb,
            self.exports,
        ];
        let has_quotas = counts != [None; 6] || self.mbps.is_some();
        TenantRequest {
            tenant: Some(self.tenant),
            quotas: has_quotas.then_some(QuotaChange {
                rooms: self.rooms,
                publishers: self.publishers,
                viewers: self.viewers,
                mbps: self.mbps,
                transcodes: self.transcodes,
                slides_mb: self.slides_mb,
                exports: self.exports,
            }),
            policy: self.policy.settings(),
            start_empty: self.start_empty,
            livekit_refresh: self.livekit_refresh,
            livekit_chat: self.livekit_chat,
            home: self.home,
            reason: self.audit.reason,
            owner: self.audit.owner.name(),
            ..TenantRequest::default()
        }
    }
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let path = |tenant: &str| format!("/tenants/{}", escape(tenant));
    match verb {
        Verb::Create(settings) => {
            let json = context.api()?.send("/tenants", &settings.request()).await?;
            impact::warn(&json);
            output::show(context.format, &json, show)
        }
        Verb::Ls(watch) => context.show("/tenants", watch, list).await,
        Verb::Show { tenant, watch } => context.show(&path(&tenant), watch, show).await,
        Verb::Set {
            unlimited,
            reset_policy,
            dry_run,
            settings,
        } => {
            let path = path(&settings.tenant);
            let body = TenantRequest {
                unlimited,
                reset_policy,
                dry_run,
                ..settings.request()
            };
            let sets = body.quotas.is_some()
                || body.policy.is_some()
                || [body.start_empty, body.livekit_refresh, body.livekit_chat] != [None; 3]
                || body.home.is_some();
            if !sets && body.unlimited.is_none() && !reset_policy {
                return Err(Failure::usage(
                    "nothing to change; see longspan tenant set --help",
                ));
            }
            let json = context.api()?.send(&path, &body).await?;
            if dry_run {
                return impact::show_dry_run(context, &json);
            }
            impact::warn(&json);
            output::show(context.format, &json, show)
        }
        Verb::Rm {
            tenant,
            force,
            audit,
        } => {
            let body = RemoveTenantRequest {
                force,
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let (path, done) = (path(&tenant) + "/remove", format!("{tenant}: removed"));
            erasures::request(context, &path, &body, &done).await
        }
    }
}

fn list(tenants: Vec<Tenant>) -> String {
    table! { tenant in &tenants;
        "TENANT" => tenant.tenant,
        "MAX ROOMS" => tenant.quotas.rooms,
        "MAX PUBLISHERS" => tenant.quotas.publishers,
        "MAX VIEWERS" => tenant.quotas.viewers,
        "MAX MBIT/S" => tenant.quotas.mbps,
        "PATHS" => paths_text(tenant.policy.as_ref()),
    }
}

fn show(tenant: Tenant) -> String {
    let (policy, usage, quotas) = (tenant.policy.as_ref(), tenant.usage, tenant.quotas);
    let retention = policy.map(|it| it.retention).unwrap_or_default();
    let head = fields! {
        "Tenant" => tenant.tenant,
        "Created" => (tenant.created_ms > 0).then(|| output::utc_time(tenant.created_ms)),
        "Home" => tenant.home,
        "Start empty" => tenant.start_empty,
        "LiveKit refresh" => tenant.livekit_refresh,
        "LiveKit chat" => tenant.livekit_chat,
        "Paths" => paths_text(policy),
        "Retained messages" => retention.messages,
        "Retained bytes" => retention.bytes.map(output::short_size),
        "Retained age" => retention.age_ms.map(output::short_duration),
    };
    let number = |count: Option<u32>| count.map(f64::from);
    let count = |name, used, limit| (name, number(used), number(limit));
    let rows = [
        count("rooms", usage.map(|it| it.rooms), quotas.rooms),
        count(
            "publishers",
            usage.map(|it| it.publishers),
            quotas.publishers,
        ),
        count("viewers", usage.map(|it| it.viewers), quotas.viewers),
        ("mbps", usage.map(|it| it.mbps), quotas.mbps),
        count(
            "transcodes",
            usage.map(|it| it.transcodes),
            quotas.transcodes,
        ),
        count("slides_mb", None, quotas.slides_mb),
        count("exports", usage.map(|it| it.exports), quotas.exports),
    ];
    let quotas = table! { (name, used, limit) in rows;
        "QUOTA" => name,
        "USED" => used,
        "LIMIT" => limit.map_or("unlimited".into(), |limit| output::text(&limit)),
    };
    format!("{head}\n{quotas}")
}
