//! A region is pinned and retired through the CLI, on real nodes.

use longspan_tests::eventually;
use serde_json::json;

use crate::kit::{backbone::Backbone, flv::Viewer, media::Publisher};

#[tokio::test(flavor = "multi_thread")]
async fn a_class_takes_a_pin_of_regions_and_leaves_it_when_one_is_retired() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-shanghai,hk,sg"]);
    let _teacher = Publisher::start(
        &format!("{}/live/math/teacher", backbone.region("hk").rtmp),
        0,
    );
    let flv = format!(
        "{}/live/math/teacher.flv",
        backbone.region("cn-shanghai").http
    );
    let _student = Viewer::once_live(&flv).await.record();
    let crosses_sg =
        async || (backbone.path("cn-shanghai", "math", "teacher").await).contains(&"sg".to_owned());

    let pin = "route pin cn-shanghai hk --via sg";
    eventually("the preview has the stream", async || {
        let words = Vec::from_iter(pin.split(' ').chain(["--dry-run"]));
        backbone.run(&words).1.contains("default/math/teacher")
    })
    .await;
    let pinned = backbone.run_line(&format!("{pin} --reason exam"));
    assert!(
        pinned.contains("media flows hk → sg → cn-shanghai"),
        "{pinned}"
    );
    eventually("the pinned path", crosses_sg).await;
    assert!(
        backbone
            .run(&["status"])
            .1
            .contains("pinned to region:hk → region:sg → region:cn-shanghai")
    );
    let events = backbone.run_line("events --type route");
    assert!(
        events.contains("pinned the new path; 1 class: default/math"),
        "{events}"
    );
    assert_eq!(
        backbone
            .run_line("route explain math --from cn-shanghai")
            .matches("\nprimary")
            .count(),
        1
    );

    backbone.run_line("link cost sg-edge-1 sg-relay-1 --add 5ms --reason test");
    backbone.run_line("link cost cn-shanghai sg --add 5ms --reason test");
    let retired = backbone.run_line("node retire --region sg --reason closed");
    assert!(retired.contains("region sg: retired"), "{retired}");
    assert_eq!(backbone.api("/api/v1/overrides").await, json!([]));
    assert!(!backbone.run_line("node ls").contains("sg-"));
    eventually("the direct path", async || !crosses_sg().await).await;
    assert_eq!(
        backbone
            .run(&["node", "retire", "--region", "sg", "--reason", "again"])
            .0,
        3
    );
}
