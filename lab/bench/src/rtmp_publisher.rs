//! Publishes the sample lesson over RTMP, as an encoder does.

use std::{thread, time::Duration};

use bytes::{BufMut, Bytes};
use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome};
use longspan_media::flv::{
    self,
    amf0::{self, Value},
    tag_type,
};
use longspan_rtmp::client::Connection;
use tokio::{
    runtime::Builder,
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use crate::viewers::{Server, Socket, Stamp};

/// Time limit for connecting.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The NAL unit type of filler data (H.264 §7.3.2.7).
const FILLER: u8 = 12;
/// The `AVCPacketType` of a frame (FLV §E.4.3.1).
const NAL_UNITS: u8 = 1;

/// The published media, the same as in `longspan up`: 25 frames a second and AAC, 94 kbit/s in all.
pub const LESSON: &[u8] = include_bytes!("../../sample/sample-lesson.flv");

/// Publishes the sample lesson in a loop.
pub struct Publisher {
    connection: Connection<Socket>,
    lesson: flv::Loop,
    /// Bytes of filler data in each video frame.
    filler: Option<usize>,
}

impl Publisher {
    /// Connects and publishes `ROOM/STREAM`, up to the answer `NetStream.Publish.Start`.
    pub async fn start(host: &str, key: &str) -> Outcome<Publisher> {
        let started = timeout(TIMEOUT, Publisher::negotiate(host, key)).await;
        started.map_err(|_| Failure::failed(format!("{host}: not accepted within {TIMEOUT:?}")))?
    }

    async fn negotiate(host: &str, key: &str) -> Outcome<Publisher> {
        let socket = Server::plain(host).connect().await?;
        let connection = Connection::publisher(socket, &format!("rtmp://{host}/live"), key);
        let connection = connection.map_err(Failure::failed)?.accepted().await;
        Ok(Publisher {
            connection: connection.map_err(Failure::failed)?,
            lesson: flv::Loop::new(LESSON, None).map_err(Failure::failed)?,
            filler: None,
        })
    }

    /// Raises the bitrate to this many bit/s with filler data, which ends each video frame with a [`Stamp`].
    pub fn pad_to(&mut self, bps: f64) -> Outcome {
        self.pad_clip_to(LESSON, bps)
    }

    /// The same for an FLV file with H.264 video, which replaces the sample lesson.
    pub fn pad_clip_to(&mut self, clip: &[u8], bps: f64) -> Outcome {
        self.lesson = flv::Loop::new(clip, None).map_err(Failure::failed)?;
        let mut lesson = flv::Loop::new(clip, None).map_err(Failure::failed)?;
        let period = lesson.period();
        let tags = std::iter::repeat_with(|| lesson.next_tag()).take_while(|it| it.0 < period);
        let frames = tags.filter(|it| it.1.tag_type == tag_type::VIDEO).count();
        let missing = bps / 8.0 * period.as_secs_f64() - clip.len() as f64;
        let bytes = (missing / frames.max(1) as f64) as usize;
        self.filler = Some(bytes.saturating_sub(Stamp::SIZE));
        Ok(())
    }

    /// Publishes after `delay` on a thread of its own, like an encoder's process. The timers of a shared runtime would
    /// send the frames of all publishers together, once a millisecond.
    pub async fn publish_on_thread(mut self, delay: Duration) -> Outcome {
        let (mut ended, outcome) = oneshot::channel();
        thread::spawn(move || {
            thread::sleep(delay);
            let runtime = Builder::new_current_thread().enable_time().build();
            let outcome = runtime.map_err(Failure::failed).and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        outcome = self.publish(|| {}) => outcome,
                        () = ended.closed() => Ok(()),
                    }
                })
            });
            let _ = ended.send(outcome);
        });
        outcome.await.map_err(Failure::failed)?
    }

    /// Publishes in real time until the connection breaks or this is dropped; `first_key` is
    /// called when the first key frame is about to be sent.
    pub async fn publish(&mut self, mut first_key: impl FnMut()) -> Outcome {
        let began = Instant::now();
        let (mut has_key, mut number) = (false, 0);
        loop {
            let (due, mut tag) = self.lesson.next_tag();
            sleep_until(began + due).await;
            let is_video = tag.tag_type == tag_type::VIDEO;
            if tag.tag_type == tag_type::SCRIPT {
                // Metadata, in the form that encoders send.
                let set = amf0::encode(&[Value::string("@setDataFrame")]);
                tag.body = [&set[..], &tag.body[..]].concat().into();
            } else if is_video && tag.body.get(1) == Some(&NAL_UNITS) {
                if flv::is_key(&tag.body) && !std::mem::replace(&mut has_key, true) {
                    first_key();
                }
                if let Some(filler) = self.filler {
                    tag.body = padded(&tag.body, filler, number);
                    number += 1;
                }
            }
            let sent = self.connection.send(tag.tag_type, tag.timestamp, tag.body);
            sent.await.map_err(Failure::failed)?;
        }
    }
}

fn padded(frame: &[u8], filler: usize, number: u64) -> Bytes {
    let mut body = Vec::with_capacity(frame.len() + 5 + filler + Stamp::SIZE);
    body.put_slice(frame);
    body.put_u32((1 + filler + Stamp::SIZE) as u32);
    body.put_u8(FILLER);
    body.put_bytes(0xff, filler);
    let sent_us = unix_micros();
    Stamp { number, sent_us }.write(&mut body);
    body.into()
}
