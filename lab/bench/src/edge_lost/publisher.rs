//! A publisher in the users' network.

use longspan_command::{Failure, Outcome};
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{ROOM, STREAM, TIMEOUT};
use crate::{rtmp_publisher::Publisher, runtime::SideRuntime};

/// A running publisher. Dropping it closes its connection.
pub(super) struct Publishing {
    pub(super) accepted: Instant,
    key: oneshot::Receiver<Instant>,
    task: JoinSet<()>,
}

impl Publishing {
    /// Connects to an edge (`HOST:PORT`) and returns once the edge has accepted the stream.
    pub(super) async fn start(users: &SideRuntime, rtmp: String) -> Outcome<Publishing> {
        let started = async move {
            let publisher = Publisher::start(&rtmp, &format!("{ROOM}/{STREAM}")).await?;
            Ok((publisher, Instant::now()))
        };
        let (mut publisher, accepted) = users.run(started).await.flatten()?;
        let (sender, key) = oneshot::channel();
        let mut task = JoinSet::new();
        let publish = async move {
            let mut sender = Some(sender);
            // An error is expected here: the edge is going to fail.
            let _ = publisher
                .publish(|| {
                    if let Some(sender) = sender.take() {
                        let _ = sender.send(Instant::now());
                    }
                })
                .await;
        };
        task.spawn_on(publish, users.handle());
        Ok(Publishing {
            accepted,
            key,
            task,
        })
    }

    /// Waits until the first key frame is sent. Returns the time.
    pub(super) async fn first_key(&mut self) -> Outcome<Instant> {
        let key = timeout(TIMEOUT, &mut self.key).await;
        let key = key.ok().and_then(Result::ok);
        key.ok_or_else(|| Failure::failed("no key frame was published"))
    }

    /// Waits until its connection breaks.
    pub(super) async fn broken(&mut self) {
        self.task.join_next().await;
    }
}
