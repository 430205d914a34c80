//! Gets and renews an edge's public certificate from an ACME CA (RFC 8555). The CA validates the domain on the edge's
//! HTTPS listener (`tls-alpn-01`).

use std::{
    fs,
    hash::{BuildHasher, RandomState},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode, header::RETRY_AFTER};
use http_body_util::{BodyExt, Full, Limited};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error, HttpClient,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use longspan_clock::unix_time;
use longspan_files::Readers;
use longspan_http::Options;
use longspan_proto::backoff::Backoff;
use longspan_tls::Certificate;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{sleep, timeout};

/// In the data directory.
const FILE: &str = "acme.json";
/// The version of [`Stored`].
const VERSION: u32 = 1;
/// A certificate is renewed when this part of its lifetime is left, as Let's Encrypt recommends.
const LAST_PART: u32 = 3;
/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(180);
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(90));
/// The first pause if the CA cannot be reached.
const RETRY_MIN: Duration = Duration::from_secs(2);
/// The first pause if the CA has refused: Let's Encrypt allows five failed validations an hour.
const RETRY_REFUSED_MIN: Duration = Duration::from_secs(120);
/// The longest pause; also how often the clock is compared with the renewal time.
const RETRY_MAX: Duration = Duration::from_secs(3_600);
/// The longest `Retry-After` that is obeyed: Let's Encrypt's limits last for up to a week.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The largest response of the CA, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// Which certificate to get, and from which CA.
pub struct Config {
    /// The DNS name in the certificate.
    pub domain: String,
    /// The CA's directory URL.
    pub directory: String,
    /// The account's contact.
    pub email: Option<String>,
    /// How the CA is reached.
    pub http: Options,
}

/// Why [`Acme::open`] failed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The stored file cannot be read.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    /// No certificate can have this domain.
    #[error(transparent)]
    Domain(#[from] longspan_tls::Error),
}

/// Keeps one certificate valid.
pub struct Acme {
    config: Config,
    file: PathBuf,
    /// A placeholder until the first one is issued.
    pub certificate: Arc<Certificate>,
    stored: Mutex<Stored>,
    /// Why the last attempt failed.
    failure: Mutex<Option<String>>,
    /// The pause that the CA has asked for in that attempt.
    retry_after: Arc<Mutex<Duration>>,
}

/// The content of [`FILE`]. One file, so that the chain and its key are replaced together.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    v: u32,
    /// The CA that the rest is from.
    directory: String,
    /// `instant_acme::AccountCredentials`
    account: Option<Value>,
    /// PEM, or empty.
    chain: String,
    key: String,
}

impl Acme {
    /// Loads what an earlier run has stored in `dir`. Does not contact the CA.
    pub fn open(config: Config, dir: &Path) -> Result<Acme, OpenError> {
        let file = dir.join(FILE);
        let stored = load(&file, &config.directory)?;
        let issued = Certificate::new(stored.chain.as_bytes(), stored.key.as_bytes()).ok();
        let certificate = match issued.filter(|it| it.check_name(&config.domain).is_ok()) {
            Some(certificate) => certificate,
            None => Certificate::placeholder(&config.domain)?,
        };
        Ok(Acme {
            config,
            file,
            certificate,
            stored: Mutex::new(stored),
            failure: Mutex::default(),
            retry_after: Arc::default(),
        })
    }

    /// Whether it has no valid certificate, and its first attempt is under way.
    pub fn is_pending(&self) -> bool {
        self.certificate.remaining().is_zero() && self.failure.lock().is_none()
    }

    /// What an operator should know.
    pub fn warning(&self) -> Option<String> {
        let domain = &self.config.domain;
        let has_none = self.certificate.remaining().is_zero();
        Some(match (&*self.failure.lock(), has_none) {
            (None, false) => return None,
            (None, true) => format!("no certificate for {domain} yet; requesting one"),
            (Some(why), true) => format!("no certificate for {domain} yet: {why}"),
            (Some(why), false) => format!("cannot renew the certificate for {domain}: {why}"),
        })
    }

