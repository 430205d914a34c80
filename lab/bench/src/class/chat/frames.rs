//! Decodes what an edge sends to a member: WebSocket frames (RFC 6455 §5.2) of JSON. Pure.
//!
//! One process decodes the messages of ten thousand members, so events are not parsed as JSON: only the fields
//! that the bench has written are searched. All other messages are parsed.

use serde::Deserialize;

/// Larger frames are refused. Edges send much smaller ones.
const MAX_FRAME: usize = 4 << 20;

/// A message of the edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerMessage {
    /// The member has joined. Events after `seq` follow; `more`: so does the rest of the state.
    Welcome {
        seq: u64,
        more: bool,
    },
    /// A part of the state.
    State {
        more: bool,
    },
    /// A message was accepted.
    Ack {
        n: u64,
    },
    /// An event of the room. `stamp` is the time in its body, if the bench published it.
    Event {
        seq: u64,
        stamp: Option<u64>,
    },
    /// These events will not be delivered.
    Gap {
        from: u64,
        to: u64,
    },
    /// A message or the connection was refused.
    Error {
        n: Option<u64>,
        error: String,
    },
    /// Answer it with a pong with this payload.
    Ping(Vec<u8>),
    Close,
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame of {0} bytes; the limit is {MAX_FRAME}")]
    Long(u64),
    #[error("unexpected WebSocket opcode {0}")]
    Opcode(u8),
    #[error("invalid JSON: {0}")]
    Json(String),
}

/// Keeps the beginning of a frame that has not arrived completely.
#[derive(Debug, Default)]
pub struct Reader {
    partial: Vec<u8>,
}

impl Reader {
    /// Decodes received bytes and calls `on_message` for each message. Bodies of the bench have `filler` bytes in
    /// addition to their time stamp, which are skipped.
    pub fn read(
        &mut self,
        bytes: &[u8],
        filler: usize,
        mut on_message: impl FnMut(ServerMessage),
    ) -> Result<(), FrameError> {
        if self.partial.is_empty() {
            let consumed = frames(bytes, filler, &mut on_message)?;
            self.partial.extend_from_slice(&bytes[consumed..]);
            return Ok(());
        }
        self.partial.extend_from_slice(bytes);
        let consumed = frames(&self.partial, filler, &mut on_message)?;
        if consumed == self.partial.len() {
            // Frees the memory that a large state needed.
            self.partial = Vec::new();
        } else {
            self.partial.drain(..consumed);
        }
        Ok(())
    }
}

/// Decodes all complete frames. Returns their length.
fn frames(
    bytes: &[u8],
    filler: usize,
    on_message: &mut impl FnMut(ServerMessage),
) -> Result<usize, FrameError> {
    let mut consumed = 0;
    while let Some((opcode, from, to)) = frame(&bytes[consumed..])? {
        let payload = &bytes[consumed + from..consumed + to];
        match opcode {
            1 => message(payload, filler, on_message)?,
            8 => on_message(ServerMessage::Close),
            9 => on_message(ServerMessage::Ping(payload.to_vec())),
            10 => {}
            other => return Err(FrameError::Opcode(other)),
        }
        consumed += to;
    }
    Ok(consumed)
}

/// The first frame, if it is complete: its opcode, and the range of its payload.
fn frame(bytes: &[u8]) -> Result<Option<(u8, usize, usize)>, FrameError> {
    let (&[first, second, ..], rest) = (bytes, bytes.get(2..).unwrap_or_default()) else {
        return Ok(None);
    };
    let (len, from) = match second & 0x7f {
        126 => match rest.first_chunk() {
            Some(len) => (u64::from(u16::from_be_bytes(*len)), 4),
            None => return Ok(None),
        },
        127 => match rest.first_chunk() {
            Some(len) => (u64::from_be_bytes(*len), 10),
            None => return Ok(None),
        },
        len => (u64::from(len), 2),
    };
    if len > MAX_FRAME as u64 {
        return Err(FrameError::Long(len));
    }
    let to = from + len as usize;
    Ok((bytes.len() >= to).then_some((first & 0x0f, from, to)))
}

fn message(
    text: &[u8],
    filler: usize,
    on_message: &mut impl FnMut(ServerMessage),
) -> Result<(), FrameError> {
    if text.starts_with(br#"{"t":"ev"#) {
        events(text, filler, on_message);
        return Ok(());
    }
    let control: Control =
        serde_json::from_slice(text).map_err(|error| FrameError::Json(error.to_string()))?;
    on_message(match control.t {
        "welcome" => ServerMessage::Welcome {
            seq: control.seq,
            more: control.more,
        },
        "state" => ServerMessage::State { more: control.more },
        "ack" => ServerMessage::Ack {
            n: control.n.unwrap_or(0),
        },
        "gap" => ServerMessage::Gap {
            from: control.from,
            to: control.to,
        },
        "err" => ServerMessage::Error {
            n: control.n,
            error: control.error.into_owned(),
        },
        _ => ServerMessage::Other,
    });
    Ok(())
}

/// The fields we need of messages other than events.
#[derive(Deserialize)]
struct Control<'a> {
    t: &'a str,
    #[serde(default)]
    more: bool,
    #[serde(default)]
    seq: u64,
    n: Option<u64>,
    #[serde(default)]
    from: u64,
    #[serde(default)]
    to: u64,
    #[serde(default)]
    error: std::borrow::Cow<'a, str>,
}

