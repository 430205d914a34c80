//! Keeps a client's peer connections watching and publishing the streams that its session wants, with a task for each.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use longspan_access::auth::{Denied, Verb};
use longspan_proto::ids::Stream;
use longspan_rooms::{Permit, metrics::rejected};
use longspan_streams::{
    Streams,
    publish::{End, Refused},
    subscribe::Selection,
};
use longspan_webrtc::{OpenError, Peer, PublishError, Publishing, Sections, View};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

/// The pause before a stream that has ended, or that no controller has taken, is tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// The same for one that the client may not or cannot watch.
const LONG_PAUSE: Duration = Duration::from_secs(10);

/// The only identities that may watch a published stream; none: everybody may.
type Audience = Option<watch::Sender<Vec<String>>>;

/// What a client has to be told.
#[derive(Debug)]
pub(crate) enum Report {
    /// It gets nothing in this section; `true`: because of the codec.
    Unwatched(String, bool),
    /// This stream is not published, and why.
    Unpublished(String, String),
}

/// See the [module](self).
pub(crate) struct Attachments {
    context: Arc<Context>,
    watched: BTreeMap<String, Task<View>>,
    published: BTreeMap<String, (Task<Publishing>, Audience)>,
    pub reports: mpsc::Receiver<Report>,
}

struct Context {
    streams: Arc<Streams>,
    permit: Permit,
    publisher: Arc<Peer>,
    subscriber: Arc<Peer>,
    reports: mpsc::Sender<Report>,
}

struct Task<T> {
    sections: Sections,
    settings: watch::Sender<T>,
    _running: AbortOnDropHandle<()>,
}

impl<T: PartialEq> Task<T> {
    fn start<F>(sections: Sections, first: T, run: impl FnOnce(watch::Receiver<T>) -> F) -> Task<T>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (settings, receiver) = watch::channel(first);
        Task {
            sections,
            settings,
            _running: AbortOnDropHandle::new(tokio::spawn(run(receiver))),
        }
    }

    fn set(&self, new: T) {
        if *self.settings.borrow() != new {
            self.settings.send_replace(new);
        }
    }
}

impl Attachments {
    /// With one peer connection, both are the same.
    pub fn new(
        streams: Arc<Streams>,
        permit: Permit,
        publisher: Arc<Peer>,
        subscriber: Arc<Peer>,
    ) -> Attachments {
        let (sender, reports) = mpsc::channel(1);
        Attachments {
            context: Arc::new(Context {
                streams,
                permit,
                publisher,
                subscriber,
                reports: sender,
            }),
            watched: BTreeMap::new(),
            published: BTreeMap::new(),
            reports,
        }
    }

    /// See [`Peer::prefetch_audio`].
    pub fn prefetch_audio(&self, stream: &str, is_encrypted: bool) {
        let Context {
            permit, subscriber, ..
        } = &*self.context;
        if let Ok(stream) = Stream::new(stream) {
            subscriber.prefetch_audio(
                Selection::new(permit.access.room.clone(), stream),
                is_encrypted,
            );
        }
    }

    /// Sends these streams, and no others.
    pub fn watch(&mut self, wanted: BTreeMap<String, (Sections, View)>) {
        self.watched.retain(|name, task| {
            wanted
                .get(name)
                .is_some_and(|(sections, _)| *sections == task.sections)
        });
        for (name, (sections, view)) in wanted {
            let (context, stream) = (self.context.clone(), name.clone());
            let start = || {
                Task::start(sections.clone(), view, |view| {
                    context.keep_watching(stream, sections, view)
                })
            };
            self.watched.entry(name).or_insert_with(start).set(view);
        }
    }

    /// Publishes these streams, and no others. A stream begins a new generation when it loses a track, or becomes private or public.
    pub fn publish(
        &mut self,
        wanted: BTreeMap<String, Publishing>,
        audience_of: impl Fn(&str) -> Option<Vec<String>>,
    ) {
        let is_kept = |old: &Option<String>, new: &Option<String>| old.is_none() || old == new;
        self.published
            .retain(|name, (Task { sections: old, .. }, audience)| {
                let new = wanted.get(name).map(|publishing| &publishing.sections);
                new.is_some_and(|new| {
                    is_kept(&old.audio, &new.audio)
                        && is_kept(&old.video, &new.video)
                        && old.is_encrypted == new.is_encrypted
                        && audience.is_some() == audience_of(name).is_some()
                })
            });
        for (name, publishing) in wanted {
            let (context, stream) = (self.context.clone(), name.clone());
            let allowed = audience_of(&name);
            let start = || {
                let (audience, followed) = allowed.clone().map(watch::channel).unzip();
                let run = |it| context.keep_publishing(stream, it, followed);
                (
                    Task::start(Sections::default(), publishing.clone(), run),
                    audience,
                )
            };
            let (task, audience) = self.published.entry(name).or_insert_with(start);
            if let Some((audience, allowed)) = audience.as_ref().zip(allowed) {
                audience.send_if_modified(|known| std::mem::replace(known, allowed) != *known);
            }
            task.sections.clone_from(&publishing.sections);
            task.set(publishing);
        }
    }
}

