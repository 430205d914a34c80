//! A session with many streams in both directions. The client declares all that it wants, and again at each change.

use std::{collections::BTreeSet, time::Instant};

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use longspan_access::auth::{Access, Denied};
use longspan_media::VideoSource;
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::{Action, Credential, Permit};
use longspan_streams::publish::Refused;

use crate::{
    WHEP, WHIP,
    budget::View,
    bundle_state::{Bundle, MAX_CHANGES},
    connection::Connection,
    offer::{Direction, Lines},
    peer_terms::Publishing,
    server::{ChangeError, OpenError, Opened, Server},
    whep,
};

/// The most streams of a session. The classroom page shows 12 and publishes 2.
// limit: streams of a WebRTC session | connection | `invalid_streams`
const MAX_STREAMS: usize = 32;

/// Who makes a request.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    /// The room of all its streams.
    pub room: &'a Room,
    /// It must allow each stream that is new in the request. The protocol is set for each.
    pub credential: Credential<'a>,
}

/// A stream that a client wants in its session.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// Chosen by the client. Of a known ID only the view can change, or whether the video is off.
    pub id: u32,
    /// The stream's name.
    pub stream: Stream,
    /// Whether the client watches or publishes it.
    pub role: Role,
    /// The `a=mid` of its audio section.
    pub audio: Option<String>,
    /// The `a=mid` of its video section.
    pub video: Option<String>,
}

/// What a client does with a stream.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// It watches the stream, and displays it like this.
    Watch(View),
    /// It publishes the stream.
    Publish {
        /// What its video shows.
        source: VideoSource,
        /// Its video is dropped. Firefox repeats the last frame of a camera that was removed.
        is_video_off: bool,
    },
}

/// The streams of a request that were not added, by their IDs.
pub type Refusals = Vec<(u32, OpenError)>;

enum Admitted {
    Viewer(Box<whep::Admitted>, View),
    Publisher(Box<Permit>, Publishing),
}

