//! Logs to stderr, as text or JSON. The filter can change at runtime.

use std::io::IsTerminal;

use longspan_command::{Failure, Outcome};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::{
    EnvFilter, Layer, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt,
};

use crate::config::{self, LogFormat};

/// Lines that wait for a reader of stderr that is slow or stuck. Further ones are dropped and counted.
const QUEUE: usize = 16_384;

/// Changes the log filter. Dropping it writes the lines that wait, and ends the log.
pub struct Filter {
    handle: reload::Handle<EnvFilter, Registry>,
    _writer: WorkerGuard,
}

/// Starts logging. Call this once.
pub fn init(log: &config::Log) -> Outcome<Filter> {
    let (filter, handle) = reload::Layer::new(parse(&log.level)?);
    let (queue, _writer) = NonBlockingBuilder::default()
        .buffered_lines_limit(QUEUE)
        .thread_name("log")
        .finish(std::io::stderr());
    let writer = move || {
        if let dropped @ 1.. = queue.error_counter().dropped_lines() {
            metrics::describe_counter!(
                "longspan_log_lines_dropped_total",
                "Lines of the process's own log that were dropped because nothing read its standard error."
            );
            metrics::counter!("longspan_log_lines_dropped_total").absolute(dropped as u64);
        }
        queue.clone()
    };
    let lines = fmt::layer()
        .with_writer(writer)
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
    Ok(Filter { handle, _writer })
}

impl Filter {
    /// Sets another filter. The old one stays if the new one is invalid.
    pub fn change(&self, level: &str) -> Outcome {
        self.handle.reload(parse(level)?).map_err(Failure::failed)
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
