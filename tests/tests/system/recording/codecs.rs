//! What is stored of a stream with other codecs and tracks, and what players get of it.

use tempfile::TempDir;

use super::*;
use crate::system::transcoding;

/// What ffprobe says of the video, after decoding all of it.
fn video(url: &str) -> String {
    let mut command = Command::new("ffprobe");
    let options = "-loglevel error -count_frames -select_streams v -of csv=p=0 \
        -show_entries stream=codec_name,width,nb_read_frames";
    let listed = stdout_of(command.args(options.split_whitespace()).arg(url));
    listed.lines().next().unwrap_or_default().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_audio_track_is_recorded_and_hevc_is_converted_for_a_replay() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("lesson.flv");
    let options = "-loglevel error -f lavfi -i testsrc2=size=160x90:rate=10 -f lavfi -i anoisesrc=seed=1 \
        -f lavfi -i anoisesrc=seed=2 -map 0 -map 1 -map 2 -t 6 -c:v libx265 -preset ultrafast -pix_fmt yuv420p \
        -x265-params keyint=20:open-gop=0:scenecut=0:log-level=error -c:a aac -b:a 32k";
    stdout_of((media::new_ffmpeg().args(options.split_whitespace())).arg(&file));
    let backbone = transcoding::start("hk", &[]);
    let edge = backbone.region("hk");
    run(&backbone, "recording policy --auto on");
    let mut command = media::new_ffmpeg();
    command.args(["-re", "-i"]).arg(&file);
    command.args("-map 0 -c copy -f flv".split(' '));
    command.arg(format!("{}/live/math/teacher", edge.rtmp));
    let mut teacher = Process::spawn("ffmpeg (publisher)", &mut command);
    let link = link(&edge.http, "math").await;
    assert!(teacher.wait().success());
    run(&backbone, "recording stop math");
    let ready = newest(&backbone, "math", "it is ready", |it| {
        it["state"] == "ready"
    })
    .await;
    assert!(
        ready["is_complete"] == true && ready["streams"] == 1,
        "{ready}"
    );

    let stream = eventually("the edge can convert it", async || {
        let manifest = manifest(&link).await;
        let conversion = &manifest["streams"][0]["compatible"];
        (manifest["has_ended"] == true && conversion["problem"].is_null())
            .then(|| manifest["streams"][0].clone())
    })
    .await;
    let packets = |mut ffmpeg: Command, input: &str, track: &str| {
        ffmpeg.args(["-i", input, "-map", track]);
        let listing = stdout_of(ffmpeg.args("-c copy -f framemd5 -".split(' ')));
        parse_hashes(&listing)[0].clone()
    };
    let published = packets(media::new_ffmpeg(), file.to_str().unwrap(), "0:a:1");
    let download = text(&stream["audio_tracks"]["audio-1"]["parts"][0]["download"]);
    let mut recorded = packets(media::ffmpeg(), &format!("{link}{download}"), "0:a");
    recorded.retain(|hash| published.contains(hash));
    assert_eq!(recorded, published);

    let url = |name: &str| format!("{link}streams/teacher/{name}");
    assert_eq!(video(&url("download.mp4")), "hevc,160,60");
    assert_eq!(video(&url("compatible.m3u8")), "h264,160,60");
    assert_eq!(video(&url("compatible.mp4")), "h264,160,60");
}
