//! A Python client that is generated from the served OpenAPI document works on a running backbone.

use std::{fs, process::Command};

use longspan_tests::{eventually, process::stdout_of};
use tempfile::TempDir;

use crate::kit::{backbone::Backbone, media::program};

pub fn python() -> Command {
    program("LONGSPAN_TEST_OPENAPI_CLIENT", "dev/openapi-client")
}

/// A directory with the client as this Python package.
pub async fn generate(backbone: &Backbone, package: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name, text: &str| fs::write(directory.path().join(name), text).expect("written");
    let document = backbone.api("/api/v1/openapi.json").await;
    // A generated client parses every response of an operation as its first content type.
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for operation in operations.as_object().expect("operations").values() {
            let types = operation["responses"]["200"]["content"].as_object();
            assert!(types.is_none_or(|types| types.len() == 1), "{path}");
        }
    }
    write("openapi.json", &document.to_string());
    // The hooks only format the code.
    write("config.json", r#"{"post_hooks": []}"#);
    // A warning means that an operation or a schema was left out.
    let generate = "-m openapi_python_client generate --path openapi.json --config config.json \
                    --meta none --fail-on-warning --output-path";
    stdout_of(
        python()
            .args(generate.split(' '))
            .arg(package)
            .current_dir(&directory),
    );
    directory
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_client_cordons_a_link_reads_csv_and_uses_a_webhook() {
    let backbone = Backbone::start(&["--regions", "hk,sg"]);
    let directory = generate(&backbone, "generated").await;
    let link = ["hk-relay-1", "sg-relay-1"];
    eventually("the lesson and the link exist", async || {
        let room = backbone.api("/api/v1/rooms/lesson").await;
        let shown = backbone.run(&["link", "show", link[0], link[1]]);
        room["streams"][0].is_object() && shown.0 == 0
    })
    .await;
    let info = |name: &str| backbone.info[name].as_str().expect("text");
    let out = stdout_of(
        python()
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/peers/operator_api.py"
            ))
            .arg(info("dashboard"))
            .args(link)
            .env("PYTHONPATH", directory.path())
            .env("LONGSPAN_ADMIN_TOKEN", info("admin_token")),
    );
    for expected in [
        "room lesson teacher\n",
        "nodes hk-edge-1 hk-relay-1 sg-edge-1 sg-relay-1\n",
        "error not_found\n",
        "result OverridePreview\nresult Change\n",
        "override hk-relay-1 sg-relay-1 cordon\n",
        " override_set",
        "reports Attendance UsageReport\n",
        "csv \u{feff}Identity,Name,First joined (UTC+8),Last left (UTC+8),Joins,Duration,Minutes\r\n",
        "csv \u{feff}period_start,",
        "csv error not_found\n",
        "listed True\ndelivered 204 204 True\ndisabled False\nwebhooks []\n",
    ] {
        assert!(out.contains(expected), "{expected:?} is not in {out}");
    }
    let overrides = backbone.api("/api/v1/overrides").await;
    assert_eq!(overrides[0]["reason"], "generated client", "{overrides}");
}
