//! Parsing and validation of requests. Unlike axum's, these extractors reject with a [`Failure`].

use std::{
    fmt::Display,
    ops::{Deref, RangeInclusive},
    str::FromStr,
    time::Duration,
};

use axum::{
    body::Bytes,
    extract::{self, FromRequest, FromRequestParts, Request},
    http::request::Parts,
};
pub use longspan_api::moderation::MAX_IDENTITY;
use longspan_api::{ErrorCode, RoomPath, TenantQuery, moderation};
use longspan_proto::ids::{NameError, RoomName};
use serde::de::DeserializeOwned;

use super::{App, Failure, auth::Call};

/// The longest body, in bytes.
pub const MAX_BODY: usize = 16 * 1_024;

/// A JSON body, whatever its content type. An empty one counts as `{}`, so that the error names the missing field.
pub struct Body<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, state: &S) -> Result<Self, Failure> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(|why| Failure::new(why.status(), ErrorCode::BadRequest, why))?;
        let json: &[u8] = if bytes.is_empty() { b"{}" } else { &bytes };
        let body = serde_json::from_slice(json).map(Body);
        body.map_err(|why| Failure::bad(format!("invalid request body: {why}")))
    }
}

/// Query parameters.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let query = extract::Query::try_from_uri(&parts.uri);
        Ok(Query(query.map_err(|why| Failure::bad(why.body_text()))?.0))
    }
}

/// Path parameters.
pub struct Path<T>(pub T);

impl<T> Deref for Path<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let path = extract::Path::from_request_parts(parts, state).await;
        Ok(Path(path.map_err(Failure::bad)?.0))
    }
}

/// The room in the path, with the tenant in the query; if the caller may access it.
pub struct NamedRoom(pub RoomName);

impl FromRequestParts<App> for NamedRoom {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &App) -> Result<Self, Failure> {
        let call = Call::from_request_parts(parts, state).await?;
        let Path::<RoomPath>(path) = Path::from_request_parts(parts, state).await?;
        let Query(TenantQuery { tenant }) = Query::from_request_parts(parts, state).await?;
        call.room(&path.room, tenant.as_deref()).map(NamedRoom)
    }
}

pub fn parsed<T: FromStr<Err = NameError>>(text: &str) -> Result<T, Failure> {
    text.parse().map_err(Failure::bad)
}

pub fn within<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, Failure> {
    moderation::within(name, value, range).map_err(Failure::bad)
}

pub fn check_identity(identity: &str) -> Result<(), Failure> {
    moderation::check_identity(identity).map_err(Failure::bad)
}

pub fn seconds(name: &str, value: f64, min: Duration, max: Duration) -> Result<Duration, Failure> {
    moderation::seconds(name, value, min, max).map_err(Failure::bad)
}
