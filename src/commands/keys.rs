//! `longspan key …`: the keys with which users' tokens are signed. A tenant's keys are in the controllers' store;
//! those in a key file (`auth.jwt_keys`) sign for `default` until they are bound. See also [`access_tokens`] and [`stream_keys`].

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use longspan_api::{
    BindRequest, KeyKind, KeySettings, NewSigningKey, RevokeRequest, SigningKey, SigningKeyRequest,
};
use longspan_command::{
    Context, Failure, Outcome, http::escape, jwt_keys, output, table, text_file,
};
use serde_json::{Value, json};

use super::{access_tokens, changes, key_file::KeyFile, overrides::Owner, printable, stream_keys};

#[derive(Debug, Subcommand)]
pub enum Verb {
    Create(Create),
    /// List the signing keys in a key file or in the store, without their secrets
    Ls {
        #[command(flatten)]
        file: KeyFile,
        /// List the keys in the store, including those imported from key files
        #[arg(long, conflicts_with = "file")]
        stored: bool,
        /// List this tenant's keys in the store
        #[arg(long, conflicts_with = "file")]
        tenant: Option<String>,
    },
    /// Bind a key from a key file to one tenant, or let it sign for all; until then it signs for `default`
    Bind {
        /// The ID, as listed by `longspan key ls --stored`
        id: String,
        /// The only tenant that it signs for
        #[arg(long, required_unless_present = "all_tenants")]
        tenant: Option<String>,
        /// Let it sign for every tenant, present and future; a token's claim `tenant` chooses
        #[arg(long, conflicts_with = "tenant")]
        all_tenants: bool,
        /// Has no effect
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        owner: Owner,
    },
    /// Allow or forbid a tenant's key to call LiveKit's server API
    Set {
        /// The ID, as listed by `longspan key ls --stored`
        id: String,
        /// Whether its tokens may create, list, end and moderate the tenant's rooms
        #[arg(long, required = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        server_api: Option<bool>,
        #[command(flatten)]
        owner: Owner,
    },
    /// Revoke a signing key; its tokens are refused, and their sessions end
    Revoke {
        /// The ID, as listed by `longspan key ls --stored`
        id: String,
        #[command(flatten)]
        owner: Owner,
    },
    Token(access_tokens::Options),
    /// Manage stream keys, with which encoders publish
    #[command(subcommand)]
    Stream(stream_keys::Verb),
}

/// Create a signing key; its secret is shown only once
///
/// The key signs for one tenant, and the controllers store it. With only --id, or with --file, it is added to a key
/// file instead, and signs for `default` until you run `longspan key bind`.
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("stored").multiple(true).conflicts_with("file")),
    mut_arg("file", |file| file.requires("id"))
)]
pub struct Create {
    /// The tenant that the key signs for [default: that of the app token, or `default`]
    #[arg(long, group = "stored")]
    tenant: Option<String>,
    /// The key's ID (a token's kid or iss); an app token cannot choose it [default: random]
    #[arg(long)]
    id: Option<String>,
    /// Instead of a secret, use this RSA, P-256 or Ed25519 public key (PEM or JWK)
    #[arg(long, value_name = "FILE", group = "stored")]
    public_key: Option<PathBuf>,
    /// The kid in the tokens of --public-key [default: the JWK's, or the key's ID]
    #[arg(long, group = "stored", requires = "public_key")]
    kid: Option<String>,
    /// Instead of a secret, use the public keys at this URL
    #[arg(long, value_name = "URL", group = "stored", conflicts_with_all = ["public_key", "kid"])]
    jwks_url: Option<String>,
    #[command(flatten)]
    file: KeyFile,
    #[command(flatten)]
    owner: Owner,
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Create(Create {
            id: Some(id),
            tenant: None,
            public_key: None,
            jwks_url: None,
            file,
            ..
        }) => create_in_file(&file.path(context)?, &id, context),
        Verb::Create(options) => create_in_store(options, context).await,
        Verb::Ls {
            file,
            stored: false,
            tenant: None,
        } => list_file(&file.path(context)?, context),
        Verb::Ls { tenant, .. } => {
            let path = changes::with_query("/keys", &[("tenant", tenant.as_deref())]);
            let json = context.api()?.get(&path).await?;
            printable::show(context.format, json, list_stored)
        }
        Verb::Bind {
            id,
            tenant,
            all_tenants,
            force,
            owner,
        } => {
            let path = format!("/keys/{}/bind", escape(&id));
            let done = format!(
                "{id}: bound to {}",
                tenant.as_deref().unwrap_or("all tenants")
            );
            let body = BindRequest {
                tenant,
                all_tenants,
                force,
                owner: owner.name(),
            };
            changes::apply(context, &path, &body, &done).await
        }
        Verb::Set {
            id,
            server_api,
            owner,
        } => {
            let body = KeySettings {
                server_api: server_api == Some(true),
                owner: owner.name(),
            };
            let path = format!("/keys/{}/settings", escape(&id));
            let json = context.api()?.send(&path, &body).await?;
            printable::show(context.format, json, |key| list_stored(vec![key]))
        }
        Verb::Revoke { id, owner } => {
            let path = format!("/keys/{}/revoke", escape(&id));
            let (owner, done) = (owner.name(), format!("{id}: revoked"));
            let body = RevokeRequest { owner };
            changes::apply(context, &path, &body, &done).await
        }
        Verb::Token(options) => access_tokens::run(&options, context),
        Verb::Stream(verb) => stream_keys::run(verb, context).await,
    }
}

