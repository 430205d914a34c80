use proptest::prelude::*;

use super::*;

fn message(timestamp: u32, payload: &[u8]) -> Message {
    Message {
        chunk_stream: 6,
        timestamp,
        kind: 9,
        stream: 1,
        payload: Bytes::copy_from_slice(payload),
    }
}

fn written(message: &Message, chunk_size: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(message, chunk_size, |part| bytes.extend_from_slice(&part));
    bytes
}

fn read(bytes: &[u8]) -> Result<Vec<Message>, Error> {
    let mut reader = Reader::default();
    reader.push(bytes);
    let mut messages = Vec::new();
    while let Some(message) = reader.next_message()? {
        messages.push(message);
    }
    Ok(messages)
}

#[test]
fn golden() {
    let bytes = written(&message(0x102, &[7; 130]), 128);
    let mut expected = vec![6, 0, 1, 2, 0, 0, 130, 9, 1, 0, 0, 0];
    expected.extend([7; 128]);
    expected.extend([0xc6, 7, 7]);
    assert_eq!(bytes, expected);
}

#[test]
fn golden_extended_timestamp() {
    let bytes = written(&message(0x0100_0000, &[7; 129]), 128);
    let mut expected = vec![6, 0xff, 0xff, 0xff, 0, 0, 129, 9, 1, 0, 0, 0, 1, 0, 0, 0];
    expected.extend([7; 128]);
    expected.extend([0xc6, 1, 0, 0, 0, 7]);
    assert_eq!(bytes, expected);
    assert_eq!(read(&bytes).unwrap(), [message(0x0100_0000, &[7; 129])]);
    // An encoder that does not repeat the field.
    let bytes = bytes_without(&bytes, 16 + 128 + 1..16 + 128 + 5);
    let mut reader = Reader::default();
    reader.push(&bytes);
    // The next bytes show that the field is omitted.
    reader.push(&written(&message(0, &[1]), 128));
    assert_eq!(
        reader.next_message().unwrap(),
        Some(message(0x0100_0000, &[7; 129]))
    );
}

fn bytes_without(bytes: &[u8], range: std::ops::Range<usize>) -> Vec<u8> {
    [&bytes[..range.start], &bytes[range.end..]].concat()
}

#[test]
fn headers_of_all_types() {
    let mut bytes = vec![3, 0, 0, 100, 0, 0, 1, 8, 1, 0, 0, 0, b'a'];
    bytes.extend([0x43, 0, 0, 20, 0, 0, 2, 9, b'b', b'c']);
    bytes.extend([0x83, 0, 0, 5, b'd', b'e']);
    bytes.extend([0xc3, b'f', b'g']);
    let seen: Vec<_> = read(&bytes)
        .unwrap()
        .into_iter()
        .map(|m| (m.timestamp, m.kind, m.stream, m.payload))
        .collect();
    assert_eq!(
        seen,
        [
            (100, 8, 1, Bytes::from_static(b"a")),
            (120, 9, 1, Bytes::from_static(b"bc")),
            (125, 9, 1, Bytes::from_static(b"de")),
            (130, 9, 1, Bytes::from_static(b"fg")),
        ]
    );
}

#[test]
fn a_message_of_type_3_after_type_0_adds_its_timestamp() {
    let bytes = [
        &[3, 0, 0, 100, 0, 0, 1, 8, 1, 0, 0, 0, b'a'][..],
        &[0xc3, b'b'],
    ]
    .concat();
    assert_eq!(read(&bytes).unwrap()[1].timestamp, 200);
}

#[test]
fn extended_timestamps_in_type_3_are_optional() {
    // A message of two chunks at 0x01000000, then one that begins with type 3.
    let first = |repeated: &[u8]| {
        let header = [6, 0xff, 0xff, 0xff, 0, 0, 130, 9, 1, 0, 0, 0, 1, 0, 0, 0];
        [&header[..], &[7; 128], &[0xc6], repeated, &[7, 7]].concat()
    };
    let second = |repeated: &[u8]| {
        let rest = [&[0xc6], repeated, &[8, 8]].concat();
        [&[0xc6], repeated, &[8; 128], &rest].concat()
    };
    for field in [&[1, 0, 0, 0][..], &[]] {
        let bytes = [first(field), second(field)].concat();
        assert_eq!(
            read(&bytes).unwrap(),
            [
                message(0x0100_0000, &[7; 130]),
                message(0x0200_0000, &[8; 130])
            ],
            "{field:?}"
        );
    }
    // Payload that begins like the field.
    let mut reader = Reader::default();
    reader.push(&first(&[])[..16 + 128 + 1]);
    reader.push(&[1]);
    assert_eq!(reader.next_message(), Ok(None));
    reader.push(&[7]);
    let payload = [&[7; 128][..], &[1, 7]].concat();
    assert_eq!(
        reader.next_message(),
        Ok(Some(message(0x0100_0000, &payload)))
    );
}

