//! Audio that a publisher sends, converted to the other codec. Each packet has its length before it.
//! A decoder that panics is restarted, so only a panic that leaves the converter counts.

use bytes::Bytes;
use longspan_media::{AudioCodec, Kind, Sample};
use longspan_transcode::Converter;

pub fn run(data: &[u8]) {
    let Some(([what, config_length], mut data)) = data.split_first_chunk() else {
        return;
    };
    let mut take = |length: u8| {
        let (taken, rest) = data.split_at(data.len().min(length.into()));
        data = rest;
        Bytes::copy_from_slice(taken)
    };
    let to = if what % 2 == 0 {
        AudioCodec::Opus
    } else {
        AudioCodec::Aac
    };
    let mut config = Some(take(config_length % 16));
    let mut converter = Converter::new(to);
    let mut timestamp = 0;
    while let [length, step] = take(2)[..] {
        timestamp += u64::from(step) * 1_000;
        converter.push(&Sample {
            kind: Kind::Audio,
            timestamp,
            composition: 0,
            key: true,
            discardable: false,
            repeated: false,
            config: config.take(),
            group_start: None,
            data: take(length),
        });
    }
    converter.finish();
    while converter.poll().is_some() {}
}
