//! A request for media as the target of a redirect.

use axum::{
    extract::{FromRequestParts, Path},
    http::request::Parts,
};
use longspan_access::redirect::is_redirect_credential;
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::{Action, steering::Destination};
use serde::Deserialize;

use super::{
    caller::{Caller, query_token},
    error::ApiError,
};

/// In the query: a full edge has redirected the request, so no other one does.
pub(super) const REDIRECTED: &str = "redirected=1";

/// What is requested at `/live/`, `/hls/`, `/whip/` or `/whep/`, or at the same below `/go`.
pub(super) struct Target {
    /// Without `/go`.
    pub(super) path: String,
    pub(super) action: Action,
    pub(super) is_hls: bool,
}

#[derive(Deserialize)]
struct Names {
    room: String,
    stream: Option<String>,
    file: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for Target {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Target, ApiError> {
        let Path(names) = Path::<Names>::from_request_parts(parts, state).await?;
        let file = names.file.unwrap_or_default();
        let stem = file.rsplit_once('.').map_or(&*file, |(stem, _)| stem);
        let stream = Stream::new(names.stream.as_deref().unwrap_or(stem))?;
        let room = Room::new(&names.room)?;
        let path = parts.uri.path();
        let path = path.strip_prefix("/go").unwrap_or(path);
        Ok(Target {
            path: path.to_owned(),
            action: match path.starts_with("/whip/") {
                true => Action::Publish(Some((room, stream))),
                false => Action::Watch(room, stream),
            },
            is_hls: path.starts_with("/hls/"),
        })
    }
}

impl Target {
    /// Its URL at another edge, with a further query parameter.
    pub(super) fn at(
        &self,
        destination: Destination,
        caller: &Caller,
        parameter: Option<&str>,
    ) -> String {
        // Players that reload the original URL expect the same segment URIs each time, and those repeat the token.
        let keeps_token = self.is_hls
            && !caller.has_authorization()
            && !caller.token().is_some_and(is_redirect_credential);
        let token = destination.credential.filter(|_| !keeps_token);
        let token = token.map(|credential| format!("token={credential}"));
        let kept = caller
            .pairs()
            .filter(|pair| token.is_none() || query_token(pair).is_none());
        let query: Vec<&str> = kept.chain(parameter).chain(token.as_deref()).collect();
        url(&destination.url, &self.path, &query.join("&"))
    }
}

pub(super) fn url(base: &str, path: &str, query: &str) -> String {
    let mark = if query.is_empty() { "" } else { "?" };
    format!("{}{path}{mark}{query}", base.trim_end_matches('/'))
}