    /// Runs as long as the process.
    pub fn keep(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (domain, certificate) = (&self.config.domain, &self.certificate);
            let mut backoff = Backoff::default();
            loop {
                let last_part = certificate.lifetime() / LAST_PART;
                let due = certificate.ends().saturating_sub(last_part);
                if let Some(wait) = due.checked_sub(unix_time()) {
                    sleep(wait.min(RETRY_MAX)).await;
                    continue;
                }
                let outcome = timeout(ATTEMPT_TIMEOUT, self.renew()).await;
                let retry_after = std::mem::take(&mut *self.retry_after.lock());
                let Err(error) = outcome.unwrap_or(Err(Error::Timeout(None))) else {
                    tracing::info!(%domain, valid_s = certificate.remaining().as_secs(), "public certificate issued");
                    *self.failure.lock() = None;
                    backoff.reset();
                    // With a wrong clock each new certificate would be due at once.
                    sleep((certificate.lifetime() / LAST_PART).max(RETRY_MIN)).await;
                    continue;
                };
                let least = match error {
                    Error::Other(_) => RETRY_MIN,
                    _ => RETRY_REFUSED_MIN,
                };
                let pause = backoff.next(least..=RETRY_MAX, RandomState::new().hash_one(()));
                let pause = pause.max(retry_after);
                let mut why = format!("{}: {error}", self.config.directory);
                if !retry_after.is_zero() {
                    why += &format!("; the CA asks to wait {} s", retry_after.as_secs());
                }
                tracing::warn!(%domain, %why, retry_s = pause.as_secs(), "cannot get the public certificate");
                *self.failure.lock() = Some(why);
                sleep(pause).await;
            }
        })
    }

    async fn renew(&self) -> Result<(), Error> {
        let mut order = self.order().await?;
        let mut answered = None;
        if let Some(authorization) = order.authorizations().next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization.challenge(ChallengeType::TlsAlpn01);
                let mut challenge = challenge.ok_or(Error::Unsupported("tls-alpn-01"))?;
                let key = challenge.key_authorization();
                let answer =
                    (self.certificate).challenge(&self.config.domain, key.digest().as_ref());
                answered = Some(answer.map_err(|_| Error::Crypto)?);
                challenge.set_ready().await?;
            }
        }
        match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => drop(answered),
            outcome => {
                let cause = validation_error(&mut order).await.or(outcome.err());
                return Err(cause.unwrap_or(Error::Str("the order is invalid")));
            }
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&POLLING).await?;
        let replaced = self.certificate.replace(chain.as_bytes(), key.as_bytes());
        replaced.map_err(|_| Error::Str("a usable certificate"))?;
        self.store(|stored| (stored.chain, stored.key) = (chain, key));
        Ok(())
    }

    /// Places an order, with a new account if the CA does not know the stored one.
    async fn order(&self) -> Result<Order, Error> {
        let client = || Client(self.config.http.clone(), self.retry_after.clone());
        let builder = || Account::builder_with_http(Box::new(client()));
        let names = [Identifier::Dns(self.config.domain.clone())];
        let order = NewOrder::new(&names);
        let stored = self.stored.lock().account.clone();
        if let Some(credentials) = stored.and_then(|it| serde_json::from_value(it).ok()) {
            let account = builder().from_credentials(credentials).await?;
            match account.new_order(&order).await {
                Err(Error::Api(problem))
                    if problem.r#type.as_deref()
                        == Some("urn:ietf:params:acme:error:accountDoesNotExist") => {}
                outcome => return outcome,
            }
        }
        let contact = self.config.email.as_ref().map(|to| format!("mailto:{to}"));
        let contact = contact.as_deref();
        let new = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let directory = self.config.directory.clone();
        let (account, credentials) = builder().create(&new, directory, None).await?;
        let credentials = serde_json::to_value(credentials)?;
        self.store(|stored| stored.account = Some(credentials));
        account.new_order(&order).await
    }

    /// If the file cannot be written, the change is only lost at a restart.
    fn store(&self, change: impl FnOnce(&mut Stored)) {
        let mut stored = self.stored.lock();
        change(&mut stored);
        let json = serde_json::to_vec_pretty(&*stored).map_err(io::Error::from);
        let written = json.and_then(|it| longspan_files::replace(&self.file, &it, Readers::Owner));
        if let Err(error) = written {
            tracing::error!(%error, file = %self.file.display(), "cannot store the ACME account and certificate");
        }
    }
}

