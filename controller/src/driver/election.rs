//! The election: a controller leads while its resource is at `election` in the store, under a lease that it
//! renews.

use std::{future::ready, pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use longspan_proto::{ids::NodeId, version::RELEASE};
use longspan_store::audit;
use tokio::{sync::watch, time::Instant};

use super::{Leadership, renewals::Renewals};
use longspan_core::state::{
    key::{Key, READ_TO_LEAD},
    resource, version,
};
use longspan_store::{
    Entry, Error, Event, LeaseId, MAX_OPERATIONS, ROOT, Revision, Snapshot, Store, Txn, Watch,
    Write, era,
};

/// A controller that campaigns.
#[derive(Debug, Clone)]
pub struct Candidate {
    /// The controller.
    pub id: NodeId,
    /// Its URL for nodes.
    pub url: String,
    /// Its URL for operators, if it is known.
    pub http: Option<String>,
    /// Identifies the machine since its start; none: no other controller can reach the store.
    pub machine: Option<String>,
}

impl Candidate {
    /// Whether this controller itself was elected, in this run or an earlier one. Another one may have its name by
    /// mistake.
    fn is_self(&self, leader: &resource::Election) -> bool {
        let is_here = match (&self.machine, &leader.machine) {
            (Some(own), Some(leaders)) => own == leaders && self.url == leader.url,
            _ => true,
        };
        self.id == leader.id && is_here
    }
}

/// An election that was won or is still held, and the store's contents at that time.
pub struct Elected {
    /// The lease of the election resource.
    pub lease: LeaseId,
    /// The revision of the election resource.
    pub revision: Revision,
    /// A time at which the lease was certainly alive.
    pub renewed: Instant,
    /// Renews the lease.
    pub renewals: Renewals,
    /// The store's contents.
    pub contents: Contents,
}

/// What a new leader reads.
pub struct Contents {
    /// The store's era.
    pub era: u16,
    /// All resources below [`READ_TO_LEAD`].
    pub snapshot: Snapshot,
    /// The number of the newest audit record.
    pub last_audit: u64,
    /// All changes after the snapshot.
    pub watch: Watch,
}

/// How long a follower relies on the watch to notice the leader's end. The watch may be at a member of etcd that
/// died with the leader, which only a call notices soon. A store that was restored from a backup has lower
/// revisions, and its watch reports nothing until they exceed those seen before.
const CHECK_LEADER_EVERY: Duration = Duration::from_secs(2);

/// With more nodes than this, a new leader renews their leases itself. Until it has read the store and the relays are back, more
/// time passes than the leases have left.
const MANY_NODES: usize = 256;
/// Such renewals at once.
const RENEWALS: usize = 128;
/// Between the starts of two rounds of them: well within the shortest TTL.
const RENEW_EVERY: Duration = Duration::from_secs(8);

/// Waits until nobody leads, then leads. An earlier run of this controller is replaced at once.
pub async fn campaign(
    shared: &Arc<dyn Store>,
    candidate: &Candidate,
    ttl: Duration,
    clear: bool,
    leadership: &watch::Sender<Leadership>,
    store_lost: &watch::Sender<Option<Arc<str>>>,
) -> Result<Elected, Error> {
    let store = &**shared;
    loop {
        match leader(store).await? {
            (_, Some((entry, leader))) if candidate.is_self(&leader) => {
                if let Some(lease) = entry.lease {
                    end_lease(store, lease).await?;
                }
            }
            (now, Some((entry, leader))) => {
                let new = match leader.id == candidate.id {
                    false => Leadership::Other(leader),
                    true => Leadership::Unknown(name_in_use(candidate, &leader).into()),
                };
                let is_news = *leadership.borrow() != new;
                if let Leadership::Unknown(why) = &new
                    && is_news
                {
                    tracing::error!("{why}");
                }
                leadership.send_replace(new);
                let changed = wait_for_change(store, now, entry.revision, store_lost).await;
                store_lost.send_replace(None);
                changed?;
            }
            (_, None) => match stand(store, candidate, ttl).await {
                Ok(won) => {
                    let reading = async {
                        if clear {
                            clear_leases(store).await?;
                        }
                        let with_nodes = |leases: Vec<LeaseId>| async move {
                            if leases.len() > MANY_NODES {
                                leadership.send_replace(Leadership::taking_over());
                                extend_leases(shared, leases, leadership.subscribe()).await;
                            }
                        };
                        read_all(store, with_nodes).await
                    };
                    return renew_while_reading(shared, won, ttl, reading).await;
                }
                Err(Error::Conflict) => {}
                Err(error) => return Err(error),
            },
        }
    }
}

fn name_in_use(candidate: &Candidate, leader: &resource::Election) -> String {
    let Candidate { id, url, .. } = candidate;
    let where_it_is = match leader.url == *url {
        true => format!("it runs on another machine and also advertises {url}"),
        false => format!("it is at {}, this one at {url}", leader.url),
    };
    format!(
        "another controller is already named {id}: {where_it_is}; change controller.id on one of them"
    )
}

/// Continues to lead, or campaigns again, after the store was lost. `Ok(None)`: another controller leads.
/// An error: the store is still lost, or the attempt has to be repeated.
pub async fn resume(
    shared: &Arc<dyn Store>,
    candidate: &Candidate,
    ttl: Duration,
    (lease, revision): (LeaseId, Revision),
) -> Result<Option<Elected>, Error> {
    let (store, renewed) = (&**shared, Instant::now());
    match store.keep_alive(lease).await {
        Ok(()) => {
            let (_, leader) = leader(store).await?;
            let is_own = leader.is_some_and(|(entry, _)| entry.revision == revision);
            if is_own {
                let held = Won {
                    lease,
                    revision,
                    renewed,
                };
                return renew_while_reading(shared, held, ttl, read_all(store, |_| ready(())))
                    .await
                    .map(Some);
            }
            // The lease exists without the resource: somebody deleted the resource by hand.
            end_lease(store, lease).await?;
        }
        Err(Error::LeaseNotFound(_)) => {}
        Err(error) => return Err(error),
    }
    match leader(store).await? {
        (_, Some((_, leader))) if !candidate.is_self(&leader) => Ok(None),
        (_, Some((entry, _))) => {
            if let Some(lease) = entry.lease {
                end_lease(store, lease).await?;
            }
            Err(Error::Conflict)
        }
        (_, None) => match stand(store, candidate, ttl).await {
            Ok(won) => renew_while_reading(shared, won, ttl, read_all(store, |_| ready(())))
                .await
                .map(Some),
            Err(Error::Conflict) => Ok(None),
            Err(error) => Err(error),
        },
    }
}

/// A random lease id.
pub fn random_lease() -> LeaseId {
    // Below 2^53, so that it is exact as a JSON number. The chance to meet one of 10,000 live ids is
    // below 10^-11.
    rand::random_range(1..1_i64 << 53)
}

/// Ends a lease. One that has ended already is no error.
pub async fn end_lease(store: &dyn Store, lease: LeaseId) -> Result<(), Error> {
    match store.revoke(lease).await {
        Err(Error::LeaseNotFound(_)) => Ok(()),
        result => result,
    }
}

async fn leader(
    store: &dyn Store,
) -> Result<(Revision, Option<(Entry, resource::Election)>), Error> {
    let key = Key::Election.to_string();
    let snapshot = store.read(&key, None).await?;
    let entry = snapshot.entries.into_iter().find(|e| *e.key == *key);
    let leader = entry.and_then(|entry| {
        let resource = longspan_store::decode(&entry.value)?;
        Some((entry, resource))
    });
    Ok((snapshot.revision, leader))
}

/// Waits until the leader's resource of revision `elected` is deleted or replaced. While the store is lost, the
/// leader stays, and `store_lost` has the reason.
async fn wait_for_change(
    store: &dyn Store,
    since: Revision,
    elected: Revision,
    store_lost: &watch::Sender<Option<Arc<str>>>,
) -> Result<(), Error> {
    let mut end = pin!(wait_for_end(store, since));
    loop {
        if let Ok(ended) = tokio::time::timeout(CHECK_LEADER_EVERY, &mut end).await {
            return ended;
        }
        let read = leader(store).await;
        store_lost.send_replace(read.as_ref().err().map(|why| why.to_string().into()));
        if let Ok((_, found)) = read
            && found.is_none_or(|(entry, _)| entry.revision != elected)
        {
            return Ok(());
        }
    }
}

/// Waits until the leader's resource is deleted.
pub(super) async fn wait_for_end(store: &dyn Store, since: Revision) -> Result<(), Error> {
    let key = Key::Election.to_string();
    let mut watch = store.watch(&key, since + 1);
    loop {
        let batch = match watch.next().await {
            Ok(batch) => batch,
            // The history does not reach back to `since`, so the resource has to be read again.
            Err(Error::Compacted { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        let is_end = |event: &Event| matches!(event, Event::Delete(k) if **k == *key);
        if batch.events.iter().any(is_end) {
            return Ok(());
        }
    }
}

/// An election that was won, before the store's contents are read.
struct Won {
    lease: LeaseId,
    revision: Revision,
    renewed: Instant,
}

/// A controller that was rolled back after the backbone's version had risen must not lead.
async fn check_release(store: &dyn Store, candidate: &Candidate) -> Result<(), Error> {
    let key = version::KEY.to_string();
    let entries = store.read(&key, None).await?.entries;
    let entry = entries.iter().find(|entry| *entry.key == *key);
    let record = entry.and_then(|entry| longspan_store::decode::<version::Record>(&entry.value));
    let backbone = record.unwrap_or_default().version;
    let admitted = backbone.admit(&candidate.id, RELEASE);
    admitted.map_err(|why| Error::Unavailable(why.to_string()))
}

async fn stand(store: &dyn Store, candidate: &Candidate, ttl: Duration) -> Result<Won, Error> {
    check_release(store, candidate).await?;
    let (lease, renewed) = (random_lease(), Instant::now());
    store.grant(lease, ttl).await?;
    let resource = resource::Election {
        id: candidate.id.clone(),
        url: candidate.url.clone(),
        http: candidate.http.clone(),
        machine: candidate.machine.clone(),
    };
    match store.commit(resource.campaign(lease)).await {
        Ok(revision) => Ok(Won {
            lease,
            revision,
            renewed,
        }),
        Err(error) => {
            // Also deletes the resource if the commit has happened after all.
            let _ = store.revoke(lease).await;
            Err(error)
        }
    }
}

/// Renews the election from now on, so that it does not expire while a large store is read.
async fn renew_while_reading(
    store: &Arc<dyn Store>,
    won: Won,
    ttl: Duration,
    reading: impl Future<Output = Result<Contents, Error>>,
) -> Result<Elected, Error> {
    let Won {
        lease,
        revision,
        mut renewed,
    } = won;
    let mut renewals = Renewals::begin(store.clone(), lease, ttl / 3);
    let mut reading = pin!(reading);
    loop {
        tokio::select! {
            // Renewals first: their queue must not fill up.
            biased;
            (at, renewal) = renewals.next() => {
                renewal?;
                renewed = at;
            }
            contents = &mut reading => return Ok(Elected {
                lease,
                revision,
                renewed,
                renewals,
                contents: contents?,
            }),
        }
    }
}

/// Renews the leases, and returns. It repeats that until this controller has taken over, and once more.
async fn extend_leases(
    store: &Arc<dyn Store>,
    leases: Vec<LeaseId>,
    leadership: watch::Receiver<Leadership>,
) {
    let store = store.clone();
    let round = move || {
        let store = store.clone();
        stream::iter(leases.clone()).for_each_concurrent(RENEWALS, move |lease| {
            let store = store.clone();
            // A lease that has ended is created again when its node joins.
            async move { store.keep_alive(lease).await.unwrap_or_default() }
        })
    };
    let mut next = Instant::now() + RENEW_EVERY;
    round().await;
    tokio::spawn(async move {
        loop {
            tokio::time::sleep_until(next).await;
            next = Instant::now() + RENEW_EVERY;
            let is_last = leadership.has_changed().unwrap_or(true);
            round().await;
            if is_last {
                return;
            }
        }
    });
}

/// `with_nodes` gets the leases of nodes before the rooms are read, which takes longest.
async fn read_all<F: Future<Output = ()>>(
    store: &dyn Store,
    with_nodes: impl Fn(Vec<LeaseId>) -> F,
) -> Result<Contents, Error> {
    let read = async |below: &str, at| {
        // Lets renewals be processed between two reads even if the store answers at once.
        tokio::task::yield_now().await;
        store.read(&format!("{ROOT}{below}"), at).await
    };
    let era = era::at_least(store, 0, None).await?;
    let last_audit = audit::last_number(store).await?;
    let [first, rest @ ..] = READ_TO_LEAD;
    let mut snapshot = read(first, None).await?;
    for below in rest {
        let part = read(below, Some(snapshot.revision)).await?;
        if below == "nodes/" {
            with_nodes(part.entries.iter().filter_map(|it| it.lease).collect()).await;
        }
        snapshot.entries.extend(part.entries);
    }
    let watch = store.watch(ROOT, snapshot.revision + 1);
    Ok(Contents {
        era,
        snapshot,
        last_audit,
        watch,
    })
}

/// Ends every lease that holds a resource, except that of the election, and forgets the nodes that were here, except
/// revoked ones.
async fn clear_leases(store: &dyn Store) -> Result<(), Error> {
    let snapshot = store.read(ROOT, None).await?;
    let election = Key::Election.to_string();
    let leased = snapshot.entries.iter().filter(|e| *e.key != *election);
    let leases: std::collections::BTreeSet<LeaseId> =
        leased.filter_map(|entry| entry.lease).collect();
    for lease in &leases {
        end_lease(store, *lease).await?;
    }
    if !leases.is_empty() {
        tracing::info!(leases = leases.len(), "cleared leases from a previous run");
    }
    let keys: std::collections::BTreeSet<Key> = snapshot
        .entries
        .iter()
        .filter_map(|entry| Key::parse(&entry.key))
        .collect();
    let is_forgotten = |key: &&Key| match key {
        Key::Known(node) => !keys.contains(&Key::Revoked(node.clone())),
        _ => false,
    };
    let known: Vec<&Key> = keys.iter().filter(is_forgotten).collect();
    for some in known.chunks(MAX_OPERATIONS) {
        let delete = |key: &&Key| Write::Delete(key.to_string());
        let writes = some.iter().map(delete).collect();
        let compares = Vec::new();
        store.commit(Txn { compares, writes }).await?;
    }
    Ok(())
}