#[test]
fn a_chunk_stream_may_begin_with_a_short_header() {
    // librtmp's ping: type 1, no message stream.
    let ping = [0x42, 0, 0, 0, 0, 0, 6, 4, 0, 6, 0, 0, 13, 15];
    let message = |timestamp, kind, payload| Message {
        chunk_stream: 2,
        timestamp,
        kind,
        stream: 0,
        payload: Bytes::from_static(payload),
    };
    assert_eq!(read(&ping).unwrap(), [message(0, 4, &[0, 6, 0, 0, 13, 15])]);
    // Type 2 has only a timestamp.
    let bytes = [&[0x82, 0, 0, 5][..], &ping].concat();
    assert_eq!(
        read(&bytes).unwrap(),
        [message(5, 0, &[]), message(5, 4, &[0, 6, 0, 0, 13, 15])]
    );
}

#[test]
fn a_full_header_within_a_message() {
    let first_chunk = |payload: u8| {
        let header = [6, 0, 1, 2, 0, 0, 130, 9, 1, 0, 0, 0];
        [&header[..], &[payload; 128]].concat()
    };
    let complete = message(0x102, &[7; 130]);
    // An equal header, of each type, continues the message.
    for header in [
        &[6, 0, 1, 2, 0, 0, 130, 9, 1, 0, 0, 0][..],
        &[0x46, 0, 1, 2, 0, 0, 130, 9],
        &[0x46, 0, 0, 0, 0, 0, 130, 9],
        &[0x86, 0, 0, 0],
        &[0xc6],
    ] {
        let bytes = [&first_chunk(7), header, &[7, 7]].concat();
        assert_eq!(read(&bytes), Ok(vec![complete.clone()]), "{header:?}");
    }
    // Another length, type or timestamp begins a new message.
    for (header, timestamp, kind, len) in [
        (&[6, 0, 1, 2, 0, 0, 2, 9, 1, 0, 0, 0][..], 0x102, 9, 2),
        (&[6, 0, 1, 2, 0, 0, 130, 8, 1, 0, 0, 0], 0x102, 8, 130),
        (&[6, 0, 1, 3, 0, 0, 130, 9, 1, 0, 0, 0], 0x103, 9, 130),
        (&[0x46, 0, 0, 3, 0, 0, 2, 9], 0x105, 9, 2),
    ] {
        let payload = vec![8; len];
        let mut bytes = [&first_chunk(7), header, &payload[..len.min(128)]].concat();
        if len > 128 {
            bytes.extend([0xc6, 8, 8]);
        }
        let next = Message {
            kind,
            ..message(timestamp, &payload)
        };
        let mut reader = Reader::default();
        reader.push(&bytes);
        assert_eq!(reader.next_message(), Ok(Some(next)), "{header:?}");
        assert_eq!(reader.partial, 0);
    }
    // Only one unfinished message per chunk stream is buffered.
    let mut reader = Reader::default();
    for payload in 0..=u8::MAX {
        reader.push(&first_chunk(payload));
        reader.push(&[6, 0, 1, payload, 0, 1, 130, 9, 1, 0, 0, 0]);
        reader.push(&[payload; 128]);
        assert_eq!(reader.next_message(), Ok(None));
        assert_eq!(reader.partial, 128);
    }
}

#[test]
fn long_chunk_stream_ids() {
    for (basic, id) in [(&[0, 1][..], 65), (&[1, 1, 1][..], 321)] {
        let bytes = [basic, &[0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 0]].concat();
        assert_eq!(read(&bytes).unwrap()[0].chunk_stream, id);
    }
}

