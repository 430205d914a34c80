//! Runs a relay, an edge or a controller from its configuration, until a signal stops it.

mod certificate;
mod check;
mod controller;
mod edge;
mod edge_ice;
mod edge_limits;
mod edge_steering;
pub mod etcd;
mod monitor;
mod node;
mod old_key_file;
mod public_tls;
mod range;
mod relay;
mod service_manager;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use longspan_command::{
    Failure, Outcome, Role, block_on, open_files,
    signals::{Signal, Signals},
    text_file,
};
use longspan_relay::node::Handle;
use longspan_task::essential;
use tokio_util::sync::CancellationToken;

use crate::{
    admin::{Admin, Debug, Ready},
    config::{self, Document},
    log::{self, Filter},
};

pub use certificate::invalid as invalid_certificate;
use certificate::{Reread, Watched};
pub use check::{check, check_values, has_device, lacks_sandbox};

/// The options of all roles.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Configuration file (TOML); `longspan config schema` lists its keys
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Set a configuration key, overriding the file and the environment
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Exit when standard input closes, so that the nodes of `up` never outlive it
    #[arg(long, hide = true)]
    pub with_parent: bool,
    /// Attract no users and no jobs, for the trial run of `join`
    #[arg(long, hide = true)]
    pub trial: bool,
}

impl Options {
    /// The configuration alone decides.
    pub fn new(config: PathBuf) -> Options {
        Options {
            config,
            set: Vec::new(),
            with_parent: false,
            trial: false,
        }
    }
}

/// A role whose listeners are open.
pub struct BoundRole {
    /// Runs the role until the shutdown token is cancelled.
    pub run: std::pin::Pin<Box<dyn Future<Output = Outcome> + Send>>,
    /// For `/readyz`.
    pub ready: Ready,
    /// For `/debug/state`.
    pub debug: Debug,
    /// Applies a new configuration after SIGHUP.
    pub reload: Reload,
    /// Reads the certificate's files again; None: there is none, or it renews it itself.
    pub certificate: Option<Reread>,
    /// The certificate that users see.
    pub public_certificate: Option<Watched>,
    /// The forwarding node; None: it is a controller.
    pub node: Option<Handle>,
}

/// Applies the keys that can change at runtime. After an error the old ones stay.
pub type Reload = Box<dyn Fn(&Document) -> Outcome + Send + Sync>;

pub fn run(role: Role, options: &Options) -> Outcome {
    let document = Document::load(&options.config, Some(role), &options.set)?;
    for fault in document.check_values()? {
        // Not through the log, whose filter may be the invalid value.
        eprintln!("longspan: warning: {fault}");
    }
    block_on(serve(document, options))
}

