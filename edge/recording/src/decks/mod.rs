//! Rooms' slides (docs/developer/slides.md): an object for each page, in the stores of recordings.
//!
//! The controller says where a deck is. An edge that does not read that store calls one that does. Either keeps the pages in
//! memory, so that its users cause one request.

mod error;
mod image;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use longspan_proto::{
    control::{Deck, DecksReply, DecksRequest, decks_request::Action},
    deck::{self, MAX_BYTES, MAX_PAGES, MAX_TITLE},
    ids::{NodeId, RoomName},
    wire::call::Verb,
};
use longspan_relay::{
    node::IncomingCall,
    pools::{Pool, Pools, User},
};
use longspan_rooms::controller;
use longspan_streams::Streams;
use tokio::{
    sync::{Mutex, OnceCell},
    time::{Instant, sleep, timeout},
};

use crate::{
    exchange::{self, SILENCE},
    lesson::parse_slide,
    recent::Recent,
    storage::{Storage, StoreError, Stores},
};

pub use self::{
    error::DeckError,
    image::{Format, MAX_IMAGE_BYTES},
};

/// The controller is asked again where a deck is after this time, and may take that long if the edge knows it already.
const RECHECK: Duration = Duration::from_secs(5);
const RECHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Decks whose places are kept.
const PLACES: usize = 2_048;
/// The memory for pages: those of a thousand classes. A smaller page counts as `LEAST_WEIGHT`, which bounds their number.
const CACHE_BYTES: usize = 128 << 20;
const LEAST_WEIGHT: usize = 32 << 10;
/// A page is kept for this long after its last request.
const IDLE: Duration = Duration::from_secs(3_600);
// limit: uploads of slides | node: share | `too_many_uploads`
const MAX_UPLOADS: usize = 32;
/// Pages of one upload that are written at once.
const WRITES: usize = 4;
/// An upload is given up after this time: 100 MB at 250 kbit/s.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Calls of other edges that are served at once.
const CALLS: usize = 64;

/// What the controller last said of a deck, and when.
type Place = Arc<Mutex<Option<(Instant, Arc<DecksReply>)>>>;

/// The slides of all rooms at one edge.
pub struct Decks {
    streams: Arc<Streams>,
    stores: Arc<Stores>,
    /// By room, deck, and whether it is for a recording.
    places: Recent<(RoomName, String, bool), Place>,
    pages: Recent<(String, u32), Arc<OnceCell<Bytes>>>,
    uploads: Pool,
}

impl Decks {
    pub(crate) fn new(streams: Arc<Streams>, stores: Arc<Stores>) -> Arc<Decks> {
        Arc::new(Decks {
            places: Recent::new(PLACES),
            pages: Recent::new(CACHE_BYTES),
            uploads: upload_slots(streams.node.pools()),
            streams,
            stores,
        })
    }

    /// Serves other edges, and forgets what is no longer requested. Never returns.
    pub(crate) async fn run(&self) {
        let mut calls = self.streams.node.serve(Verb::Slide);
        let calls = stream::poll_fn(move |cx| calls.poll_recv(cx)).boxed();
        let served = calls
            .map(|call| self.serve(call).boxed())
            .buffer_unordered(CALLS)
            .count()
            .boxed();
        let sweep = async {
            loop {
                sleep(IDLE / 60).await;
                self.places.sweep(IDLE);
                self.pages.sweep(IDLE);
            }
        };
        tokio::join!(served, sweep);
    }

    async fn serve(&self, call: IncomingCall) -> Option<()> {
        let room = call.open().room.clone();
        let mut call = call.accept().await.ok()?;
        let slide = timeout(SILENCE, call.recv()).await.ok()?.ok()??;
        // The caller has checked whether it is deleted.
        let found = self
            .get(&room, &String::from_utf8_lossy(&slide), true, false)
            .await;
        let found = match found {
            Err(DeckError::Unknown) => Ok(None),
            found => found.map(Some).map_err(|why| why.to_string()),
        };
        exchange::reply(&mut call, found).await
    }

    async fn ask(
        &self,
        room: &RoomName,
        actor: &str,
        action: Action,
        deck: Deck,
    ) -> Result<DecksReply, DeckError> {
        let request = DecksRequest {
            edge: String::new(),
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            actor: actor.into(),
            action: action.into(),
            deck: Some(deck),
        };
        Ok(controller::decks(&self.streams.node, request).await?)
    }