/// What is stored for this CA. Anything else is replaced.
fn load(file: &Path, directory: &str) -> Result<Stored, OpenError> {
    let json = match fs::read(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(OpenError::Read(file.to_owned(), error));
        }
        json => json.unwrap_or_default(),
    };
    let stored = serde_json::from_slice::<Stored>(&json).ok();
    let stored = stored.filter(|it| it.v == VERSION && it.directory == directory);
    Ok(stored.unwrap_or_else(|| Stored {
        v: VERSION,
        directory: directory.to_owned(),
        ..Stored::default()
    }))
}

/// Why the CA could not validate the domain; the order itself often does not say.
async fn validation_error(order: &mut Order) -> Option<Error> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let mut challenges = authorization.refresh().await.ok()?.challenges.iter();
    challenges.find_map(|it| it.error.clone().map(Error::Api))
}

/// The pause that a refusal asks for (RFC 8555 §6.6): seconds, or a date. `now` is since the Unix epoch.
fn retry_after<T>(response: &Response<T>, now: Duration) -> Option<Duration> {
    let is_refusal = matches!(
        response.status(),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    );
    let value = response.headers().get(RETRY_AFTER).filter(|_| is_refusal)?;
    let value = value.to_str().ok()?.trim();
    let seconds = value.parse().ok().or_else(|| {
        let date = chrono::DateTime::parse_from_rfc2822(value).ok()?;
        u64::try_from(date.timestamp())
            .ok()?
            .checked_sub(now.as_secs())
    });
    Some(Duration::from_secs(seconds?).min(RETRY_AFTER_MAX))
}

/// The client that `instant-acme` brings would add a second certificate verifier. This one also notes [`retry_after`].
struct Client(Options, Arc<Mutex<Duration>>);

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let (client, asked) = (longspan_http::Client::new(self.0.clone()), self.1.clone());
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, Full::new(body.to_bytes()));
            let response = client.send(request).await;
            let response = response.map_err(|why| Error::Other(why.into()))?;
            if let Some(pause) = retry_after(&response, unix_time()) {
                *asked.lock() = pause;
            }
            Ok(response.map(|body| Limited::new(body, MAX_RESPONSE)).into())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_pause_in_seconds_or_by_a_date() {
        let now = Duration::from_secs(1_800_000_000);
        for (status, value, seconds) in [
            (429, "7200", Some(7_200)),
            (503, "Fri, 15 Jan 2027 09:00:00 GMT", Some(3_600)),
            (429, "99999999999", Some(RETRY_AFTER_MAX.as_secs())),
            (429, "Fri, 15 Jan 2027 07:00:00 GMT", None),
            (429, "soon", None),
            (200, "3", None),
        ] {
            let response = Response::builder().status(status);
            let response = response.header(RETRY_AFTER, value).body(()).unwrap();
            let pause = retry_after(&response, now).map(|pause| pause.as_secs());
            assert_eq!(pause, seconds, "{status} {value}");
        }
    }

    #[test]
    fn a_stored_certificate_serves_only_its_domain_and_its_ca() {
        let dir = tempfile::tempdir().unwrap();
        let pair = rcgen::generate_simple_self_signed(["sg.example.org".to_owned()]).unwrap();
        // Version 1 of the file, which later releases must read.
        let stored = serde_json::json!({
            "v": 1, "directory": "https://ca.test/dir", "account": null,
            "chain": pair.cert.pem(), "key": pair.signing_key.serialize_pem(),
        });
        let is_pending = |domain: &str, directory: &str| {
            let config = Config {
                domain: domain.to_owned(),
                directory: directory.to_owned(),
                email: None,
                http: Options::default(),
            };
            let acme = Acme::open(config, dir.path()).unwrap();
            assert_eq!(acme.certificate.host().as_deref(), Some(domain));
            acme.is_pending()
        };
        fs::write(dir.path().join(FILE), stored.to_string()).unwrap();
        assert!(!is_pending("sg.example.org", "https://ca.test/dir"));
        assert!(is_pending("hk.example.org", "https://ca.test/dir"));
        assert!(is_pending("sg.example.org", "https://staging.ca.test/dir"));
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(is_pending("sg.example.org", "https://ca.test/dir"));
    }
}