/// One event (`ev`) or several (`evs`).
fn events(text: &[u8], filler: usize, on_message: &mut impl FnMut(ServerMessage)) {
    let mut rest = text;
    while let Some(seq) = after(rest, br#""seq":"#) {
        let (seq, tail) = number(seq);
        let body = after(tail, br#""body":"#).unwrap_or_default();
        rest = tail;
        let mut stamp = None;
        if let [b'[', inside @ ..] = body {
            let (of, tail) = number(inside);
            stamp = Some(of);
            // `,"…"]`
            rest = match tail.get(filler + 2..) {
                Some(end) if end.starts_with(br#""]"#) => end,
                _ => tail,
            };
        }
        on_message(ServerMessage::Event { seq, stamp });
    }
}

/// The text after the first `word`.
fn after<'a>(text: &'a [u8], word: &[u8]) -> Option<&'a [u8]> {
    let at = text.windows(word.len()).position(|part| part == word)?;
    Some(&text[at + word.len()..])
}

/// Parses the number at the beginning. Also returns the text after it.
fn number(text: &[u8]) -> (u64, &[u8]) {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = text.split_at(digits);
    let add = |sum: u64, digit: &u8| sum.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
    (digits.iter().fold(0, add), rest)
}

/// Encodes a frame of a client. Those must be masked (RFC 6455 §5.3): we use zeros, which change nothing.
pub fn client_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = vec![0x80 | opcode];
    match payload.len() {
        len @ 0..126 => out.push(0x80 | len as u8),
        len @ 126..65_536 => {
            out.push(0x80 | 126);
            out.extend_from_slice(&(len as u16).to_be_bytes());
        }
        len => {
            out.push(0x80 | 127);
            out.extend_from_slice(&(len as u64).to_be_bytes());
        }
    }
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(payload);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A frame of a server, which is not masked.
    fn server_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
        let client_frame = client_frame(opcode, payload);
        let head = client_frame.len() - payload.len() - 4;
        let mut out = client_frame[..head].to_vec();
        out[1] &= 0x7f;
        out.extend_from_slice(payload);
        out
    }

    fn event(seq: u64, stamp: u64, filler: usize) -> String {
        let x = "x".repeat(filler);
        format!(
            r#"{{"t":"ev","seq":{seq},"from":"m-1","at":9,"class":"log","topic":"bench","body":[{stamp},"{x}"]}}"#
        )
    }

    fn all() -> (Vec<u8>, Vec<ServerMessage>) {
        let batch = format!(
            r#"{{"t":"evs","evs":[{},{}]}}"#,
            event(8, 800, 1_000),
            // Published by another program, and shorter than the events of the bench.
            event(9, 900, 3),
        );
        let texts = [
            r#"{"t":"welcome","member":"m-1","log":"group-1-1","seq":6,"n":0,"state":{"a":{"body":"\"seq\":1"}},"more":true,"limits":{}}"#.to_owned(),
            r#"{"t":"state","log":"group-1-1","seq":6,"state":{},"more":false}"#.to_owned(),
            event(7, 700, 1_000),
            batch,
            r#"{"t":"ack","n":17,"seq":7}"#.to_owned(),
            r#"{"t":"gap","from":10,"to":12,"log":"group-1-1"}"#.to_owned(),
            r#"{"t":"err","n":18,"error":"busy","message":"a \"word\""}"#.to_owned(),
            r#"{"t":"pong"}"#.to_owned(),
        ];
        let mut bytes: Vec<u8> = texts
            .iter()
            .flat_map(|text| server_frame(1, text.as_bytes()))
            .collect();
        bytes.extend(server_frame(9, b"hi"));
        bytes.extend(server_frame(8, &[3, 232]));
        let event = |seq, stamp| ServerMessage::Event {
            seq,
            stamp: Some(stamp),
        };
        let messages = vec![
            ServerMessage::Welcome { seq: 6, more: true },
            ServerMessage::State { more: false },
            event(7, 700),
            event(8, 800),
            event(9, 900),
            ServerMessage::Ack { n: 17 },
            ServerMessage::Gap { from: 10, to: 12 },
            ServerMessage::Error {
                n: Some(18),
                error: "busy".into(),
            },
            ServerMessage::Other,
            ServerMessage::Ping(b"hi".to_vec()),
            ServerMessage::Close,
        ];
        (bytes, messages)
    }

    #[test]
    fn messages_are_decoded_in_pieces_of_any_size() {
        let (bytes, messages) = all();
        for piece in [1, 2, 3, 7, 100, 1_333, bytes.len()] {
            let mut reader = Reader::default();
            let mut received = Vec::new();
            for bytes in bytes.chunks(piece) {
                let read = reader.read(bytes, 1_000, |message| received.push(message));
                assert_eq!(read, Ok(()));
            }
            assert_eq!(received, messages, "in pieces of {piece}");
            assert!(reader.partial.is_empty());
        }
    }

    #[test]
    fn invalid_frames_are_refused() {
        let read = |bytes: &[u8]| Reader::default().read(bytes, 0, |_| {});
        assert_eq!(read(&server_frame(2, b"x")), Err(FrameError::Opcode(2)));
        let long = [0x81, 127, 0, 0, 0, 0, 1, 0, 0, 0];
        assert_eq!(read(&long), Err(FrameError::Long(1 << 24)));
        assert!(matches!(
            read(&server_frame(1, b"nope")),
            Err(FrameError::Json(_))
        ));
    }
}
