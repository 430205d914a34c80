//! Asks the application whether somebody may publish, play or join, after the token was checked.
//!
//! The URL is the edge's own `auth.webhook`, or else the backbone's, which comes with the keys.

mod answers;
mod turns;

use std::{net::IpAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::Full;
use hyper::body::Incoming;
use longspan_http::{Client, Options, tls, without_query};
use longspan_proto::control::AuthWebhook;
use serde::Serialize;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use self::{answers::Answers, turns::Turns};
use crate::{Verifier, auth::Denied};

/// Requests at once; further ones wait, and their time counts.
// limit: requests at once to the authorization webhook | node: none | Further ones wait, within their timeout
const REQUESTS: usize = 256;
/// What is read of an answer, in bytes.
const MAX_ANSWER: usize = 4 * 1024;
/// What of it clients are told, in characters.
const MAX_MESSAGE: usize = 200;

/// Whom to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// `http://` or `https://`, whose certificate one of the system's authorities has signed.
    pub url: Uri,
    /// How long an answer may take.
    pub timeout: Duration,
    /// Everybody may while there is no answer. Else nobody.
    pub allow_unanswered: bool,
}

/// Why nobody can be asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Not a URL that can be requested.
    #[error("auth.webhook = {0:?} is not a URL like https://app.example.org/longspan")]
    Url(String),
    /// The system trusts nobody.
    #[error("auth.webhook: {0}")]
    Authorities(String),
    /// The edge has restarted without its secrets.
    #[error("its URL is not among the saved secrets, so this edge needs a controller")]
    NotSaved,
}

/// What somebody wants to do.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
pub struct AuthRequest {
    /// `publish`, `play` or `join`.
    pub action: &'static str,
    /// The room's tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// Not for `join`.
    pub stream: Option<String>,
    /// The token's subject; empty for the anonymous identity of an open edge.
    pub identity: String,
    /// The client's protocol.
    pub protocol: &'static str,
    /// The client's address; that of its proxy, unless the proxy is trusted.
    pub address: IpAddr,
}

/// Calls the webhook, if one is configured.
pub struct Webhook {
    own: ArcSwapOption<Hook>,
    /// The backbone's setting as it was last used, and its hook. None: this edge cannot call that URL.
    shared: ArcSwapOption<(AuthWebhook, Option<Hook>)>,
}

struct Hook {
    config: Config,
    client: Client,
    slots: Semaphore,
    turns: Turns,
    answers: Answers,
}

impl Webhook {
    /// Fails if the URL cannot be requested.
    pub fn new(config: Option<Config>) -> Result<Webhook, ConfigError> {
        let hook = config.map(Hook::new).transpose()?;
        Ok(Webhook {
            own: ArcSwapOption::new(hook.map(Arc::new)),
            shared: ArcSwapOption::empty(),
        })
    }

    /// Replaces the edge's own configuration. An error changes nothing.
    pub fn change(&self, config: Option<Config>) -> Result<(), ConfigError> {
        if self.own.load().as_ref().map(|hook| &hook.config) == config.as_ref() {
            return Ok(());
        }
        let hook = config.map(Hook::new).transpose()?;
        self.own.store(hook.map(Arc::new));
        Ok(())
    }

    /// Whether the application allows it.
    pub async fn check(
        &self,
        verifier: &Verifier,
        auth_request: impl FnOnce() -> AuthRequest,
    ) -> Result<(), Denied> {
        if let Some(hook) = self.own.load_full() {
            return Box::pin(hook.check(auth_request())).await;
        }
        let Some(setting) = verifier.auth_webhook().await? else {
            return Ok(());
        };
        match &*self.shared_hook(setting) {
            (_, Some(hook)) => Box::pin(hook.check(auth_request())).await,
            (setting, None) if setting.allow_unanswered => Ok(()),
            (_, None) => Err(Denied::Unanswered),
        }
    }

    /// The hook keeps its connections and cached answers for as long as the setting is the same.
    fn shared_hook(&self, setting: AuthWebhook) -> Arc<(AuthWebhook, Option<Hook>)> {
        if let Some(same) = self.shared.load_full().filter(|last| last.0 == setting) {
            return same;
        }
        let hook = Hook::of_backbone(&setting).inspect_err(
            |why| tracing::error!(%why, "cannot call the backbone's authorization webhook"),
        );
        let shared = Arc::new((setting, hook.ok()));
        self.shared.store(Some(shared.clone()));
        shared
    }
}

