//! CPU time of converting one stream's audio between AAC and Opus. Runs on one core, without any process or socket.

use bytes::Bytes;
use longspan_command::{Failure, Outcome};
use longspan_media::{
    AudioCodec, Ingest, Ingested, Kind, Sample,
    flv::{Demuxer, Loop, tag_type::AUDIO},
};
use longspan_transcode::Converter;
use serde_json::{Value, json};

use crate::{report, rtmp_publisher::LESSON, usage::Usage};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Duration of the audio to transcode in each direction, in seconds
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    seconds: u32,
}

pub fn run(args: &Args) -> Outcome<Value> {
    let aac = lesson(args.seconds)?;
    let (opus, to_opus) = convert(AudioCodec::Opus, &aac)?;
    let (_, to_aac) = convert(AudioCodec::Aac, &opus)?;
    // Of one core.
    let percent = |cpu_us: u64| (cpu_us as f64 / f64::from(args.seconds) / 100.0).round() / 100.0;
    let figures = json!({
        "seconds": args.seconds,
        "aac_to_opus_cpu_percent": percent(to_opus),
        "opus_to_aac_cpu_percent": percent(to_aac),
    });
    Ok(report::report(0, figures))
}

/// The sound of the sample lesson.
fn lesson(seconds: u32) -> Outcome<Vec<Sample>> {
    let mut tags = Loop::new(LESSON, None).map_err(Failure::failed)?;
    let (mut demuxer, mut ingest) = (Demuxer::default(), Ingest::new());
    let mut config: Option<Bytes> = None;
    let mut samples: Vec<Sample> = Vec::new();
    loop {
        let (due, tag) = tags.next_tag();
        if due.as_secs() >= seconds.into() {
            return Ok(samples);
        }
        if tag.tag_type != AUDIO {
            continue;
        }
        let at = due.as_micros() as u64;
        let packets = demuxer.demux(Kind::Audio, tag.timestamp, tag.body);
        let Some(packet) = packets.map_err(Failure::failed)?.pop() else {
            continue;
        };
        for item in ingest.push(packet, at).map_err(Failure::failed)? {
            match item {
                Ingested::Catalog(catalog) => {
                    config = catalog.audio().map(|audio| audio.config.clone());
                }
                Ingested::Sample(sample) => samples.push(Sample {
                    config: config.take(),
                    ..sample
                }),
                Ingested::Rendition(..) => {}
            }
        }
    }
}

/// The converted samples, and the CPU time that they took in µs.
fn convert(to: AudioCodec, source: &[Sample]) -> Outcome<(Vec<Sample>, u64)> {
    let cpu_us = || {
        let usage = Usage::of(std::process::id()).map(|usage| usage.cpu_us);
        usage.ok_or_else(|| Failure::failed("cannot read CPU times from /proc"))
    };
    let before = cpu_us()?;
    let mut converter = Converter::new(to);
    let mut converted = Vec::new();
    for sample in source {
        converter.push(sample);
        converted.extend(std::iter::from_fn(|| converter.poll()));
    }
    Ok((converted, cpu_us()? - before))
}
