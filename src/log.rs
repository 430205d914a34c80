//! Logs to stderr, as text or JSON. The filter can change at runtime.

use std::io::IsTerminal;

use longspan_command::{Failure, Outcome};
use tracing_subscriber::{
    EnvFilter, Layer, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt,
};

use crate::config::{self, LogFormat};

/// Changes the log filter.
pub struct Filter(reload::Handle<EnvFilter, Registry>);

/// Starts logging. Call this once.
pub fn init(log: &config::Log) -> Outcome<Filter> {
    let (filter, handle) = reload::Layer::new(parse(&log.level)?);
    let lines = fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    let lines = match log.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .try_init()
        .map_err(Failure::failed)?;
    Ok(Filter(handle))
}

impl Filter {
    /// Sets another filter. The old one stays if the new one is invalid.
    pub fn change(&self, level: &str) -> Outcome {
        self.0.reload(parse(level)?).map_err(Failure::failed)
    }
}

/// Reads a filter.
pub fn parse(level: &str) -> Outcome<EnvFilter> {
    EnvFilter::try_new(level).map_err(|error| {
        Failure::usage(format!(
            "log.level {level:?}: {error}; use a filter such as info or longspan_relay=debug,info"
        ))
    })
}
