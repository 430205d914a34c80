//! Where controllers and relays are, for `longspan status` and `longspan netcheck`.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State, http::Uri};
use futures_util::future::join_all;
use longspan_api::{Addresses, Controller, Controllers, PageQuery, RelayAddresses, Role};
use longspan_proto::version;
use tokio::{net::TcpStream, time::timeout};

use super::{App, Failure, Reply, page::Paging};
use crate::{
    config::{has_address, host},
    driver::Leadership,
};
use longspan_clock::unix_ms;
use longspan_core::state::{CONTROLLER_KEPT, key::Key, query, resource};
use longspan_platform::{enrolment::known_controllers, retention_clock};
use longspan_store::ROOT;

/// How long the store and other controllers have to respond. Twice this is well within the CLI's 10 s.
const TIMEOUT: Duration = Duration::from_secs(2);

/// List the controllers and their leader
///
/// Every controller responds, also a follower and one that cannot reach the store.
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/controllers", params(PageQuery), responses((status = OK, body = Controllers)))]
pub async fn list_controllers(app: State<App>, paging: Paging) -> Json<Controllers> {
    let mut all = controllers(&app).await;
    all.controllers = paging.cut(all.controllers, |controller| controller.id.clone());
    Json(all)
}

/// The same as one page.
pub(super) async fn controllers(app: &App) -> Controllers {
    let (mut urls, store_error) = match announced(app).await {
        Ok(urls) => (
            urls,
            app.handle.store_lost.borrow().as_deref().map(Into::into),
        ),
        Err(why) => (BTreeMap::new(), Some(why)),
    };
    let own = app.id.to_string();
    let announcement = Announcement {
        url: app.grpc_url.to_string(),
        version: version::RELEASE.into(),
    };
    urls.insert(own.clone(), announcement);
    let leader = match &*app.handle.leadership.borrow() {
        Leadership::Own => Some(own.clone()),
        Leadership::Other(leader) => {
            urls.entry(leader.id.to_string()).or_default().url = leader.url.clone();
            Some(leader.id.to_string())
        }
        Leadership::Unknown(_) => None,
    };
    let controllers = urls.into_iter().map(async |(id, controller)| {
        let (reachable, clock_offset_ms) = if id == own {
            (Some(true), Some(0))
        } else {
            let offset = app.forwarder.clock_offset_ms(&controller.url);
            tokio::join!(accepts_connections(&controller.url), offset)
        };
        Controller {
            id,
            url: controller.url,
            reachable,
            clock_offset_ms,
            version: controller.version,
        }
    });
    let hold = timeout(TIMEOUT, retention_clock::hold(&*app.handle.store));
    Controllers {
        leader,
        retention_held: match store_error {
            None => hold.await.ok().flatten(),
            Some(_) => None,
        },
        store_error,
        controllers: join_all(controllers).await,
    }
}

/// Whether a controller of this name runs: it is this one, or it accepts connections at an address of its own.
pub(super) async fn is_running_controller(app: &App, id: &str) -> Result<bool, Failure> {
    if *app.id == *id {
        return Ok(true);
    }
    let mut urls = announced(app).await.map_err(Failure::unavailable)?;
    // Its replacement may have taken over the address.
    let url = urls.remove(id).map(|controller| controller.url);
    match url.filter(|url| !urls.values().any(|other| other.url == *url)) {
        Some(url) => Ok(accepts_connections(&url).await == Some(true)),
        None => Ok(false),
    }
}

/// What a controller has stored about itself.
#[derive(Default)]
pub(super) struct Announcement {
    url: String,
    version: String,
}

/// The controllers that have run recently, by name.
pub(super) async fn announced(app: &App) -> Result<BTreeMap<String, Announcement>, String> {
    let prefix = format!("{ROOT}controllers/");
    let read = timeout(TIMEOUT, app.handle.store.read(&prefix, None)).await;
    let read = read.map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?;
    let entries = read.map_err(|why| why.to_string())?.entries;
    let since_ms = unix_ms().saturating_sub(CONTROLLER_KEPT.as_millis() as u64);
    let urls = entries.iter().filter_map(|entry| {
        let Key::Controller(id) = Key::parse(&entry.key)? else {
            return None;
        };
        let stored: resource::Controller = longspan_store::decode(&entry.value)?;
        let announcement = Announcement {
            version: stored.release().to_owned(),
            url: stored.url,
        };
        (stored.seen_ms >= since_ms).then(|| (id.into(), announcement))
    });
    Ok(urls.collect())
}

async fn accepts_connections(url: &str) -> Option<bool> {
    let uri: Uri = url.parse().ok().filter(|_| has_address(url))?;
    let connect = TcpStream::connect((host(url)?, uri.port_u16()?));
    Some(matches!(timeout(TIMEOUT, connect).await, Ok(Ok(_))))
}

/// List the addresses of controllers and relays
///
/// The key for `after` is a relay's `id`.
#[utoipa::path(get, path = "/addresses", params(PageQuery), responses((status = OK, body = Addresses)))]
pub async fn list_addresses(app: State<App>, paging: Paging) -> Reply<Addresses> {
    let nodes = app.inspect(query::view_nodes).await?.into_iter();
    let relays = nodes.filter(|node| node.info.role == Role::Relay);
    let relays = relays.map(|relay| RelayAddresses {
        id: relay.info.id.into(),
        region: relay.info.region,
        up: relay.up,
        quic: relay.info.quic,
        nets: relay.info.nets,
        session_ip: relay.session_ip,
    });
    // Without enrolment, other controllers are known only to their operators.
    let mut controllers = match &app.enrolment {
        None => vec![app.grpc_url.to_string()],
        Some(enrolment) => known_controllers(enrolment, &*app.handle.store)
            .await
            .map_err(Failure::unavailable)?,
    };
    controllers.retain(|url| has_address(url));
    Ok(Json(Addresses {
        unix_ms: unix_ms(),
        controllers,
        relays: paging.cut(relays.collect(), |relay| relay.id.clone()),
    }))
}
