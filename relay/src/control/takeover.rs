//! Replaces a silent connection.
//!
//! The session crosses one TCP connection, in order. Where several packets in a row are lost, TCP waits twice as long
//! before each retransmission (RFC 6298 §5.5), in the end for seconds after the network works again; the node would
//! learn late that a publisher came back at another edge. So the node pings over the connection again and again. While an
//! answer is late it opens new connections, and the first one that answers takes the session over. If the controller
//! itself is busy or gone, none answers, and the old connection stays until its ping times out.

use std::{future::pending, pin::pin, sync::Arc, time::Duration};

use longspan_autonomy::Input;
use longspan_proto::control::{PingRequest, nodes_client::NodesClient};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout},
};
use tonic::transport::Channel;

use super::{
    connect::Controllers,
    rotation::{PING_INTERVAL, PING_TIMEOUT},
    tunnel::{Connection, connect},
};
use crate::shared::Shared;

/// Between two attempts to connect: their first packets may be lost as well.
const CONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// Attempts to connect that run at once.
const CONNECTING: usize = 4;
/// How often a node whose session leads through the mesh tries a direct connection.
const DIRECT_INTERVAL: Duration = Duration::from_secs(10);

/// How long an answer may take before it is late: TCP's rule for its retransmission timeout (RFC 6298 §2), applied to
/// pings.
#[derive(Debug, Default)]
pub(super) struct AnswerTimeout {
    /// Smoothed answer time and its mean deviation.
    measured: Option<(Duration, Duration)>,
    /// How often the timeout is doubled: once for each takeover, less one for each time that [`Self::PROOF`] answers
    /// came in time.
    doublings: u32,
    /// Answers in time since `doublings` last changed.
    in_time: u32,
}

impl AnswerTimeout {
    const FIRST: Duration = Duration::from_secs(1);
    const MIN: Duration = Duration::from_millis(250);
    const MAX: Duration = Duration::from_secs(4);
    /// Half a minute of pings.
    const PROOF: u32 = 60;

    fn get(&self) -> Duration {
        let usual = self.measured.map_or(Self::FIRST, |(smoothed, deviation)| {
            (smoothed + 4 * deviation).max(Self::MIN)
        });
        (usual * (1 << self.doublings.min(4))).min(Self::MAX)
    }

    fn answered(&mut self, took: Duration) {
        if took <= self.get() {
            self.in_time += 1;
        }
        if self.in_time >= Self::PROOF {
            self.in_time = 0;
            self.doublings = self.doublings.saturating_sub(1);
        }
        self.measured = Some(match self.measured {
            None => (took, took / 2),
            Some((smoothed, deviation)) => (
                (7 * smoothed + took) / 8,
                (3 * deviation + smoothed.abs_diff(took)) / 4,
            ),
        });
    }

    fn taken_over(&mut self) {
        self.in_time = 0;
        self.doublings = (self.doublings + 1).min(4);
    }
}

/// Waits until `channel` is silent and a new connection to the controller at `url` answers; returns that one. None: no
/// connection answers in time.
pub(super) async fn replacement(
    shared: &Arc<Shared>,
    url: &str,
    channel: Channel,
    answer_timeout: &mut AnswerTimeout,
) -> Option<Connection> {
    loop {
        let (sent, pace) = (Instant::now(), shared.control.controllers.pace());
        let mut answer = pin!(ping(channel.clone(), |offset_ms| report_clock(
            shared, offset_ms
        )));
        let took = match timeout(pace.timeout(answer_timeout.get()), &mut answer).await {
            Ok(true) => sent.elapsed(),
            // The connection broke, which ends the session.
            Ok(false) => pending().await,
            Err(_) => tokio::select! {
                answered = answer => match answered {
                    true => sent.elapsed(),
                    false => pending().await,
                },
                first = first_that_answers(shared, url) => {
                    answer_timeout.taken_over();
                    return Some(first);
                }
                () = sleep_until(sent + pace.timeout(PING_TIMEOUT)) => return None,
            },
        };
        answer_timeout.answered(took);
        shared.autonomy.handle(Input::RoundTrip(took));
        sleep(pace.interval(PING_INTERVAL)).await;
    }
}

/// Waits until a direct connection answers.
pub(super) async fn direct(controllers: &Controllers, url: &str) -> Connection {
    loop {
        sleep(DIRECT_INTERVAL).await;
        if let Ok(channel) = controllers.connect(url).await
            && timeout(PING_TIMEOUT, ping(channel.clone(), drop)).await == Ok(true)
        {
            return Connection { channel, via: None };
        }
    }
}

async fn first_that_answers(shared: &Arc<Shared>, url: &str) -> Connection {
    let mut attempts = JoinSet::new();
    let mut ticks = interval(shared.control.controllers.pace().timeout(CONNECT_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick(), if attempts.len() < CONNECTING => {
                let (shared, url) = (shared.clone(), url.to_owned());
                attempts.spawn(async move {
                    let connection = connect(&shared, &url).await.ok()?;
                    ping(connection.channel.clone(), drop).await.then_some(connection)
                });
            }
            Some(attempt) = attempts.join_next() => if let Ok(Some(connection)) = attempt {
                return connection;
            },
        }
    }
}

/// Takes how far this node's clock is ahead of the controller's.
fn report_clock(shared: &Shared, offset_ms: i64) {
    metrics::gauge!("longspan_clock_offset_seconds").set(offset_ms as f64 / 1e3);
    let warning = longspan_clock::describe_offset(offset_ms).map(|offset| {
        format!("its clock is {offset} the leader's, which makes tokens fail; run NTP on both")
    });
    shared.set_warning("clock", warning);
}

/// Waits for an answer, and passes on how far this clock is ahead of the controller's. False: the connection broke.
async fn ping(channel: Channel, measured: impl FnOnce(i64)) -> bool {
    let sent = Instant::now();
    let Ok(reply) = NodesClient::new(channel).ping(PingRequest::default()).await else {
        return false;
    };
    let theirs_ms = reply.get_ref().unix_ms;
    measured(-longspan_clock::offset_ms(theirs_ms, sent.elapsed()));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_timeout_follows_the_time_that_answers_take() {
        let mut timeout = AnswerTimeout::default();
        assert_eq!(timeout.get(), AnswerTimeout::FIRST);
        (0..50).for_each(|_| timeout.answered(40 * MS));
        assert_eq!(timeout.get(), AnswerTimeout::MIN);
        // A busy controller is waited for.
        (0..50).for_each(|_| timeout.answered(900 * MS));
        assert!(timeout.get() >= 900 * MS, "{:?}", timeout.get());
        (0..50).for_each(|_| timeout.answered(60_000 * MS));
        assert_eq!(timeout.get(), AnswerTimeout::MAX);
    }

    #[test]
    fn each_takeover_doubles_the_timeout_until_answers_came_in_time_for_long() {
        let mut timeout = AnswerTimeout::default();
        (0..50).for_each(|_| timeout.answered(40 * MS));
        for factor in [2, 4, 8, 16, 16] {
            timeout.taken_over();
            let expected = (AnswerTimeout::MIN * factor).min(AnswerTimeout::MAX);
            assert_eq!(timeout.get(), expected);
        }
        (0..4 * AnswerTimeout::PROOF).for_each(|_| timeout.answered(40 * MS));
        assert_eq!(timeout.get(), AnswerTimeout::MIN);
    }
}
