//! The packets that ffmpeg finds in a file.

use std::{collections::HashMap, path::Path, process::Command};

use longspan_media::Kind;

/// A packet in the output of ffmpeg's `framemd5`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    pub kind: Kind,
    /// Decode time in whole ms, as in FLV.
    pub dts: i64,
    /// Presentation time in whole ms.
    pub pts: i64,
    pub size: usize,
    pub md5: String,
}

/// Runs ffmpeg and returns its output.
pub fn ffmpeg(arguments: &[&str]) -> Vec<u8> {
    let output = Command::new("ffmpeg")
        .args(["-nostdin", "-hide_banner", "-v", "error"])
        .args(arguments)
        .output()
        .expect("ffmpeg is installed (dev/test installs it)");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ffmpeg {arguments:?}: {errors}");
    output.stdout
}

/// The packets of a file, without decoding them.
pub fn packets(file: &Path) -> Vec<Packet> {
    packets_with(file, &["-c", "copy", "-f", "framemd5"], &[])
}

/// The packets without the parameter sets that the edge repeats in the key frames of MP4.
pub fn mp4_packets(file: &Path) -> Vec<Packet> {
    let published = ["-bsf:v", "filter_units=remove_types=7|8"];
    packets_with(
        file,
        &[&["-c", "copy"], &published[..], &["-f", "framemd5"]].concat(),
        &[],
    )
}

/// The packets of an input, with other options for `-f framemd5`.
pub fn packets_with(file: &Path, output: &[&str], input: &[&str]) -> Vec<Packet> {
    let file = file.to_str().unwrap();
    let arguments = [&["-copyts"], input, &["-i", file], output, &["-"]].concat();
    parse(&String::from_utf8(ffmpeg(&arguments)).unwrap())
}

fn parse(text: &str) -> Vec<Packet> {
    let mut bases = HashMap::new();
    let mut kinds = HashMap::new();
    let mut packets = Vec::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("#tb ") {
            let (stream, base) = rest.split_once(": ").unwrap();
            let (num, den) = base.split_once('/').unwrap();
            let base: (i64, i64) = (num.parse().unwrap(), den.parse().unwrap());
            bases.insert(stream.to_owned(), base);
        } else if let Some(rest) = line.strip_prefix("#media_type ") {
            let (stream, kind) = rest.split_once(": ").unwrap();
            let kind = match kind {
                "video" => Kind::Video,
                "audio" => Kind::Audio,
                other => panic!("a stream of {other}"),
            };
            kinds.insert(stream.to_owned(), kind);
        } else if !line.starts_with('#') {
            let fields: Vec<&str> = line.split(',').map(str::trim).collect();
            let (num, den) = bases[fields[0]];
            let millis = |text: &str| (text.parse::<i64>().unwrap() * 1_000 * num).div_euclid(den);
            packets.push(Packet {
                kind: kinds[fields[0]],
                dts: millis(fields[1]),
                pts: millis(fields[2]),
                size: fields[4].parse().unwrap(),
                md5: fields[5].to_owned(),
            });
        }
    }
    packets
}