    /// A room's decks, the oldest first.
    pub async fn list(&self, room: &RoomName) -> Result<Vec<Deck>, DeckError> {
        Ok(self
            .ask(room, "", Action::List, Deck::default())
            .await?
            .decks)
    }

    /// Deletes a deck for the user `actor`.
    pub async fn delete(&self, room: &RoomName, actor: &str, id: &str) -> Result<Deck, DeckError> {
        let mut deleted = self.ask(room, actor, Action::Delete, named(id)).await?;
        self.places
            .update((room.clone(), id.into(), false), |_| None);
        deleted.decks.pop().ok_or(DeckError::Unknown)
    }

    /// The image of `DECK/PAGE`. `is_recorded`: for a recording, which also gets a deck that was deleted meanwhile.
    pub async fn page(
        &self,
        room: &RoomName,
        slide: &str,
        is_recorded: bool,
    ) -> Result<Bytes, DeckError> {
        self.get(room, slide, is_recorded, true).await
    }

    async fn get(
        &self,
        room: &RoomName,
        slide: &str,
        is_recorded: bool,
        may_call: bool,
    ) -> Result<Bytes, DeckError> {
        let (id, page) = parse_slide(slide).ok_or(DeckError::Unknown)?;
        let found = self.locate(room, id, is_recorded).await?;
        if found.decks.first().is_none_or(|deck| page > deck.pages) {
            return Err(DeckError::Unknown);
        }
        let keep = |weight: usize| {
            let cell =
                self.pages
                    .update_weighing((id.into(), page), weight.max(LEAST_WEIGHT), |known| {
                        Some(known.unwrap_or_default())
                    });
            cell.unwrap_or_default()
        };
        let image = keep(0)
            .get_or_try_init(|| self.read(room, &found, (id, page), may_call))
            .await?
            .clone();
        keep(image.len());
        Ok(image)
    }

    /// From the store, or from the first holder that responds.
    async fn read(
        &self,
        room: &RoomName,
        found: &DecksReply,
        (id, page): (&str, u32),
        may_call: bool,
    ) -> Result<Bytes, DeckError> {
        let mut result = Err(DeckError::Unavailable(
            "this edge cannot read the slides' store".into(),
        ));
        if let Some(place) = &found.place {
            return Ok(self.stores.open(place)?.get(&page.to_string()).await?);
        } else if !may_call {
            return result;
        }
        for edge in Vec::from_iter(found.holders.iter().flat_map(|edge| NodeId::new(edge))) {
            let fetched = async {
                let mut call =
                    exchange::dial(&self.streams, &edge, Verb::Slide, room, Vec::new()).await?;
                exchange::ask(&mut call, format!("{id}/{page}").into(), MAX_IMAGE_BYTES).await
            };
            result = match fetched.await {
                Ok(image) => return image.ok_or(DeckError::Unknown),
                Err(why) => Err(DeckError::Unavailable(format!(
                    "cannot get the slide from {edge}: {why}"
                ))),
            };
        }
        result
    }

    /// While no controller responds, a deck stays where it was.
    async fn locate(
        &self,
        room: &RoomName,
        id: &str,
        is_recorded: bool,
    ) -> Result<Arc<DecksReply>, DeckError> {
        let place = self
            .places
            .get_or_default((room.clone(), id.into(), is_recorded));
        let mut place = place.lock().await;
        let action = if is_recorded {
            Action::FindRecorded
        } else {
            Action::Find
        };
        let ask = self.ask(room, "", action, named(id));
        let found = match place.clone() {
            None => Arc::new(ask.await?),
            Some((checked, known)) if checked.elapsed() < RECHECK => return Ok(known),
            Some((_, known)) => match timeout(RECHECK_TIMEOUT, ask).await {
                Ok(Ok(found)) => Arc::new(found),
                _ => known,
            },
        };
        *place = Some((Instant::now(), found.clone()));
        Ok(found)
    }

