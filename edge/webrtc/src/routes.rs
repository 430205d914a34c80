//! Which session a datagram belongs to. All sessions share one port.

use std::{
    collections::HashMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use parking_lot::RwLock;
use str0m::ice::StunMessage;

use crate::tcp::TcpSender;

/// Identifies a session in this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SessionId(pub(crate) u64);

/// A session that was not heard from an address for this long gives it up to another one: browsers check their
/// connection every 2.5 s (RFC 7675 allows 5 s).
const SILENT: Duration = Duration::from_secs(6);

/// What the shared port knows of its sessions.
#[derive(Debug, Default)]
pub(super) struct Routes(RwLock<Tables>);

#[derive(Debug, Default)]
struct Tables {
    /// By the user name that a session gave its client for STUN (RFC 8445 §7.2.2).
    by_name: HashMap<String, SessionId>,
    by_address: HashMap<SocketAddr, Route>,
    /// The TURN connections that end with a session.
    attached: HashMap<SessionId, Vec<TcpSender>>,
}

#[derive(Debug, Clone, Copy)]
struct Route {
    session: SessionId,
    confirmed: Instant,
}

impl Routes {
    /// The session that a datagram is for.
    pub(super) fn find(&self, from: SocketAddr, datagram: &[u8]) -> Option<SessionId> {
        if let Some(name) = named_by(datagram) {
            return self.find_by_name(&name);
        }
        let tables = self.0.read();
        tables.by_address.get(&from).map(|route| route.session)
    }

    /// The session whose client uses this name in STUN messages.
    pub(super) fn find_by_name(&self, name: &str) -> Option<SessionId> {
        let tables = self.0.read();
        tables.by_name.get(name).copied()
    }

    /// As [`find_by_name`](Routes::find_by_name), and closes `connection` when that session ends.
    pub(super) fn attach(&self, name: &str, connection: &TcpSender) -> Option<SessionId> {
        let mut tables = self.write();
        let session = *tables.by_name.get(name)?;
        let attached = tables.attached.entry(session).or_default();
        attached.retain(|connection| !connection.is_closed());
        attached.push(connection.clone());
        Some(session)
    }

    /// STUN messages for `name` are the session's.
    pub(super) fn add_name(&self, name: String, session: SessionId) {
        self.write().by_name.insert(name, session);
    }

    /// The session answers `address`, so it has proven to be the session's client.
    pub(super) fn confirm(&self, address: SocketAddr, session: SessionId, now: Instant) {
        let mut tables = self.write();
        let route = tables.by_address.entry(address).or_insert(Route {
            session,
            confirmed: now,
        });
        // Otherwise a client could take another one's address by a forged sender.
        if route.session == session || now.duration_since(route.confirmed) > SILENT {
            *route = Route {
                session,
                confirmed: now,
            };
        }
    }

    /// A session has ended.
    pub(super) fn remove(&self, session: SessionId) {
        let mut tables = self.write();
        let attached = tables.attached.remove(&session);
        attached.iter().flatten().for_each(TcpSender::close);
        tables.by_name.retain(|_, of| *of != session);
        tables
            .by_address
            .retain(|_, route| route.session != session);
    }

    fn write(&self) -> parking_lot::RwLockWriteGuard<'_, Tables> {
        self.0.write()
    }
}

/// The session's name in a packet, if that is a STUN message with one.
pub(super) fn named_by(packet: &[u8]) -> Option<String> {
    let message = is_stun(packet).then(|| StunMessage::parse(packet).ok())??;
    message.split_username().map(|(name, _)| name.to_owned())
}

/// Whether a datagram is a STUN message, and not DTLS or SRTP (RFC 7983 §7).
pub(super) fn is_stun(datagram: &[u8]) -> bool {
    datagram.first().is_some_and(|first| *first < 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_in_use_is_not_taken() {
        let routes = Routes::default();
        let (one, two) = (SessionId(1), SessionId(2));
        let address = SocketAddr::from(([192, 0, 2, 1], 4000));
        let now = Instant::now();
        let rtp = [0x80, 0];
        assert_eq!(routes.find(address, &rtp), None);
        routes.confirm(address, one, now);
        routes.confirm(address, two, now + SILENT);
        assert_eq!(routes.find(address, &rtp), Some(one));
        routes.confirm(address, two, now + SILENT + Duration::from_secs(1));
        assert_eq!(routes.find(address, &rtp), Some(two));
        routes.remove(two);
        assert_eq!(routes.find(address, &rtp), None);
    }
}