impl Hook {
    fn of_backbone(setting: &AuthWebhook) -> Result<Hook, ConfigError> {
        Hook::new(Config {
            // A controller has checked the URL, so only one that was not saved is invalid.
            url: setting.url.parse().map_err(|_| ConfigError::NotSaved)?,
            timeout: Duration::from_millis(setting.timeout_ms.into()),
            allow_unanswered: setting.allow_unanswered,
        })
    }

    fn new(config: Config) -> Result<Hook, ConfigError> {
        let is_https = match (config.url.scheme_str(), config.url.host()) {
            (Some("https"), Some(_)) => true,
            (Some("http"), Some(_)) => false,
            _ => return Err(ConfigError::Url(config.url.to_string())),
        };
        let tls = is_https.then(tls::system).transpose();
        let client = Client::new(Options {
            tls: tls.map_err(|why| ConfigError::Authorities(why.to_string()))?,
            ..Options::default()
        });
        Ok(Hook {
            config,
            client,
            slots: Semaphore::new(REQUESTS),
            turns: Turns::default(),
            answers: Answers::default(),
        })
    }

    async fn check(&self, auth_request: AuthRequest) -> Result<(), Denied> {
        if let Some(known) = self.answers.get(&auth_request, Instant::now()) {
            return known;
        }
        // A user's own requests must not cause a timeout, which `allow_unanswered` would count as consent.
        let _turn = self.turns.take(&auth_request).await;
        let answer = timeout(self.config.timeout, self.request(&auth_request));
        let why = match answer.await {
            Ok(Ok(answer)) => {
                self.answers
                    .keep(auth_request, answer.clone(), Instant::now());
                return answer;
            }
            Ok(Err(why)) => why,
            Err(_) => format!("no response within {:?}", self.config.timeout),
        };
        tracing::warn!(url = %without_query(&self.config.url.to_string()), %why, allowed = self.config.allow_unanswered,
            "the webhook does not respond");
        match self.config.allow_unanswered {
            true => Ok(()),
            false => Err(Denied::Unanswered),
        }
    }

    /// `Err`: it is no answer, and why.
    async fn request(&self, auth_request: &AuthRequest) -> Result<Result<(), Denied>, String> {
        let _slot = self.slots.acquire().await.map_err(|e| e.to_string())?;
        let body = serde_json::to_vec(auth_request).map_err(|e| e.to_string())?;
        let request = Request::builder()
            .method(Method::POST)
            .uri(&self.config.url)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::from(body))
            .map_err(|e| e.to_string())?;
        let response = self.client.send(request).await;
        let response = response.map_err(|error| error.to_string())?;
        match response.status() {
            status if status.is_success() => Ok(Ok(())),
            status if status.is_client_error() => {
                Ok(Err(Denied::Refused(message(status, response).await)))
            }
            // Usually `http://` for `https://`, or a login page. `allow_unanswered` must not admit everybody.
            status if status.is_redirection() => {
                tracing::error!(url = %without_query(&self.config.url.to_string()), %status,
                    "the webhook redirects, so everybody is denied; set the authorization webhook to the final URL");
                let why = format!(
                    "it responded with {status}, a redirect: the authorization webhook is misconfigured"
                );
                Ok(Err(Denied::Refused(why)))
            }
            status => Err(format!("it responded with {status}")),
        }
    }
}

/// The `message` of a JSON answer, or a text; else the status.
async fn message(status: StatusCode, response: Response<Incoming>) -> String {
    let body = longspan_http::read(response.into_body(), MAX_ANSWER).await;
    let body = body.unwrap_or_default();
    let json = serde_json::from_slice::<serde_json::Value>(&body).ok();
    let text = match &json {
        Some(json) => json["message"].as_str().unwrap_or_default(),
        None => std::str::from_utf8(&body).unwrap_or_default(),
    };
    let text: String = text.trim().chars().take(MAX_MESSAGE).collect();
    match text.is_empty() || text.contains(char::is_control) {
        true => format!("it responded with {status}"),
        false => text,
    }
}