    /// Stores a deck for the user `actor`, whole or not at all.
    pub fn add<'a>(
        self: &'a Arc<Self>,
        room: &'a RoomName,
        actor: &'a str,
        title: &'a str,
        images: BoxStream<'static, Result<Bytes, DeckError>>,
    ) -> BoxFuture<'a, Result<Deck, DeckError>> {
        Box::pin(async move {
            let _slot = self
                .uploads
                .take(&room.tenant, User::new(room, actor))
                .ok_or(DeckError::Busy(MAX_UPLOADS))?;
            let title = title.trim().replace(char::is_control, " ");
            if title.chars().count() > MAX_TITLE {
                return Err(DeckError::Invalid(format!(
                    "the title has more than {MAX_TITLE} characters"
                )));
            }
            let mut deck = Deck {
                title,
                ..named(&deck::id(rand::random()))
            };
            let begun = self.ask(room, actor, Action::Begin, deck.clone()).await?;
            let storage = self
                .stores
                .open(&begun.place.ok_or(DeckError::Elsewhere(begun.url))?)?;
            let mut upload = Upload {
                decks: self.clone(),
                room: room.clone(),
                id: deck.id.clone(),
                storage,
                pages: AtomicU32::new(0),
                is_finished: false,
            };
            let too_slow = |_| DeckError::Invalid("the upload has taken more than an hour".into());
            deck.bytes = timeout(UPLOAD_TIMEOUT, upload.write(images, begun.max_bytes))
                .await
                .map_err(too_slow)??;
            deck.pages = upload.pages.load(Relaxed);
            let mut finished = self.ask(room, actor, Action::Finish, deck).await?;
            upload.is_finished = true;
            finished.decks.pop().ok_or(DeckError::Unknown)
        })
    }
}

fn upload_slots(pools: &Pools) -> Pool {
    pools.add("uploads of slides", MAX_UPLOADS)
}

fn named(id: &str) -> Deck {
    Deck {
        id: id.into(),
        ..Deck::default()
    }
}

/// Deletes the pages that a deck may have, which a listing may still lack, and all that a listing has.
pub(crate) async fn delete_pages(storage: &Storage, pages: u32) -> Result<(), StoreError> {
    let mut objects = storage.list("").await?;
    objects.extend((1..=pages).map(|page| page.to_string()));
    objects.sort();
    objects.dedup();
    storage.delete(objects).await
}

/// A deck that is being written. It is deleted if this is dropped before its end, as when its client disconnects.
struct Upload {
    decks: Arc<Decks>,
    room: RoomName,
    id: String,
    storage: Storage,
    pages: AtomicU32,
    is_finished: bool,
}

impl Upload {
    /// Returns the size of all pages.
    async fn write(
        &self,
        images: BoxStream<'static, Result<Bytes, DeckError>>,
        max_bytes: u64,
    ) -> Result<u64, DeckError> {
        let mut bytes = 0;
        let writes = images.map(|image| {
            let (image, page) = (image?, self.pages.fetch_add(1, Relaxed) + 1);
            bytes += image.len() as u64;
            if page > MAX_PAGES || bytes > MAX_BYTES {
                let why = format!(
                    "a deck has at most {MAX_PAGES} pages and {} MB",
                    MAX_BYTES / 1_000_000
                );
                return Err(DeckError::TooLarge(why));
            } else if bytes > max_bytes {
                return Err(DeckError::Refused(
                    "the slides exceed the tenant's quota (slides_mb)".into(),
                ));
            }
            Format::of(&image).map_err(|why| DeckError::Image(page, why))?;
            Ok(async move { Ok(self.storage.put(&page.to_string(), image).await.map(drop)?) })
        });
        writes
            .boxed()
            .try_buffer_unordered(WRITES)
            .try_collect::<()>()
            .await?;
        match bytes {
            0 => Err(DeckError::Invalid("the request has no files".into())),
            bytes => Ok(bytes),
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        /// Writes that were under way end within this time.
        const LAST_WRITES: Duration = Duration::from_secs(1);
        if self.is_finished {
            return;
        }
        let (decks, room, id) = (self.decks.clone(), self.room.clone(), self.id.clone());
        let (storage, pages) = (self.storage.clone(), self.pages.load(Relaxed));
        tokio::spawn(async move {
            sleep(LAST_WRITES).await;
            // Without a controller it is not known whether the deck was accepted. One that was not expires.
            if decks
                .ask(&room, "", Action::Delete, named(&id))
                .await
                .is_ok()
            {
                let _ = delete_pages(&storage, pages).await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // greedy: uploads of slides
    #[test]
    fn a_tenant_with_many_uploads_leaves_slots_to_another() {
        let slots = upload_slots(&Pools::default());
        let _first = slots.take("modest", None).unwrap();
        let greedy = Vec::from_iter(std::iter::from_fn(|| slots.take("greedy", None)));
        assert!(greedy.len() >= MAX_UPLOADS / 2 && slots.take("modest", None).is_some());
    }
}
