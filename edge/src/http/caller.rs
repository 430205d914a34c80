//! Who sent a request, and whether that user may do what it requests.

use std::{borrow::Cow, convert::Infallible, net::IpAddr, sync::Arc};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{HeaderValue, header, request::Parts},
};
use longspan_access::auth::Denied;
use longspan_proto::ids::Room;
use longspan_rooms::{Action, Credential, Permit, Protocol, Rooms, pools::Slot, steering::Choice};

use crate::shared::Shared;

/// The credentials and options in a request.
pub(crate) struct Caller {
    rooms: Arc<Rooms>,
    authorization: Option<HeaderValue>,
    query: Option<String>,
    query_token: Option<String>,
    address: IpAddr,
    connection: Option<Arc<Slot>>,
}

impl FromRequestParts<Arc<Shared>> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<Shared>,
    ) -> Result<Caller, Infallible> {
        let peer = parts.extensions.get::<ConnectInfo<IpAddr>>();
        let peer = peer.map_or(IpAddr::from([0, 0, 0, 0]), |ConnectInfo(address)| *address);
        let proxies = &shared.rooms.steering.proxies;
        let forwarded = parts.headers.get_all(proxies.header.name()).iter();
        Ok(Caller {
            rooms: shared.rooms.clone(),
            authorization: parts.headers.get(header::AUTHORIZATION).cloned(),
            query: parts.uri.query().map(str::to_owned),
            query_token: parts.uri.query().and_then(query_token).map(Cow::into_owned),
            address: proxies.client(peer, forwarded.map(|value| value.as_bytes())),
            connection: parts.extensions.get().cloned(),
        })
    }
}

impl Caller {
    /// Checks whether it may do `action` at this edge.
    pub(super) fn authorize(
        &self,
        protocol: Protocol,
        action: Action,
    ) -> impl Future<Output = Result<Permit, Denied>> {
        self.rooms.authorize(self.credential(protocol), action)
    }

    /// Checks whether it may be sent to another edge for `action`.
    pub(super) async fn steer(&self, action: Action) -> Result<Choice<'_>, Denied> {
        let credential = self.credential(Protocol::http("http"));
        self.rooms.steer(credential, action).await
    }

    /// Its token or stream key.
    pub(super) fn token(&self) -> Option<&str> {
        token(self.authorization.as_ref(), self.query_token.as_deref())
    }

    /// `skips=1` in the query: repeated state may be left out for this member. It is in the query
    /// and not in the `hello`, because edges refuse unknown fields but ignore unknown queries.
    pub(crate) fn skips(&self) -> bool {
        self.parameter("skips").as_deref() == Some("1")
    }

    /// `history=1` in the query: the member requests the room's newest `log` messages.
    pub(crate) fn history(&self) -> bool {
        self.parameter("history").as_deref() == Some("1")
    }

    /// The whole query; empty without one.
    pub(super) fn query(&self) -> &str {
        self.query.as_deref().unwrap_or_default()
    }

    /// The value of a query parameter.
    pub(super) fn parameter(&self, name: &str) -> Option<Cow<'_, str>> {
        let mut parameters = form_urlencoded::parse(self.query().as_bytes());
        parameters.find_map(|(key, value)| (key == name).then_some(value))
    }

    /// The token or stream key, with the client's address.
    fn credential(&self, protocol: Protocol) -> Credential<'_> {
        Credential {
            secret: self.token(),
            address: self.address,
            protocol,
            connection: self.connection.as_deref(),
        }
    }

    /// The same for a WebRTC session, which authorizes each of its streams.
    pub(super) fn webrtc<'a>(&'a self, room: &'a Room) -> longspan_webrtc::Client<'a> {
        let credential = self.credential(longspan_webrtc::WHEP);
        longspan_webrtc::Client { room, credential }
    }

    /// The same for LiveKit's protocol, whose token may also be in the query as `access_token`.
    pub(super) fn livekit(&self) -> longspan_livekit::Client {
        longspan_livekit::Client {
            query: self.query().to_owned(),
            bearer: self.token().map(str::to_owned),
            address: self.address,
            connection: self.connection.clone(),
        }
    }

    /// The client's address.
    pub(super) fn address(&self) -> IpAddr {
        self.address
    }

    /// The same without credentials, and with only the delivery directives of HLS in its query.
    pub(super) fn with_directives_only(&self) -> Caller {
        let directives = self.pairs().filter(|pair| pair.starts_with("_HLS_"));
        Caller {
            rooms: self.rooms.clone(),
            authorization: None,
            query: Some(directives.collect::<Vec<_>>().join("&")),
            query_token: None,
            address: self.address,
            connection: self.connection.clone(),
        }
    }

    /// Whether the request has an `Authorization` header.
    pub(super) fn has_authorization(&self) -> bool {
        self.authorization.is_some()
    }

    /// The parameters of the query, as `name=value` and still encoded, for other URLs.
    pub(super) fn pairs(&self) -> impl Iterator<Item = &str> {
        self.query.iter().flat_map(|query| query.split('&'))
    }
}

/// `Authorization: Bearer`, else the token in the query.
fn token<'a>(authorization: Option<&'a HeaderValue>, in_query: Option<&'a str>) -> Option<&'a str> {
    let bearer = authorization
        .and_then(|value| value.to_str().ok()?.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .map(|(_, token)| token.trim());
    bearer.or(in_query)
}

/// The value of the first parameter `token` or `jwt`.
pub(super) fn query_token(query: &str) -> Option<Cow<'_, str>> {
    let mut parameters = form_urlencoded::parse(query.as_bytes());
    parameters.find_map(|(name, value)| matches!(&*name, "token" | "jwt").then_some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_by_header_or_query() {
        let [bearer, basic] = ["Bearer a.b.c", "Basic dTpw"].map(HeaderValue::from_static);
        assert_eq!(token(Some(&bearer), Some("x")), Some("a.b.c"));
        assert_eq!(token(None, Some("x")), Some("x"));
        assert_eq!(token(Some(&basic), None), None);
        for query in ["v=1&token=x.y", "jwt=x.y", "token=x%2Ey"] {
            assert_eq!(query_token(query).as_deref(), Some("x.y"));
        }
        assert_eq!(query_token("tokens=1"), None);
    }
}