impl Context {
    async fn authorize(&self, verb: Verb, stream: &str) -> Result<Permit, OpenError> {
        let stream = Stream::new(stream).map_err(|why| Denied::Forbidden(why.to_string()))?;
        Ok(self
            .streams
            .rooms
            .authorize_within(&self.permit, verb, stream)
            .await?)
    }

    async fn watch(
        &self,
        stream: &str,
        sections: &Sections,
        view: &watch::Receiver<View>,
    ) -> Result<(), OpenError> {
        let mut permit = self.authorize(Verb::Watch, stream).await?;
        permit.meet.is_in_audience = sections.is_private;
        self.subscriber.watch(permit, sections, view.clone()).await
    }

    async fn keep_watching(
        self: Arc<Self>,
        stream: String,
        sections: Sections,
        view: watch::Receiver<View>,
    ) {
        let mut is_reported = false;
        loop {
            let Err(why) = self.watch(&stream, &sections, &view).await else {
                sleep(PAUSE).await;
                continue;
            };
            let is_codec = matches!(why, OpenError::Offer(_) | OpenError::Unplayable(_));
            let has_audio = is_codec && sections.audio.is_some() && sections.video.is_some();
            if !std::mem::replace(&mut is_reported, true) {
                rejected("livekit_subscription");
                tracing::info!(room = %self.permit.access.room, stream, %why, "a LiveKit client cannot watch a stream");
                for mid in sections
                    .video
                    .iter()
                    .chain(sections.audio.iter().filter(|_| !has_audio))
                {
                    let _ = self
                        .reports
                        .send(Report::Unwatched(mid.clone(), is_codec))
                        .await;
                }
            }
            let meanwhile = async {
                if has_audio {
                    let _ = self
                        .watch(
                            &stream,
                            &Sections {
                                video: None,
                                ..sections.clone()
                            },
                            &view,
                        )
                        .await;
                }
                std::future::pending::<()>().await;
            };
            let _ = timeout(LONG_PAUSE, meanwhile).await;
        }
    }

    async fn keep_publishing(
        self: Arc<Self>,
        stream: String,
        mut publishing: watch::Receiver<Publishing>,
        audience: Option<watch::Receiver<Vec<String>>>,
    ) {
        let why = loop {
            let published = async {
                let mut permit = self.authorize(Verb::Publish, &stream).await?;
                permit.meet.audience.clone_from(&audience);
                self.publisher.publish(permit, publishing.clone()).await
            };
            match published.await {
                // A muted track need not send anything.
                Err(PublishError::Ended(End::Idle(_))) => {
                    let sends = |it: &Publishing| {
                        (it.sections.audio.is_some() && !it.is_audio_muted)
                            || (it.sections.video.is_some() && !it.is_video_muted)
                    };
                    if publishing.wait_for(sends).await.is_err() {
                        return;
                    }
                }
                Ok(())
                | Err(
                    PublishError::Refused(
                        OpenError::Publish(Refused::Unavailable(_))
                        | OpenError::Denied(Denied::Unanswered),
                    )
                    | PublishError::Ended(End::Refused(Refused::Unavailable(_))),
                ) => sleep(PAUSE).await,
                // The session ends, and its client is to publish the same tracks in the next.
                Err(
                    PublishError::Refused(OpenError::Publish(Refused::GoingAway(_)))
                    | PublishError::Ended(
                        End::Stopping
                        | End::Denied(
                            Denied::Expired | Denied::Invalid(_) | Denied::Residency { .. },
                        ),
                    ),
                ) => return,
                Err(why) => break why.to_string(),
            }
        };
        tracing::info!(room = %self.permit.access.room, stream, why, "a LiveKit client's stream is unpublished");
        let _ = self.reports.send(Report::Unpublished(stream, why)).await;
    }
}