fn create_in_file(file: &Path, id: &str, context: &Context) -> Outcome {
    let secret = jwt_keys::create(file, id)?;
    eprintln!(
        "longspan: added key {id} to {}; edges load a controller's file within seconds, and their own on SIGHUP or restart",
        file.display()
    );
    eprintln!(
        "longspan: from backbone version 0.10 on, key {id} signs only for the tenant default; longspan key bind changes that"
    );
    output::object(context.format, &json!({ "id": id, "secret": secret }))
}

async fn create_in_store(options: Create, context: &Context) -> Outcome {
    let body = SigningKeyRequest {
        public_key: options.public_key.as_deref().map(public_key).transpose()?,
        tenant: options.tenant,
        id: options.id,
        kid: options.kid,
        jwks_url: options.jwks_url,
        owner: options.owner.name(),
    };
    let json = context.api()?.send("/keys", &body).await?;
    output::show(context.format, &json, |key: NewSigningKey| {
        let secret = key.secret.map(|secret| ("secret", secret));
        let rows = [("id", key.id), ("tenant", key.tenant)].into_iter();
        let rows = rows.chain(secret).map(|(name, it)| vec![name.into(), it]);
        output::table(&rows.collect::<Vec<_>>())
    })?;
    changes::warn_of_delay(&output::decode::<NewSigningKey>(&json)?.unreached);
    Ok(())
}

/// Reads the file of `--public-key`. A private key must not leave this machine.
fn public_key(file: &Path) -> Outcome<String> {
    let name = file.display();
    let text = text_file::read(file)
        .map_err(|why| Failure::usage(format!("cannot read --public-key {name}: {why}")))?;
    // The private part of a JWK is `d` (RFC 7518 §6.2.2, §6.3.2).
    let is_private_jwk = serde_json::from_str(&text).is_ok_and(|it: Value| it.get("d").is_some());
    if is_private_jwk || text.contains("PRIVATE KEY-----") {
        return Err(Failure::usage(format!(
            "{name} contains a private key; pass its public key (openssl pkey -pubout)"
        )));
    }
    Ok(text)
}

fn list_file(file: &Path, context: &Context) -> Outcome {
    let keys: Vec<Value> = jwt_keys::read(file)?
        .iter()
        .map(|(id, secret)| json!({ "id": id, "bytes": secret.len() }))
        .collect();
    output::list(context.format, &keys, &[("ID", "/id"), ("BYTES", "/bytes")])
}

fn list_stored(keys: Vec<SigningKey>) -> String {
    for key in &keys {
        for warning in &key.warnings {
            eprintln!("longspan: warning: key {} {warning}", key.id);
        }
    }
    table! { key in &keys;
        "ID" => key.id,
        "TENANT" => key.tenant.as_deref().or((key.kind != KeyKind::Revoked).then_some("(all)")),
        "KIND" => key.kind,
        "KIDS" => key.kids,
        "CREATED" => output::utc_time(key.created_ms),
        "KEY FILES" => key.files,
        "JWKS URL" => key.jwks_url,
        "SERVER API" => if key.server_api { "yes" } else { "no" },
    }
}
