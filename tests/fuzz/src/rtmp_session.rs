//! An RTMP client's bytes behind the handshake. The first byte says whether it is accepted, the
//! second how the bytes are split; the split must make no difference.

use bytes::Bytes;
use longspan_rtmp::{Error, Event, Input, Output, Session};

fn session(data: &[u8], accept: bool, step: usize) -> (Vec<Event>, Result<(), Error>) {
    let mut session = Session::new(1);
    let hello = [&[3][..], &[0; 1536], &[0; 1536]].concat();
    session
        .handle(Input::Bytes(hello.into()))
        .expect("a handshake");
    let mut events = Vec::new();
    for part in data.chunks(step) {
        let result = session.handle(Input::Bytes(Bytes::copy_from_slice(part)));
        let mut asked = false;
        while let Some(output) = session.poll_output() {
            if let Output::Event(event) = output {
                asked |= matches!(event, Event::Publish(_) | Event::Play(_));
                events.push(event);
            }
        }
        if result.is_err() {
            return (events, result);
        }
        if asked {
            let answer = if accept {
                Input::Accept
            } else {
                Input::Reject {
                    code: "NetStream.Publish.BadName",
                    description: "no".into(),
                }
            };
            session.handle(answer).expect("an answer is no error");
        }
    }
    (events, Ok(()))
}

pub fn run(data: &[u8]) {
    let [accept, step, data @ ..] = data else {
        return;
    };
    if *accept & 1 == 0 {
        let _ = session(data, false, usize::from(*step) + 1);
        return;
    }
    let split = session(data, true, usize::from(*step) + 1);
    assert_eq!(split, session(data, true, data.len().max(1)));
}
