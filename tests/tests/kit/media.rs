//! ffmpeg as publisher and player, and what it says of the packets.

use std::{
    collections::HashMap,
    fs::File,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io::Read,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Mutex},
    thread::JoinHandle,
};

use longspan_tests::process::{self, Process, stdout_of};

use super::flv::{Parser, Tag, may_follow_a_gap};

pub fn ffmpeg() -> Command {
    let mut command = Command::new("ffmpeg");
    command
        .args(["-hide_banner", "-loglevel", "error", "-nostdin", "-y"])
        .stdin(Stdio::null());
    command
}

/// A program that Debian 12 does not have, or not as new.
pub fn program(variable: &str, script: &str) -> Command {
    let path = std::env::var(variable);
    let path = path.unwrap_or_else(|_| panic!("{variable} is not set: {script} prints its value"));
    let mut command = Command::new(path);
    command.stdin(Stdio::null());
    command
}

/// ffmpeg that knows Enhanced RTMP v2 and WHIP.
pub fn new_ffmpeg() -> Command {
    let mut command = program("LONGSPAN_TEST_FFMPEG", "dev/ffmpeg");
    command.args(["-hide_banner", "-nostdin"]);
    command
}

/// Publishes testsrc2 and a sine, H.264 with B-frames and AAC, in real time; what it sends is
/// also written to `copy`.
pub fn publish(url: &str, copy: Option<&Path>) -> Process {
    let mut command = encoder(0);
    match copy {
        Some(copy) => command.args([
            "-f",
            "tee",
            &format!(
                "[f=flv]{url}|[f=flv:flvflags=no_duration_filesize]{}",
                copy.display()
            ),
        ]),
        None => command.args(["-f", "flv", url]),
    };
    Process::spawn("ffmpeg (publisher)", &mut command)
}

/// ffmpeg with the video and the audio of [`publish`]; another `hue` gives other frames.
fn encoder(hue: u32) -> Command {
    let video = format!("size=640x360:rate=30,hue=h={hue}");
    let options = "-bf 2 -b_strategy 0 -g 30 -keyint_min 30 -b:v 800k -b:a 64k";
    play(&clip(&video, 44_100, options))
}

/// Four minutes of testsrc2 and a sine, in H.264 and AAC. They are encoded once and kept with the build, so that no encoder
/// competes with the nodes for the CPU.
pub fn clip(video: &str, sample_rate: u32, options: &str) -> PathBuf {
    let arguments = format!(
        "-f lavfi -i testsrc2={video} -f lavfi -i sine=sample_rate={sample_rate} -t 240 -threads 1 \
         -c:v libx264 -preset ultrafast -sc_threshold 0 -pix_fmt yuv420p -c:a aac -aac_coder fast {options} -f flv"
    );
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&arguments);
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("clip-{hash:x}.flv"));
    let lock = File::create(file.with_extension("lock")).expect("a lock file");
    lock.lock().expect("the lock");
    if !file.exists() {
        let partial = file.with_extension("partial");
        stdout_of(ffmpeg().args(arguments.split_whitespace()).arg(&partial));
        std::fs::rename(partial, &file).expect("the clip");
    }
    file
}

/// ffmpeg that reads a clip in real time, in a loop. The caller adds the output.
pub fn play(clip: &Path) -> Command {
    let mut command = ffmpeg();
    command.args(["-re", "-stream_loop", "-1", "-i"]).arg(clip);
    command.args(["-map", "0:v", "-map", "0:a", "-c", "copy"]);
    command
}

/// A publisher of which is known what it sent and when, and what it said.
pub struct Publisher {
    pub process: Process,
    sent: Arc<Mutex<Vec<Tag>>>,
    said: Option<JoinHandle<String>>,
}

impl Publisher {
    /// Encodes the clips of publishers that start in the middle of a test. On a new machine that takes longer than
    /// viewers wait for the next publisher.
    pub fn prepare(hues: &[u32]) {
        for hue in hues {
            encoder(*hue);
        }
    }

