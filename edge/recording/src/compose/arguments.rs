//! ffmpeg's arguments. They consist of constants and numbers, so no text of a user can reach them. Pure.

use std::fmt::Write;

use longspan_media::MAX_TRANSCODED_PIXELS;

use super::{
    scenes::{FRAME, RATE, Scene},
    viewport::{Area, Viewport},
};
use crate::decks::Format;

/// Files in the folder of the work.
pub const SLIDE: &str = "slide";
pub const STILL: &str = "still.ass";
pub const MOVING: &str = "moving.ass";
pub const SCENES: &str = "scenes.txt";
pub const OUTPUT: &str = "lesson.mp4";

/// Without `-cpucount`, decoders and filters start a thread for each core, which takes address space.
const COMMON: &str = "-hide_banner -nostdin -nostats -loglevel error -cpucount 2 -y";
/// As on the classroom page.
const BACKGROUND: &str = "0x05090f";
const TILE: &str = "0x1c2a3b";
const BOARD: &str = "0xf7f4ec";
const SAMPLE_RATE: u64 = 48_000;
/// A zoomed page is at most this wide before it is cropped, in pixels. That takes 59 MB.
const PAGE_WIDTH: f32 = 5_120.0;

/// ISO 639-1 and the ISO 639-2/T that MP4 has. Other languages are undetermined there.
const LANGUAGES: &str = "ar:ara bg:bul bn:ben ca:cat cs:ces da:dan de:deu el:ell en:eng es:spa fa:fas fi:fin fr:fra he:heb hi:hin \
    hr:hrv hu:hun id:ind it:ita ja:jpn ko:kor ms:msa nb:nob nl:nld no:nor pl:pol pt:por ro:ron ru:rus sk:slk sv:swe sw:swa ta:tam \
    th:tha tl:tgl tr:tur uk:ukr ur:urd vi:vie yue:yue zh:zho";

pub fn clip_file(input: usize) -> String {
    format!("clip-{input}.mp4")
}

pub fn scene_file(number: usize) -> String {
    format!("scene-{number}.mkv")
}

pub fn captions_file(number: usize) -> String {
    format!("captions-{number}.vtt")
}

/// What a scene's files are.
pub struct Files {
    /// For each input: what is added to its timestamps, in µs.
    pub shifts: Vec<i64>,
    pub slide: Option<Format>,
    pub has_still: bool,
    pub has_moving: bool,
}

