//! Invalid data, and commands in AMF3 messages.

use super::*;

#[test]
fn invalid_data_is_ignored() {
    let text = |text: &str| amf0::encode(&[Value::string(text)]).to_vec();
    let frame = [text("@setDataFrame"), text("onMetaData")].concat();
    // AMF3 (§3.1 of AMF 0): an anonymous object whose member width is 320.
    let amf3 = b"\x11\x0a\x0b\x01\x0bwidth\x04\x82\x40\x01";
    let codecs = b"\x08\0\0\0\0\x00\x0cvideocodecid\x00\x40\x1c\0\0\0\0\0\0\
        \x00\x0caudiocodecid\x00\x40\x24\0\0\0\0\0\0";
    let width = b"\x08\0\0\0\0\x00\x05width\x00\x40\x74\0\0\0\0\0\0";
    let marker = |marker| Some(Error::Amf(amf0::Error::Marker(marker)));
    let both = serde_json::json!({"videocodecid": 7, "audiocodecid": 10});
    for (kind, payload, metadata, why) in [
        (18, [&frame[..], amf3].concat(), None, marker(0x11)),
        (15, [&[0], &frame[..], amf3].concat(), None, marker(0x11)),
        (15, [&frame[..], amf3].concat(), None, marker(0x11)),
        (18, b"\xee\xee".to_vec(), None, marker(0xee)),
        (
            18,
            text("onMetaData")[..7].to_vec(),
            None,
            Some(Error::Amf(amf0::Error::Truncated("a string"))),
        ),
        // The fields before an invalid one are used if they include both codecs.
        (
            18,
            [&frame[..], codecs, b"\x00\x01x", amf3].concat(),
            Some(both.clone()),
            marker(0x11),
        ),
        (
            18,
            [&frame[..], width, b"\x00\x01x", amf3].concat(),
            None,
            marker(0x11),
        ),
        // One encoder's spelling, in Flash's AMF3 message.
        (
            15,
            [&[0], &text("onMetadata")[..], codecs, b"\0\0\x09"].concat(),
            Some(both),
            None,
        ),
        (16, vec![1], None, Some(Error::MessageType(16))),
        (0, vec![], None, Some(Error::MessageType(0))),
    ] {
        let mut client = Client::publishing(4096);
        client.send(kind, 0, &payload).unwrap();
        client.send(message_type::AUDIO, 7, &[8]).unwrap();
        let metadata = metadata.map(|json| Event::Metadata(json.as_object().unwrap().clone()));
        let expected: Vec<Event> = metadata
            .into_iter()
            .chain(why.map(Event::Ignored))
            .chain([Event::Media {
                kind: Kind::Audio,
                timestamp: 7,
                body: Bytes::from_static(&[8]),
            }])
            .collect();
        assert_eq!(client.events[1..], expected, "{kind} {payload:?}");
    }
}

#[test]
fn a_publisher_with_amf3_messages() {
    // Flash with `objectEncoding` 3: a zero byte and AMF0, except for `connect`.
    let mut client = Client::new(4096);
    let object = Value::object([
        ("app", Value::string("live")),
        ("objectEncoding", Value::Number(3.0)),
    ]);
    client.command("connect", 1.0, &[object]).unwrap();
    let command = |name: &str, transaction, rest: &[Value]| {
        let mut values = vec![Value::string(name), Value::Number(transaction)];
        values.extend_from_slice(rest);
        [&[0], &amf0::encode(&values)[..]].concat()
    };
    let key = Value::string("a/b");
    for bytes in [
        command("createStream", 2.0, &[Value::Null]),
        command("publish", 3.0, &[Value::Null, key, Value::string("live")]),
    ] {
        client.send(message_type::COMMAND_AMF3, 0, &bytes).unwrap();
    }
    client.session.handle(Input::Accept).unwrap();
    client.drain();
    assert_eq!(
        client.commands(),
        [
            "_result NetConnection.Connect.Success",
            "_result 1",
            "onStatus NetStream.Publish.Start"
        ]
    );
    let [Event::Publish(target)] = &client.events[..] else {
        panic!("{:?}", client.events);
    };
    assert_eq!((&target.app[..], &target.key[..]), ("live", "a/b"));
    // An invalid command is an error.
    let bytes = [&command("publish", 4.0, &[])[..], &[0x11, 1]].concat();
    let result = client.send(message_type::COMMAND_AMF3, 0, &bytes);
    assert_eq!(result, Err(Error::Amf(amf0::Error::Marker(0x11))));
}