    /// As [`publish`]; another `hue` gives other pictures. Each tag is handed to the test just
    /// before it goes to `url`.
    pub fn start(url: &str, hue: u32) -> Publisher {
        let mut command = encoder(hue);
        let outputs =
            format!("[f=flv:flvflags=no_duration_filesize]pipe\\:1|[f=flv:onfail=abort]{url}");
        command
            .args(["-f", "tee", &outputs])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut process = Process::spawn("ffmpeg (publisher)", &mut command);
        let mut stdout = process.child().stdout.take().expect("piped");
        let mut stderr = process.child().stderr.take().expect("piped");
        let sent = Arc::new(Mutex::new(Vec::new()));
        let kept = sent.clone();
        std::thread::spawn(move || {
            let mut parser = Parser::default();
            let mut buffer = vec![0; 64 << 10];
            while let Ok(read @ 1..) = stdout.read(&mut buffer) {
                parser.push(&buffer[..read]);
                while let Some(tag) = parser.next() {
                    kept.lock().expect("nobody panics with it").push(tag);
                }
            }
        });
        let said = std::thread::spawn(move || {
            let mut said = String::new();
            let _ = stderr.read_to_string(&mut said);
            said
        });
        Publisher {
            process,
            sent,
            said: Some(said),
        }
    }

    /// The pictures it has sent.
    pub fn pictures(&self) -> Vec<Tag> {
        let sent = self.sent.lock().expect("nobody panics with it");
        sent.iter()
            .filter(|tag| tag.is_picture())
            .cloned()
            .collect()
    }

    /// What it complained of, once it has ended.
    pub fn last_words(&mut self) -> String {
        let said = self.said.take().expect("asked once");
        said.join().expect("its errors are text")
    }
}

/// Whose frames arrived, and in which runs: `(publisher, frames)`. Each run can be decoded, is in
/// the order of its publisher, and begins with a key frame; whatever nobody sent is a failure.
pub fn runs(publishers: &[&Publisher], received: &[Tag]) -> Vec<(usize, usize)> {
    let sent: Vec<Vec<Tag>> = publishers.iter().map(|p| p.pictures()).collect();
    let mut places = HashMap::new();
    for (publisher, pictures) in sent.iter().enumerate() {
        for (at, tag) in pictures.iter().enumerate() {
            places.insert(tag.body.clone(), (publisher, at));
        }
    }
    let mut runs: Vec<(usize, usize)> = Vec::new();
    let mut last = None;
    for (i, tag) in received.iter().enumerate() {
        let (publisher, at) = *places
            .get(&tag.body)
            .unwrap_or_else(|| panic!("picture {i} ({} ms) was sent by nobody", tag.timestamp));
        match last {
            Some((same, before)) if same == publisher => {
                let is_next = at == before + 1 || (at > before && may_follow_a_gap(tag.key));
                assert!(
                    is_next,
                    "frame {at} of publisher {publisher} follows frame {before}"
                );
            }
            _ => {
                assert!(
                    tag.key,
                    "picture {i}, the first of publisher {publisher}, is no key frame"
                );
                runs.push((publisher, 0));
            }
        }
        runs.last_mut().expect("a run").1 += 1;
        last = Some((publisher, at));
    }
    runs
}

/// Leaves out the parameter sets that key frames repeat in our MP4.
const PUBLISHED: [&str; 2] = ["-bsf:v", "filter_units=remove_types=7|8"];

/// Plays `url` for `seconds` into a framemd5 listing, packets as they are.
pub fn record(url: &str, seconds: u32, listing: &Path) -> Process {
    let mut command = ffmpeg();
    command.args([
        "-copyts",
        "-i",
        url,
        "-t",
        "100000",
        "-c",
        "copy",
        "-frames:v",
        &(seconds * 30).to_string(),
    ]);
    command.args(PUBLISHED);
    command.args(["-map", "0:v", "-f", "framemd5"]).arg(listing);
    Process::spawn("ffmpeg (player)", &mut command)
}

