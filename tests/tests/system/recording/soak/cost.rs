//! What a recording asks of its bucket. `LONGSPAN_TEST_CLASS_S` sets the length of the class.

use futures_util::future::join_all;
use longspan_tests::eventually;
use tempfile::TempDir;
use tokio::time::Instant;

use super::proxy::Proxy;
use crate::kit::member::Member;
use crate::system::recording::{
    faults::write,
    s3::{S3, SECRET},
    *,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_class_takes_few_requests_and_no_download_and_its_viewers_share_theirs() {
    let seconds: u32 = std::env::var("LONGSPAN_TEST_CLASS_S").map_or(16, |it| it.parse().unwrap());
    let (folder, s3) = (TempDir::new().unwrap(), S3::new().await);
    let (backbone, proxy) = (
        Backbone::start(&["--no-sample", "--regions", "hk,sg"]),
        Proxy::start(s3.address).await,
    );
    s3.configure_at(&backbone, proxy.address, SECRET, "");
    *proxy.state.lock() = Default::default();
    run(&backbone, "recording policy --auto on");
    let edge = backbone.region("hk");
    let file = lesson(folder.path().join("lesson.flv"), seconds, "640x360", 1);
    let member = Member::join(&edge.http, "math", &"a".repeat(32)).await;
    let began = Instant::now();
    let mut teacher = publish(&file, &format!("{}/live/math/teacher", edge.rtmp), 1);
    let is_over = || began.elapsed().as_secs() >= seconds.into();
    write(member, is_over).await;
    assert!(teacher.wait().success());
    run(&backbone, "recording stop math");
    let ready = newest(&backbone, "math", "it is ready", |it| {
        it["state"] == "ready"
    })
    .await;
    eventually("it is pruned", async || {
        let working = backbone.api("/api/v1/recordings?in_progress=true").await;
        // The stop keeps the policy from starting another one, which is work too.
        let is_settled = |it: &Value| {
            let mut recorders = items(&it["recorders"]).iter();
            // A recorder that is done late has the recording read again.
            recorders.all(|it| it["is_done"] == true) && it["is_verifying"] == false
        };
        items(&working["recordings"]).iter().all(is_settled)
            && proxy.state.lock().requests.contains_key("DELETE")
    })
    .await;
    let used = std::mem::take(&mut *proxy.state.lock());
    let (size, requests) = (
        std::fs::metadata(&file).unwrap().len(),
        used.requests.values().sum::<u64>(),
    );
    eprintln!("{seconds} s, {size} bytes published: {requests} requests, {used:?}");
    // A fixed part, and the aim for an hour. Twice, since a busy machine takes longer for the same class.
    assert!(
        requests <= 40 + 2 * 1_500 * u64::from(seconds) / 3_600,
        "{used:?}"
    );
    assert!(used.downloaded < size / 4, "{used:?}");
    assert_eq!(ready["is_complete"], true, "{ready}");

    let link = link(&edge.http, "math").await;
    let playlist = get(format!("{link}streams/teacher/index.m3u8")).await;
    let segment = playlist.lines().find(|it| it.ends_with(".m4s")).unwrap();
    *proxy.state.lock() = Default::default();
    join_all((0..10).map(|_| get(format!("{link}streams/teacher/{segment}")))).await;
    assert_eq!(proxy.state.lock().requests["GET"], 1);
}
