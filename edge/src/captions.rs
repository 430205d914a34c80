//! Follows the captions of the rooms that are watched over HLS.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use longspan_media::captions::{Caption, MAX_LANGUAGES, TOPIC, language_of};
use longspan_messages::{Followed, Follower, Messages, wire::StateEntry};
use longspan_proto::{ids::RoomName, wire::envelope::Class};
use longspan_rooms::TooMany;
use longspan_streams::Streams;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, interval, timeout_at},
};

/// How long the first requests wait for the room's messages. Video does not depend on them.
const LOADING: Duration = Duration::from_secs(1);
/// A room is followed for this long after its last request.
const LINGER: Duration = Duration::from_secs(15);
/// The newest captions that are kept of a language: those of minutes.
const KEPT: usize = 128;

type Rooms = Mutex<HashMap<RoomName, (Arc<RoomCaptions>, Instant)>>;

/// By room, each with the time of its last request.
#[derive(Default)]
pub(crate) struct Captions(Arc<Rooms>);

pub(crate) struct RoomCaptions {
    /// By language; none until the room's state is known.
    recent: watch::Sender<Option<BTreeMap<String, VecDeque<Caption>>>>,
    began: Instant,
}

impl Captions {
    pub(crate) async fn of(
        &self,
        streams: &Streams,
        messages: &Arc<Messages>,
        name: &RoomName,
    ) -> Result<Arc<RoomCaptions>, TooMany> {
        let (room, now) = (streams.rooms.get(name)?, Instant::now());
        let captions = {
            let mut rooms = self.0.lock();
            let (captions, used) = rooms.entry(name.clone()).or_insert_with(|| {
                let (recent, began) = (watch::Sender::new(None), now);
                let new = Arc::new(RoomCaptions { recent, began });
                let follow = follow(
                    self.0.clone(),
                    name.clone(),
                    new.clone(),
                    messages.follow(room),
                );
                streams
                    .tasks
                    .spawn(streams.stop.clone().run_until_cancelled_owned(follow));
                (new, now)
            });
            *used = now;
            captions.clone()
        };
        let mut recent = captions.recent.subscribe();
        let _ = timeout_at(captions.began + LOADING, recent.wait_for(Option::is_some))
            .await
            .is_ok();
        Ok(captions)
    }
}

impl RoomCaptions {
    pub(crate) fn languages(&self) -> Vec<String> {
        let recent = self.recent.borrow();
        recent.iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    pub(crate) fn recent(&self, language: &str) -> VecDeque<Caption> {
        let recent = self.recent.borrow();
        let own = recent.as_ref().and_then(|all| all.get(language));
        own.cloned().unwrap_or_default()
    }
}

async fn follow(
    rooms: Arc<Rooms>,
    name: RoomName,
    captions: Arc<RoomCaptions>,
    mut follower: Follower,
) {
    let mut checks = interval(LINGER / 3);
    loop {
        tokio::select! {
            followed = follower.next() => captions.recent.send_modify(|recent| {
                apply(recent.get_or_insert_default(), followed, &follower);
            }),
            _ = checks.tick() => {
                let mut rooms = rooms.lock();
                if rooms.get(&name).is_none_or(|(_, used)| used.elapsed() >= LINGER) {
                    rooms.remove(&name);
                    return;
                }
            }
        }
    }
}

fn apply(
    recent: &mut BTreeMap<String, VecDeque<Caption>>,
    followed: Followed,
    follower: &Follower,
) {
    let Followed::Messages(events) = followed else {
        let state = follower.snapshot().state;
        let languages = state
            .keys()
            .filter_map(|key| language_of(key))
            .take(MAX_LANGUAGES);
        *recent = languages
            .map(|language| (language.into(), VecDeque::new()))
            .collect();
        return;
    };
    let messages = events.iter().map(|event| event.message());
    for message in
        messages.filter(|message| message.class == Class::State && message.topic == TOPIC)
    {
        let Some(language) = message.key.as_deref().and_then(language_of) else {
            continue;
        };
        let body = serde_json::to_value(StateEntry::from(message).body).unwrap_or_default();
        if body.is_null() {
            recent.remove(language);
        } else if recent.len() < MAX_LANGUAGES || recent.contains_key(language) {
            let own = recent.entry(language.into()).or_default();
            own.extend(Caption::read(message.at, &body));
            own.drain(..own.len().saturating_sub(KEPT));
        }
    }
}