async fn serve(document: Document, options: &Options) -> Outcome {
    let shutdown = CancellationToken::new();
    let role = document.role();
    let (log, admin, data_dir) = match role {
        Role::Relay => {
            let config: config::Relay = document.parse()?;
            (config.log, config.admin, config.data.dir)
        }
        Role::Edge => {
            let config: config::Edge = document.parse()?;
            (config.relay.log, config.relay.admin, config.relay.data.dir)
        }
        Role::Controller => {
            let config: config::Controller = document.parse()?;
            (config.log, config.admin, None)
        }
    };
    let filter = log::init(&log)?;
    for why in Document::misspelt(std::env::vars_os()) {
        tracing::warn!("{why}");
    }
    open_files::raise();
    let admin = Admin::bind(admin.listen, role).await?;
    let _lock = data_dir.as_deref().map(node::lock_data_dir).transpose()?;
    let url = admin.url();
    let bound = match role {
        Role::Relay => relay::bind(document.parse()?, url, shutdown.clone()).await?,
        Role::Edge => edge::bind(document.parse()?, url, options.trial, shutdown.clone()).await?,
        Role::Controller => controller::bind(document.parse()?, shutdown.clone()).await?,
    };
    // The admin listener stops last, so that it reports the state of a drain until the end.
    let admin_stop = CancellationToken::new();
    let address = admin.url();
    let report = essential("watchdog", service_manager::report(bound.ready.clone()));
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(report));
    if let Some(node) = &bound.node {
        tokio::spawn(
            shutdown
                .clone()
                .run_until_cancelled_owned(admin.answer(node)),
        );
    }
    let admin = admin.run(bound.ready, bound.debug, admin_stop.clone());
    let admin = tokio::spawn(essential("admin listener", admin));
    tracing::info!(%role, version = env!("CARGO_PKG_VERSION"), admin = %address, "started");
    let certificate: Option<Arc<Reread>> = bound.certificate.map(Arc::new);
    if let Some(reread) = &certificate
        && let Some((files, renewal)) = tls_of(&document, bound.node)?
    {
        let keep = essential(
            "certificate renewal",
            certificate::keep(files, renewal, reread.clone()),
        );
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(keep));
    }
    let public = bound.public_certificate.map(Arc::new);
    if let Some(public) = public.clone() {
        let watch = essential("certificate watch", certificate::watch(public));
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(watch));
    }
    let mut running = tokio::spawn(bound.run);
    let mut current = document;
    let mut signals = Signals::new(options.with_parent)?;
    let stopped = loop {
        tokio::select! {
            ended = &mut running => break ended,
            signal = signals.next() => match signal {
                Signal::Reload => {
                    reload(&mut current, options, &filter, &bound.reload);
                    let own = certificate.as_ref().map(|reread| reread());
                    let public = public.as_ref().map(|public| (public.reread)());
                    for failure in [own, public].into_iter().flatten().filter_map(Result::err) {
                        tracing::error!(%failure, "cannot reload the certificate; keeping the current one");
                    }
                }
                Signal::Stop if shutdown.is_cancelled() => {
                    return Err(Failure::failed("received a second signal; exiting immediately"));
                }
                Signal::Stop => {
                    tracing::info!("stopping");
                    shutdown.cancel();
                    service_manager::stopping();
                }
            },
        }
    };
    admin_stop.cancel();
    let _ = admin.await;
    match stopped {
        Ok(outcome) if shutdown.is_cancelled() => outcome,
        Ok(_) => Err(Failure::failed(format!(
            "the {role} exited unexpectedly; see its log"
        ))),
        Err(error) => Err(Failure::failed(format!("the {role} failed: {error}"))),
    }
}

/// Applies a changed configuration file, or logs why it keeps the old one.
fn reload(current: &mut Document, options: &Options, filter: &Filter, apply: &Reload) {
    let changed = || -> Outcome<Document> {
        let new = Document::load(&options.config, Some(current.role()), &options.set)?;
        for key in current.changes(&new).iter().filter(|key| !key.reloads) {
            tracing::warn!(
                key = key.path,
                "configuration key changed; restart required"
            );
        }
        // If the role refuses the configuration, the log filter stays as well.
        apply(&new)?;
        filter.change(&log_config(&new)?.level)?;
        Ok(new)
    };
    match changed() {
        Ok(new) => {
            *current = new;
            tracing::info!(file = %options.config.display(), "configuration reloaded");
        }
        Err(failure) => {
            tracing::error!(%failure, "reload failed; keeping the last valid configuration");
        }
    }
}

fn log_config(document: &Document) -> Outcome<config::Log> {
    Ok(match document.role() {
        Role::Relay => document.parse::<config::Relay>()?.log,
        Role::Edge => document.parse::<config::Edge>()?.relay.log,
        Role::Controller => document.parse::<config::Controller>()?.log,
    })
}

/// Reads a bearer token from a file.
fn read_token(file: &Path) -> Outcome<String> {
    text_file::token(file)
        .map_err(|error| Failure::failed(format!("cannot use {}: {error}", file.display())))
}

/// The files of the process's certificate, and the node whose controllers renew it.
fn tls_of(
    document: &Document,
    node: Option<Handle>,
) -> Outcome<Option<(config::Tls, Option<Handle>)>> {
    if document.role() == Role::Controller {
        let config: config::Controller = document.parse()?;
        return Ok(config.tls.map(|files| (files, None)));
    }
    let config: config::Relay = document.parse()?;
    let renewal = node.filter(|_| config.tls.renew);
    Ok(Some((config.tls, renewal)))
}