/// Encodes a scene with exactly its number of frames and samples, so that no error adds up.
pub fn scene(
    scene: &Scene,
    files: &Files,
    canvas: Area,
    uses_openh264: bool,
    output: &str,
) -> String {
    let frames = (scene.time.end - scene.time.start) / FRAME;
    let limits = format!(
        "-protocol_whitelist file -threads 1 -max_pixels {}",
        MAX_TRANSCODED_PIXELS.max(4_096 * 4_096)
    );
    let fit = |Area { width, height, .. }: Area, color: &str| {
        format!(
            "scale={width}:{height}:force_original_aspect_ratio=decrease:force_divisible_by=2:eval=frame,format=yuv420p,\
             pad={width}:{height}:-1:-1:color={color}:eval=frame,setsar=1"
        )
    };
    let (mut inputs, mut graph, mut voices) = (String::new(), String::new(), Vec::new());
    let mut video = format!(
        "color={BACKGROUND}:s={}x{}:r={RATE}",
        canvas.width, canvas.height
    );
    let empty = scene
        .inputs
        .iter()
        .filter(|input| !input.stream.has_video)
        .filter_map(|input| Some((input.area?, TILE)));
    for (
        Area {
            x,
            y,
            width,
            height,
        },
        color,
    ) in empty.chain(
        scene
            .board
            .as_ref()
            .map(|board| (board.viewport.visible, BOARD)),
    ) {
        let _ = write!(video, ",drawbox={x}:{y}:{width}:{height}:{color}:t=fill");
    }
    // The background, the slide and the strokes that stay are drawn once.
    video += ",trim=end_frame=1";
    let mut slide_input = String::new();
    if let Some((format, board)) = files.slide.zip(scene.board.as_ref()) {
        let demuxer = match format {
            Format::Png => "png_pipe",
            Format::Jpeg => "jpeg_pipe",
            Format::Webp => "webp_pipe",
        };
        slide_input = format!(" {limits} -f {demuxer} -i {SLIDE}");
        let (at, Area { x, y, .. }) = (scene.inputs.len(), board.viewport.visible);
        let _ = write!(
            graph,
            "[{at}:v]{}[slide];{video}[blank];",
            slide_filter(&board.viewport)
        );
        video = format!("[blank][slide]overlay={x}:{y}");
    }
    if files.has_still {
        let _ = write!(video, ",ass={STILL}");
    }
    let _ = write!(video, ",loop=-1:1,setpts=N/{RATE}/TB");
    let mut overlay = |graph: &mut String, at: usize, Area { x, y, .. }: Area| {
        let _ = write!(graph, "{video}[below{at}];");
        video = format!("[below{at}][v{at}]overlay={x}:{y}");
    };
    for (at, (input, shift)) in scene.inputs.iter().zip(&files.shifts).enumerate() {
        // Its video may change size.
        let _ = write!(
            inputs,
            " {limits} -reinit_filter 0 -f mov -i {}",
            clip_file(at)
        );
        let moved = format!("PTS+({shift})/1000000/TB");
        if let Some(area) = input.area.filter(|_| input.stream.has_video) {
            let _ = write!(
                graph,
                "[{at}:v]setpts={moved},fps={RATE}:start_time=0,{}[v{at}];",
                fit(area, BACKGROUND)
            );
            overlay(&mut graph, at, area);
        }
        if input.stream.has_audio {
            let _ = write!(
                graph,
                "[{at}:a]asetpts={moved},atrim=start=0,aresample={SAMPLE_RATE}:async=1:first_pts=0,aformat=channel_layouts=stereo[a{at}];"
            );
            voices.push(format!("[a{at}]"));
        }
    }
    inputs += &slide_input;
    let drawing = if files.has_moving {
        format!(",ass={MOVING}")
    } else {
        String::new()
    };
    let (samples, count, voices) = (
        frames * SAMPLE_RATE / RATE,
        voices.len() + 1,
        voices.concat(),
    );
    let encoder = match uses_openh264 {
        true => format!("libopenh264 -b:v {}", canvas.width * canvas.height * 2),
        false => "libx264 -preset veryfast -crf 23".into(),
    };
    format!(
        "{COMMON} -copyts -filter_complex_threads 1{inputs} -filter_complex {graph}{video},trim=end_frame={frames}{drawing},format=yuv420p[video];\
         anullsrc=r={SAMPLE_RATE}:cl=stereo,atrim=end_sample={samples}[silence];\
         [silence]{voices}amix=inputs={count}:duration=first:normalize=0[audio] \
         -map [video] -map [audio] -r {RATE} -codec:v {encoder} -threads 2 -g {} -bf 0 -codec:a flac -sample_fmt s16 -f matroska {output}",
        5 * RATE
    )
}

/// Fits a slide into the page, and leaves the visible part of that.
fn slide_filter(viewport: &Viewport) -> String {
    let (([width, height], part), visible) = (viewport.crop(PAGE_WIDTH), viewport.visible);
    format!(
        "trim=end_frame=1,scale={width}:{height}:force_original_aspect_ratio=decrease:flags=lanczos,format=rgba,\
         pad={width}:{height}:-1:-1:color={BOARD},crop={}:{}:{}:{},scale={}:{},setsar=1",
        part.width, part.height, part.x, part.y, visible.width, visible.height
    )
}

/// Joins the scenes, encodes their audio, and adds a track for the captions in each language.
pub fn join<'a>(languages: impl Iterator<Item = &'a str>) -> String {
    let (mut inputs, mut maps) = (String::new(), String::new());
    for (at, language) in languages.enumerate() {
        let primary = language
            .split('-')
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase();
        let code = LANGUAGES
            .split(' ')
            .find_map(|pair| pair.strip_prefix(&primary)?.strip_prefix(':'));
        let _ = write!(
            inputs,
            " -protocol_whitelist file -f webvtt -i {}",
            captions_file(at)
        );
        let _ = write!(
            maps,
            " -map {} -metadata:s:s:{at} language={}",
            at + 1,
            code.unwrap_or("und")
        );
    }
    format!(
        "{COMMON} -protocol_whitelist file -f concat -format_whitelist concat,matroska -i {SCENES}{inputs} -map 0:v -map 0:a{maps} \
         -codec:v copy -af asetpts=N/SR/TB -codec:a aac -aac_coder fast -b:a 128k -codec:s mov_text -movflags +faststart -f mp4 {OUTPUT}"
    )
}