impl Server {
    /// Opens a session. It fails with the first refusal if all of its streams are refused. Also returns the user.
    pub fn open_bundle<'a>(
        &'a self,
        client: Client<'a>,
        offer: String,
        wanted: &'a [Wanted],
    ) -> BoxFuture<'a, Result<(Opened, Access, Refusals), OpenError>> {
        Box::pin(async move {
            check(wanted)?;
            let mut admitted =
                join_all(wanted.iter().map(|wanted| self.admit(client, wanted))).await;
            let user = admitted
                .iter()
                .flatten()
                .next()
                .map(|(user, _)| user.clone());
            let user = match user {
                Some(user) => user,
                None => match admitted.drain(..).find_map(Result::err) {
                    Some(first) => return Err(first),
                    None => self.admit_without_streams(client).await?,
                },
            };
            let (opened, connection, _) = self.open(&user, offer, Direction::Both).await?;
            let bundle = self.bundle(&opened.name);
            let bundle = bundle.ok_or(OpenError::Streams("the session has ended".to_owned()))?;
            let mut bundle = bundle.lock().await;
            bundle.room = Some(user.room.clone());
            let mut refusals = self.add(&mut bundle, wanted.iter().zip(admitted)).await;
            if !wanted.is_empty() && refusals.len() == wanted.len() {
                connection.close().await;
                return Err(refusals.swap_remove(0).1);
            }
            Ok((opened, user, refusals))
        })
    }

    /// Takes a new offer, if there is one, and makes `wanted` the session's streams. Returns the answer to the offer.
    pub fn change_bundle<'a>(
        &'a self,
        name: &'a str,
        client: Client<'a>,
        offer: Option<String>,
        wanted: &'a [Wanted],
    ) -> BoxFuture<'a, Result<(Option<String>, Refusals), ChangeError>> {
        Box::pin(async move {
            check(wanted).map_err(|error| ChangeError::Streams(error.to_string()))?;
            let bundle = self.bundle(name).ok_or(ChangeError::Unknown)?;
            let mut bundle = bundle.lock().await;
            if bundle.room.as_ref().map(|name| &name.room) != Some(client.room) {
                return Err(ChangeError::Unknown);
            }
            if !bundle.admits_change(Instant::now()) {
                return Err(ChangeError::TooOften(MAX_CHANGES));
            }
            let mut sdp = None;
            if let Some(offer) = offer {
                let (answer, _) = self.negotiate(name, |_| offer).await?;
                (sdp, bundle.lines) = (Some(answer.sdp), answer.lines);
            }
            for id in Vec::from_iter(bundle.streams.keys().copied()) {
                match wanted
                    .iter()
                    .find(|wanted| wanted.id == id)
                    .map(|wanted| wanted.role)
                {
                    Some(Role::Watch(view)) => bundle.connection.set_view(id, view).await,
                    Some(Role::Publish { is_video_off, .. }) => {
                        bundle.connection.mute_video(id, is_video_off).await
                    }
                    None => {
                        bundle.connection.detach(id).await;
                        bundle.streams.remove(&id);
                    }
                }
            }
            let new = wanted
                .iter()
                .filter(|wanted| !bundle.streams.contains_key(&wanted.id));
            let new = Vec::from_iter(new);
            let admitted = join_all(new.iter().map(|wanted| self.admit(client, wanted))).await;
            Ok((
                sdp,
                self.add(&mut bundle, new.into_iter().zip(admitted)).await,
            ))
        })
    }

    /// Such a session connects while its client finds out what it wants.
    async fn admit_without_streams(&self, client: Client<'_>) -> Result<Access, OpenError> {
        let credential = Credential {
            protocol: WHEP,
            ..client.credential
        };
        let action = Action::List(client.room.clone());
        let permit = self.streams.rooms.authorize(credential, action).await?;
        Ok(permit.access.clone())
    }

    async fn admit(
        &self,
        client: Client<'_>,
        wanted: &Wanted,
    ) -> Result<(Access, Admitted), OpenError> {
        let (room, stream) = (client.room.clone(), wanted.stream.clone());
        let (protocol, action) = match wanted.role {
            Role::Watch(_) => (WHEP, Action::Watch(room, stream)),
            Role::Publish { .. } => (WHIP, Action::Publish(Some((room, stream)))),
        };
        let credential = Credential {
            protocol,
            ..client.credential
        };
        let permit = self.streams.rooms.authorize(credential, action).await?;
        let user = permit.access.clone();
        let admitted = match wanted.role {
            Role::Watch(view) => Admitted::Viewer(Box::new(self.admit_viewer(permit)?), view),
            Role::Publish {
                source,
                is_video_off,
            } => {
                self.streams
                    .rooms
                    .admission
                    .admit(WHIP)
                    .map_err(Refused::from)?;
                let publishing = Publishing {
                    is_video_muted: is_video_off,
                    ..Publishing::of(source)
                };
                Admitted::Publisher(Box::new(permit), publishing)
            }
        };
        Ok((user, admitted))
    }

    async fn add<'a>(
        &self,
        bundle: &mut Bundle,
        new: impl Iterator<Item = (&'a Wanted, Result<(Access, Admitted), OpenError>)>,
    ) -> Refusals {
        let (connection, mut starting) = (bundle.connection.clone(), Vec::new());
        for (wanted, admitted) in Vec::from_iter(new) {
            let is_watched = matches!(wanted.role, Role::Watch(_));
            let lines =
                bundle.free_lines(wanted.audio.as_deref(), wanted.video.as_deref(), is_watched);
            let placed = admitted.and_then(|(user, admitted)| {
                if bundle.room != Some(user.room) {
                    return Err(Denied::Forbidden("it is for another tenant".to_owned()).into());
                }
                Ok((admitted, lines.map_err(OpenError::Streams)?))
            });
            bundle.streams.insert(
                wanted.id,
                placed.as_ref().map(|it| it.1).unwrap_or_default(),
            );
            starting.push(self.start(&connection, wanted.id, placed));
        }
        let refusals = Vec::from_iter(join_all(starting).await.into_iter().flatten());
        for (id, _) in &refusals {
            bundle.streams.insert(*id, Lines::default());
        }
        refusals
    }

    /// Returns the refusal, if there is one.
    async fn start(
        &self,
        connection: &Connection,
        id: u32,
        placed: Result<(Admitted, Lines), OpenError>,
    ) -> Option<(u32, OpenError)> {
        let started = match placed {
            Ok((Admitted::Viewer(viewer, view), lines)) => self
                .start_playing(*viewer, connection, id, lines, view)
                .await
                .map(drop),
            Ok((Admitted::Publisher(permit, publishing), lines)) => self
                .start_publishing(*permit, &publishing, connection, id, lines)
                .await
                .map(drop),
            Err(error) => Err(error),
        };
        started.err().map(|error| (id, error))
    }
}

fn check(wanted: &[Wanted]) -> Result<(), OpenError> {
    let ids = BTreeSet::from_iter(wanted.iter().map(|wanted| wanted.id));
    let why = match wanted.len() {
        count if count > MAX_STREAMS => {
            format!("{count} streams are requested; a session has at most {MAX_STREAMS}")
        }
        count if count > ids.len() => "two streams have the same id".to_owned(),
        _ => return Ok(()),
    };
    Err(OpenError::Streams(why))
}
