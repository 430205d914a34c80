//! A room's tracks stay in the countries that an operator names.

use std::time::Duration;

use longspan_tests::eventually;

use super::{backbone::Backbone, flv::Viewer, media::Publisher};

const BOUND: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread")]
async fn a_lesson_goes_around_a_country_that_it_may_not_cross() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-shanghai,hk,sg"]);
    let publish = || {
        let url = format!("{}/live/class/teacher", backbone.region("cn-shanghai").rtmp);
        Publisher::start(&url, 0)
    };
    let first = publish();
    let url = format!("{}/live/class/teacher.flv", backbone.region("sg").http);
    let viewer = eventually("a viewer", BOUND, async || Viewer::open(&url).await.ok()).await;
    let viewer = viewer.record();
    let goes = async |regions: &[&str]| {
        eventually("the way that is allowed", BOUND, async || {
            let path = backbone.path("sg", "class", "teacher").await;
            (path == regions).then_some(())
        })
        .await;
    };
    goes(&["cn-shanghai", "hk", "sg"]).await;

    let policy = ["room", "policy", "class", "--reason", "the law", "--detach"];
    let set = |countries: &str| backbone.run(&[&policy[..], &["--residency", countries]].concat());
    let (code, told, errors) = set("CN,SG");
    assert_eq!(code, 0, "{errors}");
    assert!(told.contains("interactive, within CN, SG"), "{told}");
    // It holds for the next publisher; viewers stay.
    drop(first);
    let _second = publish();
    let before = viewer.pictures().len();
    goes(&["cn-shanghai", "sg"]).await;
    eventually("pictures", BOUND, async || {
        (viewer.pictures().len() > before + 60).then_some(())
    })
    .await;

    let (code, _, errors) = set("CN,Singapore");
    assert_eq!(code, 2, "{errors}");
    assert!(
        errors.contains("\"Singapore\": expected two capital letters"),
        "{errors}"
    );
}