#[test]
fn interleaved_messages_and_abort() {
    let audio = Message {
        chunk_stream: 4,
        ..message(1, &[1; 200])
    };
    let video = message(2, &[2; 200]);
    let (a, v) = (written(&audio, 128), written(&video, 128));
    let bytes = [&a[..140], &v[..140], &a[140..], &v[140..]].concat();
    assert_eq!(read(&bytes).unwrap(), [audio.clone(), video.clone()]);

    let mut reader = Reader::default();
    reader.push(&a[..140]);
    assert_eq!(reader.next_message(), Ok(None));
    reader.abort(4);
    reader.push(&a);
    assert_eq!(reader.next_message(), Ok(Some(audio)));
    assert_eq!(reader.partial, 0);
}

#[test]
fn limits() {
    let header = |id: u8, len: u32| {
        let [_, a, b, c] = len.to_be_bytes();
        [id, 0, 0, 0, a, b, c, 9, 1, 0, 0, 0]
    };
    assert_eq!(
        read(&header(6, MAX_MESSAGE_BEFORE_PUBLISH as u32)),
        Ok(vec![])
    );
    assert_eq!(
        read(&header(6, MAX_MESSAGE_BEFORE_PUBLISH as u32 + 1)),
        Err(Error::MessageSize {
            kind: 9,
            len: MAX_MESSAGE_BEFORE_PUBLISH + 1,
            limit: MAX_MESSAGE_BEFORE_PUBLISH,
        })
    );
    let mut publisher = Reader::default();
    publisher.allow_long_messages();
    publisher.push(&header(6, MAX_MESSAGE as u32));
    assert_eq!(publisher.next_message(), Ok(None));
    let streams = |n: usize| {
        let headers: Vec<_> = (0..n)
            .flat_map(|i| [&[0, i as u8][..], &header(0, 0)[1..]].concat())
            .collect();
        read(&headers)
    };
    assert_eq!(streams(MAX_CHUNK_STREAMS).unwrap().len(), MAX_CHUNK_STREAMS);
    assert_eq!(
        streams(MAX_CHUNK_STREAMS + 1),
        Err(Error::ChunkStreams(64 + 64))
    );
    assert_eq!(read(&[0xc6]), Err(Error::NoHeader(6)));
    let mut reader = Reader::default();
    assert_eq!(reader.set_chunk_size(0), Err(Error::ChunkSize(0)));
    assert_eq!(reader.set_chunk_size(0x7fff_ffff), Ok(()));
    // Three unfinished messages of 4 MB.
    reader
        .set_chunk_size(MAX_MESSAGE_BEFORE_PUBLISH as u32 - 1)
        .unwrap();
    for id in 3..6 {
        reader.push(&header(id, MAX_MESSAGE_BEFORE_PUBLISH as u32));
        reader.push(&vec![0; MAX_MESSAGE_BEFORE_PUBLISH - 1]);
    }
    assert_eq!(
        reader.next_message(),
        Err(Error::Partial(2 * MAX_MESSAGE_BEFORE_PUBLISH))
    );
}

fn messages() -> impl Strategy<Value = Vec<Message>> {
    let one = (
        2u32..64,
        any::<u32>(),
        any::<u8>(),
        any::<u32>(),
        0usize..400,
    )
        .prop_map(|(chunk_stream, timestamp, kind, stream, len)| Message {
            chunk_stream,
            timestamp,
            kind,
            stream,
            payload: vec![kind; len].into(),
        });
    proptest::collection::vec(one, 0..12)
}

proptest! {
    #[test]
    fn round_trip_for_any_split(
        messages in messages(),
        chunk_size in 1usize..300,
        splits in proptest::collection::vec(1usize..200, 1..20),
    ) {
        let bytes: Vec<u8> = messages.iter().flat_map(|m| written(m, chunk_size)).collect();
        let mut reader = Reader::default();
        reader.set_chunk_size(chunk_size as u32).unwrap();
        let mut seen = Vec::new();
        let mut left = &bytes[..];
        for split in splits.iter().cycle() {
            if left.is_empty() {
                break;
            }
            let (part, rest) = left.split_at((*split).min(left.len()));
            reader.push(part);
            left = rest;
            while let Some(message) = reader.next_message().unwrap() {
                seen.push(message);
            }
        }
        prop_assert_eq!(seen, messages);
    }

    #[test]
    fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..2000)) {
        let _ = read(&bytes);
    }
}
