//! `longspan recording policy` and `longspan recording store …`

use std::{fs, path::PathBuf, time::Duration};

use clap::{Args, Subcommand, builder::BoolishValueParser};
use longspan_api::{
    RecordingPolicy, RecordingPolicyRequest, RecordingStore, RecordingStoreRequest,
    TestedRecordingStore,
};
use longspan_command::{Context, Failure, Outcome, http::escape, output, table};

use super::{
    super::{
        changes::{self, Audit, with_query},
        printable,
    },
    request,
};

const DAY_MS: u64 = 24 * 3_600_000;

/// Record rooms automatically and set how long recordings are kept; without options, list the policies
#[derive(Debug, Args)]
pub struct Policy {
    /// The room [default: all of the tenant's rooms]
    room: Option<String>,
    /// The tenant [default: that of the app token, or `default`]
    #[arg(long)]
    tenant: Option<String>,
    /// Start a recording with the room's first stream
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    auto: Option<bool>,
    /// Delete recordings, also existing ones, this long after their end, such as 90d; `forever` keeps them
    #[arg(long, value_name = "TIME", value_parser = keep)]
    keep: Option<Duration>,
    /// Remove the earlier values
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    audit: Audit,
}

#[derive(Debug, Subcommand)]
pub enum StoreVerb {
    /// Create a store, or replace its settings and credentials, after an edge has tested the bucket
    Set(Box<Store>),
    /// List the stores, without their secrets
    Ls,
    /// Remove a store that has no recordings
    Rm {
        /// The store's name
        name: String,
        #[command(flatten)]
        audit: Audit,
    },
}

#[derive(Debug, Args)]
pub struct Store {
    /// A name for the store
    name: String,
    /// The service's URL without the bucket, such as https://s3.eu-central-1.amazonaws.com
    #[arg(long, value_name = "URL")]
    #[allow(rustdoc::bare_urls, reason = "it is help text")]
    endpoint: String,
    /// The bucket, which must exist
    #[arg(long)]
    bucket: String,
    /// A folder in the bucket
    #[arg(long)]
    prefix: Option<String>,
    /// The region in requests' signatures [default: us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// Put the bucket into the host name, as Alibaba OSS and Tencent COS require
    #[arg(long)]
    virtual_hosted: bool,
    /// The endpoint is a domain of the bucket itself, as Alibaba OSS requires of new accounts in mainland China
    #[arg(long, conflicts_with = "virtual_hosted")]
    custom_domain: bool,
    /// Set it without testing the bucket
    #[arg(long)]
    skip_test: bool,
    /// The country in which it keeps data, such as CN
    #[arg(long, value_name = "CODE")]
    country: String,
    /// Use it only for this tenant [default: for all that have no store of their own]
    #[arg(long)]
    tenant: Option<String>,
    /// The ID of the access key
    #[arg(long, value_name = "ID")]
    access_key: String,
    /// A file with the key's secret; /dev/stdin reads it from a pipe
    #[arg(long, value_name = "FILE")]
    secret_key_file: PathBuf,
    #[command(flatten)]
    audit: Audit,
}

pub fn keep(text: &str) -> Result<Duration, String> {
    match text {
        "forever" => Ok(Duration::ZERO),
        time => Some(output::duration(time)?)
            .filter(|it| it.as_millis() > 0)
            .ok_or("expected a time above 0, or forever".into()),
    }
}

pub async fn policy(options: Policy, context: &Context) -> Outcome {
    let api = context.api()?;
    if options.auto.is_none() && options.keep.is_none() && !options.reset {
        let path = with_query(
            "/recording-policies",
            &[("tenant", options.tenant.as_deref())],
        );
        let mut all = output::items(api.get(&path).await?);
        let applies =
            |room: &String, it: &serde_json::Value| it["room"].is_null() || it["room"] == **room;
        all.retain(|it| options.room.as_ref().is_none_or(|room| applies(room, it)));
        return printable::show(context.format, all.into(), policies);
    }
    let body = RecordingPolicyRequest {
        tenant: options.tenant,
        room: options.room,
        auto: options.auto,
        keep_s: changes::seconds(options.keep),
        reset: options.reset,
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    let json = api.send("/recording-policies", &body).await?;
    printable::show(context.format, json, |it| policies(vec![it]))
}

/// The inverse of [`keep`].
pub fn keep_text(seconds: f64) -> String {
    match (seconds * 1e3) as u64 {
        0 => "forever".into(),
        ms if ms.is_multiple_of(DAY_MS) => format!("{}d", ms / DAY_MS),
        ms => output::short_duration(ms),
    }
}

fn policies(all: Vec<RecordingPolicy>) -> String {
    table! { it in &all;
        "TENANT" => it.tenant,
        "ROOM" => it.room.as_deref().unwrap_or("*"),
        "AUTO" => it.auto.map_or("-", |auto| if auto { "on" } else { "off" }),
        "KEEP" => it.keep_s.map_or("-".into(), keep_text),
    }
}

pub async fn store(verb: StoreVerb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        StoreVerb::Ls => {
            printable::show(context.format, api.get("/recording-stores").await?, stores)
        }
        StoreVerb::Set(it) => {
            let unreadable = |why: &dyn std::fmt::Display| {
                Failure::failed(format!(
                    "cannot read {}: {why}",
                    it.secret_key_file.display()
                ))
            };
            let secret = fs::read(&it.secret_key_file).map_err(|why| unreadable(&why))?;
            let secret = longspan_proto::text::decode(&secret).map_err(|why| unreadable(&why))?;
            let body = RecordingStoreRequest {
                name: it.name,
                tenant: it.tenant,
                endpoint: it.endpoint,
                bucket: it.bucket,
                prefix: it.prefix,
                region: it.region,
                virtual_hosted: it.virtual_hosted,
                custom_domain: it.custom_domain,
                skip_test: it.skip_test,
                country: it.country,
                access_key: it.access_key,
                secret_key: secret.trim().into(),
                reason: it.audit.reason,
                owner: it.audit.owner.name(),
            };
            let json = api.send("/recording-stores", &body).await?;
            printable::show(context.format, json, |it: TestedRecordingStore| {
                (it.warnings.iter()).for_each(|why| eprintln!("longspan: warning: {why}"));
                (it.tested_by.iter())
                    .for_each(|edge| eprintln!("longspan: {edge} has tested the bucket"));
                stores(vec![it.store])
            })
        }
        StoreVerb::Rm { name, audit } => {
            let path = format!("/recording-stores/{}/remove", escape(&name));
            let json = api.send(&path, &request(audit)).await?;
            printable::show(context.format, json, |it: RecordingStore| {
                format!("{}: removed\n", it.name)
            })
        }
    }
}

fn stores(all: Vec<RecordingStore>) -> String {
    table! { it in &all;
        "NAME" => it.name,
        "TENANT" => it.tenant.as_deref().unwrap_or("*"),
        "COUNTRY" => it.country,
        "ENDPOINT" => it.endpoint,
        "BUCKET" => format!("{}/{}", it.bucket, it.prefix).trim_end_matches('/'),
        "ACCESS KEY" => it.access_key,
    }
}