/// Plays `url` until `pictures` pictures and as many pieces of sound are decoded: how many of each
/// came, and what ffmpeg complained of.
pub fn decode(url: &str, pictures: u32) -> (usize, usize, String) {
    let mut command = ffmpeg();
    command
        .args(["-i", url, "-map", "0:v", "-map", "0:a"])
        .args(["-frames:v", &pictures.to_string()])
        .args(["-frames:a", &pictures.to_string()])
        .args(["-f", "framecrc", "-"]);
    let (_, text, complaints) = process::run(&mut command);
    let of = |stream: &str| text.lines().filter(|line| line.starts_with(stream)).count();
    (of("0,"), of("1,"), complaints)
}

/// The listing of a file.
pub fn list(file: &Path, listing: &Path) {
    let mut command = ffmpeg();
    command
        .arg("-copyts")
        .arg("-i")
        .arg(file)
        .args(["-map", "0:v", "-c", "copy"])
        .args(PUBLISHED)
        .args(["-f", "framemd5"])
        .arg(listing);
    // A publisher that was killed may have left half a packet at the end: the listing holds the
    // whole ones.
    let _ = command.stderr(Stdio::null()).status().expect("ffmpeg runs");
}

/// One video packet: decoding and presentation time in ms, and its hash.
#[derive(Debug, Clone, PartialEq)]
pub struct Packet {
    pub dts: f64,
    pub pts: f64,
    pub hash: String,
}

/// Reads a framemd5 listing.
pub fn packets(listing: &PathBuf) -> Vec<Packet> {
    let text =
        std::fs::read_to_string(listing).unwrap_or_else(|e| panic!("{}: {e}", listing.display()));
    let mut unit = 1.0;
    let mut packets = Vec::new();
    for line in text.lines() {
        if let Some(base) = line.strip_prefix("#tb 0: ") {
            let (num, den) = base.trim().split_once('/').expect("a fraction");
            unit = 1000.0 * num.parse::<f64>().expect("a number")
                / den.parse::<f64>().expect("a number");
        }
        if line.starts_with('#') {
            continue;
        }
        let fields: Vec<&str> = line.split(',').map(str::trim).collect();
        packets.push(Packet {
            dts: fields[1].parse::<f64>().expect("dts") * unit,
            pts: fields[2].parse::<f64>().expect("pts") * unit,
            hash: fields[5].to_owned(),
        });
    }
    packets
}

/// Asserts that `received` is a run of `sent`, bit by bit, of at least `least` packets, with the
/// same timestamps (or, for a muxer that moves its timeline, all moved by the same amount).
pub fn assert_same_run(
    what: &str,
    sent: &[Packet],
    received: &[Packet],
    least: usize,
    may_shift: bool,
) {
    assert!(
        received.len() >= least,
        "{what}: {} packets came, {least} are needed",
        received.len()
    );
    let places: HashMap<&str, usize> = sent
        .iter()
        .enumerate()
        .map(|(i, p)| (p.hash.as_str(), i))
        .collect();
    let place = |packet: &Packet| {
        let found = places.get(packet.hash.as_str());
        *found.unwrap_or_else(|| panic!("{what}: its packet at {} ms was never sent", packet.dts))
    };
    let mut next = place(&received[0]);
    let shift = received[0].dts - sent[next].dts;
    assert!(
        may_shift || shift.abs() < 1.0,
        "{what}: timestamps moved by {shift} ms"
    );
    for got in received {
        let at = place(got);
        // Every 30th frame of `publish` is a key frame.
        let is_next = at == next || (at > next && may_follow_a_gap(at % 30 == 0));
        assert!(is_next, "{what}: packet {at} instead of {next}");
        for (got, was) in [(got.dts, sent[at].dts), (got.pts, sent[at].pts)] {
            assert!(
                (got - was - shift).abs() < 1.5,
                "{what}: packet {at}: {got} ms, sent {was} ms, shift {shift} ms"
            );
        }
        next = at + 1;
    }
}
