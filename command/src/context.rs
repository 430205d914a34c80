//! The options that all commands have: how to print, and which backbone is meant.

use std::{
    env,
    io::IsTerminal,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use hyper::Uri;
use longspan_http::{Options, tls};
use serde::de::DeserializeOwned;

use crate::{
    failure::{Failure, Outcome},
    http::{Api, Candidates},
    installed::Controller,
    local::data_dir,
    output::{self, Format},
    text_file,
};

/// The options of all commands.
#[derive(Debug, Clone, Args)]
pub struct Context {
    /// Output format
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        value_enum,
        default_value_t
    )]
    pub format: Format,
    /// URL of a controller, such as https://HOST:7580; several, repeated or separated by commas, are tried in order
    /// [default: the local controller or `longspan up`]
    #[arg(
        long,
        global = true,
        value_name = "URL",
        env = "LONGSPAN_CONTROLLER",
        value_delimiter = ',',
        help_heading = "Backbone options"
    )]
    controller: Vec<String>,
    /// CA certificate for HTTPS, a controller's ca.pem [default: that of the local controller, and the system's CAs]
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "LONGSPAN_CA_FILE",
        help_heading = "Backbone options"
    )]
    pub ca_file: Option<PathBuf>,
    /// File that contains the admin token [default: the token in LONGSPAN_ADMIN_TOKEN]
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        help_heading = "Backbone options"
    )]
    token_file: Option<PathBuf>,
    /// Data directory of `up`, `init` or `join` [default: $XDG_STATE_HOME/longspan; /var/lib/longspan/ROLE for
    /// `init` and `join` as root]
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "LONGSPAN_DATA_DIR",
        help_heading = "Backbone options"
    )]
    data_dir: Option<PathBuf>,
}

/// The option of commands whose answer changes over time.
#[derive(Debug, Clone, Copy, Args)]
pub struct Watch {
    /// Refresh every second until Ctrl-C
    #[arg(short, long)]
    pub watch: bool,
}

impl Watch {
    /// Whether `--watch` was given.
    pub fn is_on(self) -> bool {
        self.watch
    }

    /// Calls `show` once, or with `--watch` every second.
    pub async fn repeat(self, show: impl AsyncFn() -> Outcome) -> Outcome {
        /// The controller needs well under a millisecond for each answer.
        const EVERY: Duration = Duration::from_secs(1);
        if !self.watch {
            return show().await;
        }
        let terminal = std::io::stdout().is_terminal();
        loop {
            if terminal {
                // Cursor home, clear to the end (ECMA-48 CUP, ED).
                output::print("\x1b[H\x1b[J")?;
            }
            show().await?;
            tokio::time::sleep(EVERY).await;
        }
    }
}

impl Context {
    /// The data directory: `--data-dir`, or its default.
    pub fn data_dir(&self) -> Outcome<PathBuf> {
        self.data_dir.clone().map_or_else(data_dir::default, Ok)
    }

    /// The data directory that was named.
    pub fn given_data_dir(&self) -> Option<&Path> {
        self.data_dir.as_deref()
    }

    /// The controller that `longspan init` or `longspan join` made on this machine. A running `up` comes first.
    pub fn controller_here(&self) -> Outcome<Option<Controller>> {
        match data_dir::running(&self.data_dir()?)? {
            Some(_) => Ok(None),
            None => Controller::find(self.given_data_dir()),
        }
    }

    /// The command line of this program with which further commands find the same data directory, for hints.
    pub fn command(&self) -> Outcome<String> {
        let program = env::args().next().unwrap_or_else(|| "longspan".to_owned());
        let dir = self.data_dir()?;
        // Later commands have the same environment.
        let set_by_environment =
            env::var_os("LONGSPAN_DATA_DIR").map(PathBuf::from) == Some(dir.clone());
        if set_by_environment || data_dir::default().is_ok_and(|default| default == dir) {
            Ok(program)
        } else {
            Ok(format!("{program} --data-dir {}", dir.display()))
        }
    }

    /// Gets an object from the operator API and prints it: as it came, or with `render`.
    pub async fn show<T: DeserializeOwned>(
        &self,
        path: &str,
        watch: Watch,
        render: fn(T) -> String,
    ) -> Outcome {
        let api = self.api()?;
        let show = async || output::show(self.format, &api.get(path).await?, render);
        watch.repeat(show).await
    }

