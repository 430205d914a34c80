//! Changes that stop a running class are refused unless they are forced.

use longspan_tests::eventually;
use serde_json::{Value, json};

use super::residency::{continues, publish, view};
use crate::kit::backbone::Backbone;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_stops_a_class_needs_force_but_a_revocation_does_not() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg,jp-tokyo"]);
    let run = |line: &str| backbone.run(&Vec::from_iter(line.split_whitespace()));
    let assert_refused = |line: &str| {
        let (code, _, errors) = run(&format!("{line} --reason test"));
        let is_explained =
            errors.contains("1 running class") && errors.contains("nothing was changed");
        assert!(code == 4 && is_explained, "{line}: {code}: {errors}");
    };
    let force = |line: &str| {
        let (code, _, errors) = run(&format!("{line} --reason test --force"));
        assert!(
            code == 0 && errors.contains("1 running class"),
            "{line}: {errors}"
        );
    };
    let _publisher = publish(&backbone, "hk", "class");
    let viewer = view(&backbone, "sg", "class").await;
    continues(&viewer).await;
    let japan = "--residency JP --residency-scope media";
    eventually("the controller knows the viewer", async || {
        let (.., warning) = run(&format!("room policy class {japan} --dry-run"));
        warning.contains("1 running class")
    })
    .await;

    for command in [
        "room policy class",
        "room create class",
        "tenant set default",
    ] {
        assert_refused(&format!("{command} {japan}"));
    }
    assert_eq!(
        backbone.api("/api/v1/rooms/class/policy").await["wished"],
        Value::Null
    );

    // The class now depends on the relay in Hong Kong.
    backbone.run_line(
        "room policy class --residency HK --residency-scope media --reason test --detach",
    );
    let (drain, cordon) = ("node drain hk-relay-1 --detach", "link cordon hk sg --both");
    assert_refused(drain);
    eventually("the routes of the residency", async || {
        let (.., warning) = run(&format!("{cordon} --dry-run"));
        warning.contains("1 running class")
    })
    .await;
    assert_refused(cordon);
    assert_eq!(backbone.api("/api/v1/overrides").await, json!([]));
    continues(&viewer).await;
    force(cordon);
    force(drain);

    let (code, _, warning) = run("node revoke sg-edge-1 --reason stolen");
    assert!(
        code == 0 && warning.contains("1 running class"),
        "{warning}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_may_still_serve_a_class_is_removed_only_by_force() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let _publisher = publish(&backbone, "sg", "class");
    continues(&view(&backbone, "sg", "class").await).await;
    // The controller cannot tell this from a closed border.
    for node in ["sg-edge-1", "sg-relay-1"] {
        backbone.run_line(&format!("lab node kill {node}"));
    }
    eventually("the edge is down", async || {
        let (.., warning) = backbone.run(&["node", "rm", "sg-edge-1", "--dry-run"]);
        warning.contains("1 running class")
    })
    .await;
    let (code, _, errors) = backbone.run(&["node", "rm", "sg-edge-1"]);
    assert!(code == 4 && errors.contains("1 running class"), "{errors}");
    backbone.run_line("node rm sg-edge-1 --force");
}
