//! Who sent a request.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{HeaderMap, header, request::Parts},
};
use longspan_rooms::{Credential, Protocol, pools::Slot};

use crate::shared::Shared;

/// The credentials and options in a request.
pub(crate) struct Caller {
    headers: HeaderMap,
    query: Option<String>,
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
            headers: parts.headers.clone(),
            query: parts.uri.query().map(str::to_owned),
            address: proxies.client(peer, forwarded.map(|value| value.as_bytes())),
            connection: parts.extensions.get().cloned(),
        })
    }
}

impl Caller {
    /// `Authorization: Bearer`, else `token` or `jwt` in the query. No form of a token needs
    /// percent-encoding.
    pub(crate) fn token(&self) -> Option<&str> {
        let header = self.headers.get(header::AUTHORIZATION);
        let bearer = header
            .and_then(|value| value.to_str().ok())
            .and_then(|value| value.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| token.trim());
        bearer.or_else(|| self.query_token().map(|(_, token)| token))
    }

    /// `skips=1` in the query: repeated state may be left out for this member. It is in the query
    /// and not in the `hello`, because edges refuse unknown fields but ignore unknown queries.
    pub(crate) fn skips(&self) -> bool {
        self.pairs().any(|pair| pair == "skips=1")
    }

    /// `history=1` in the query: the member requests the room's newest `log` messages.
    pub(crate) fn history(&self) -> bool {
        self.pairs().any(|pair| pair == "history=1")
    }

    /// The whole query; empty without one.
    pub(super) fn query(&self) -> &str {
        self.query.as_deref().unwrap_or_default()
    }

    /// The value of a query parameter.
    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.pairs()
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    /// The query parameter with the token: its name and the token.
    pub(super) fn query_token(&self) -> Option<(&str, &str)> {
        self.pairs()
            .filter_map(|pair| pair.split_once('='))
            .find(|(name, _)| matches!(*name, "token" | "jwt"))
    }

    /// The token or stream key, with the client's address.
    pub(crate) fn credential(&self, protocol: Protocol) -> Credential<'_> {
        Credential {
            secret: self.token(),
            address: self.address,
            protocol,
            connection: self.connection.as_deref(),
        }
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
            headers: HeaderMap::new(),
            query: Some(directives.collect::<Vec<_>>().join("&")),
            address: self.address,
            connection: self.connection.clone(),
        }
    }

    /// Whether the request has an `Authorization` header.
    pub(super) fn has_authorization(&self) -> bool {
        self.headers.contains_key(header::AUTHORIZATION)
    }

    /// The parameters of the query, as `name=value`.
    pub(super) fn pairs(&self) -> impl Iterator<Item = &str> {
        self.query.iter().flat_map(|query| query.split('&'))
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn token(headers: &[(header::HeaderName, &str)], query: Option<&str>) -> Option<String> {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.clone(), HeaderValue::from_str(value).unwrap()))
            .collect();
        let caller = Caller {
            headers,
            query: query.map(str::to_owned),
            address: [127, 0, 0, 1].into(),
            connection: None,
        };
        caller.token().map(str::to_owned)
    }

    #[test]
    fn a_token_comes_by_header_or_query() {
        let bearer = [(header::AUTHORIZATION, "Bearer a.b.c")];
        assert_eq!(token(&bearer, Some("token=x")).as_deref(), Some("a.b.c"));
        assert_eq!(token(&[], Some("v=1&token=x.y")).as_deref(), Some("x.y"));
        assert_eq!(token(&[], Some("jwt=x.y")).as_deref(), Some("x.y"));
        let basic = [(header::AUTHORIZATION, "Basic dTpw")];
        assert_eq!(token(&basic, None), None);
        assert_eq!(token(&[], Some("tokens=1")), None);
    }
}