    /// The controller's operator API.
    pub fn api(&self) -> Outcome<Api> {
        if !self.controller.is_empty() {
            let bases = self.controller.iter().map(|url| base(url));
            let bases = bases.collect::<Outcome<Vec<String>>>()?;
            return Ok(Api {
                base: bases[0].clone(),
                transport: self.transport(&bases)?,
                candidates: Candidates::new(bases),
                token: self.token()?,
                hint: "the controller is unreachable (live streams are not affected); try another with \
                       --controller, or check /readyz on its admin listener; \
                       `longspan node status` on a relay or edge needs no controller",
            });
        }
        if let Some(controller) = self.controller_here()? {
            return Ok(Api {
                base: format!("{}/api/v1", controller.url),
                token: Some(self.token()?.unwrap_or(controller.token)),
                hint: "check that the local controller is running, and its log; \
                       `longspan node status` on a relay or edge needs no controller",
                ..Api::default()
            });
        }
        let dir = self.data_dir()?;
        let running = data_dir::running(&dir)?.ok_or_else(|| {
            Failure::failed(format!(
                "no controller found: set --controller http://HOST:7480 (or https://HOST:7580) or \
                 LONGSPAN_CONTROLLER, and --token-file or LONGSPAN_ADMIN_TOKEN; or start a trial backbone with \
                 `longspan up` (none is running in {}); `longspan node status` on a relay or edge needs no controller",
                dir.display()
            ))
        })?;
        let token = self.token()?.unwrap_or(running.admin_token);
        Ok(Api {
            base: format!("{}/api/v1", running.dashboard.trim_end_matches('/')),
            token: Some(token),
            hint: "check that the controller is running with `longspan lab node ls`; `longspan node status` needs no controller",
            ..Api::default()
        })
    }

    fn transport(&self, bases: &[String]) -> Outcome<Options> {
        let mut options = Options::default();
        if !bases.iter().any(|base| base.starts_with("https://")) {
            return Ok(options);
        }
        options.tls = match &self.ca_file {
            Some(file) => Some(tls::trusting(file, false).map_err(Failure::usage)?),
            None => {
                // The URL may be that of another backbone, so a local controller's broken files are no error.
                let local = Controller::find(self.given_data_dir()).ok().flatten();
                local.and_then(|local| tls::trusting(&local.ca?, true).ok())
            }
        };
        Ok(options)
    }

    fn token(&self) -> Outcome<Option<String>> {
        if let Some(file) = &self.token_file {
            return text_file::token(file).map(Some).map_err(|error| {
                Failure::usage(format!(
                    "cannot read --token-file {}: {error}",
                    file.display()
                ))
            });
        }
        // `$(cat FILE)` keeps a byte order mark and the carriage return of Windows.
        match env::var_os("LONGSPAN_ADMIN_TOKEN") {
            Some(token) if !token.is_empty() => text_file::bare_token(token.as_bytes())
                .map(Some)
                .map_err(|error| Failure::usage(format!("LONGSPAN_ADMIN_TOKEN: {error}"))),
            _ => Ok(None),
        }
    }
}

/// The base of the operator API at a `--controller` URL.
fn base(url: &str) -> Outcome<String> {
    let why = match url.trim().parse::<Uri>() {
        Ok(uri) if uri.scheme().is_none() => "it has no scheme".to_owned(),
        Ok(uri) if has_invalid_port(&uri) => "its port is not a number up to 65535".to_owned(),
        Ok(uri) => return Ok(format!("{}/api/v1", uri.to_string().trim_end_matches('/'))),
        Err(why) => why.to_string(),
    };
    Err(Failure::usage(format!(
        "invalid --controller {url:?}: {why}; expected a URL such as http://127.0.0.1:7480"
    )))
}

/// `Uri` ignores such a port, so the token would be sent to the default one.
fn has_invalid_port(uri: &Uri) -> bool {
    let authority = uri.authority();
    authority.is_some_and(|it| it.port().is_none() && !it.as_str().ends_with(it.host()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_with_an_impossible_port_is_refused() {
        for url in ["http://host:270800", "https://[::1]:75x0/"] {
            assert!(base(url).is_err(), "{url}");
        }
        for url in ["http://host:7480", "https://host", "http://[::1]"] {
            assert_eq!(base(url).unwrap(), format!("{url}/api/v1"));
        }
    }
}
