//! The files in packaging/monitoring/: promtool's tests of the alerts, and a real Prometheus that finds and asks a whole backbone.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use longspan_tests::{
    eventually, free_address, http,
    process::{Process, stdout_of},
};
use serde_json::Value;

use crate::{kit::backbone::Backbone, promises::metrics::recorded, structure::root};

fn folder() -> PathBuf {
    root().join("packaging/monitoring/prometheus")
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()))
}

fn dashboard() -> Value {
    let text = read(&root().join("packaging/monitoring/grafana/longspan.json"));
    serde_json::from_str(&text).expect("JSON")
}

/// What the dashboard asks Prometheus for.
fn queries(panels: &Value) -> Vec<String> {
    let panels = panels.as_array().into_iter().flatten();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let queries = targets.map(|target| target["expr"].as_str().expect("a query"));
    queries
        .map(|query| query.replace("$__rate_interval", "1m"))
        .collect()
}

#[test]
fn alerts_fire_when_they_should() {
    let mut promtool = Command::new("promtool");
    stdout_of(
        promtool
            .args(["test", "rules", "longspan.test.yml"])
            .current_dir(folder()),
    );
}

#[test]
fn alerts_name_sections_of_the_manual() {
    let manual = read(&root().join("docs/operator/troubleshooting.md"));
    let headings = manual.lines().filter_map(|line| line.strip_prefix("## "));
    // As GitHub makes anchors of them.
    let is_kept = |c: &char| c.is_alphanumeric() || *c == '-';
    let anchors: BTreeSet<String> = headings
        .map(|heading| heading.to_lowercase().replace(' ', "-"))
        .map(|anchor| anchor.chars().filter(is_kept).collect())
        .collect();
    let rules = read(&folder().join("longspan.rules.yml"));
    let runbooks = rules.lines().filter_map(|line| {
        let (_, runbook) = line.split_once("runbook: ")?;
        Some(runbook)
    });
    let mut count = 0;
    for runbook in runbooks {
        let anchor = runbook.strip_prefix("docs/operator/troubleshooting.md#");
        let anchor = anchor.unwrap_or_else(|| panic!("{runbook} is no section of the manual"));
        assert!(
            anchors.contains(anchor),
            "{anchor} is not among {anchors:?}"
        );
        count += 1;
    }
    let shared = rules.matches("annotations: *").count();
    assert_eq!(count + shared, rules.matches("- alert: ").count());
}

/// The metrics that a text names.
fn named(text: &str) -> BTreeSet<String> {
    let names = text.match_indices("longspan_").map(|(at, _)| {
        let rest = text[at..].chars();
        rest.take_while(|c| c.is_ascii_lowercase() || *c == '_')
            .collect::<String>()
    });
    names
        .map(|name| name.trim_end_matches("_bucket").to_owned())
        .collect()
}

struct Prometheus {
    _process: Process,
    url: String,
    _data: tempfile::TempDir,
}

impl Prometheus {
    /// Starts it with the committed configuration, for this backbone.
    fn start(backbone: &Backbone) -> Prometheus {
        let data = tempfile::tempdir().expect("a folder");
        let text = |value: &Value| {
            value
                .as_str()
                .expect("text")
                .trim_end_matches('/')
                .to_owned()
        };
        let config = read(&folder().join("prometheus.yml"));
        let (_, own, _) = backbone.run(&["config", "show", &controller(backbone), "-o", "json"]);
        let own: Value = serde_json::from_str(&own).expect("JSON");
        let mut keys = own.as_array().expect("keys").iter();
        let admin = keys.find(|key| key["key"] == "admin.listen").expect("it");
        let mut changed = config.clone();
        for (from, to) in [
            (
                "127.0.0.1:7480",
                &text(&backbone.info["dashboard"]).replace("http://", ""),
            ),
            ("127.0.0.1:9090", &text(&admin["value"])),
            ("interval: 15s", &"interval: 1s".to_owned()),
        ] {
            assert!(changed.contains(from), "{from} is not in {config}");
            changed = changed.replace(from, to);
        }
        let write = |name: &str, text: &str| {
            fs::write(data.path().join(name), text).expect("written");
        };
        write("prometheus.yml", &changed);
        let create = ["api-token", "create", "prometheus", "--role", "monitor"];
        write("longspan-token", &backbone.run_ok(&create));
        write(
            "longspan.rules.yml",
            &read(&folder().join("longspan.rules.yml")),
        );
        let address = free_address();
        let log = fs::File::create(data.path().join("log")).expect("a log");
        let mut command = Command::new("prometheus");
        command
            .args([
                "--config.file",
                "prometheus.yml",
                "--storage.tsdb.path",
                "data",
            ])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(data.path())
            .stdin(Stdio::null())
            .stderr(log);
        Prometheus {
            _process: Process::spawn("prometheus", &mut command),
            url: format!("http://{address}/api/v1"),
            _data: data,
        }
    }

    async fn ask(&self, path: &str) -> Option<Value> {
        let answer = http::get(&format!("{}/{path}", self.url)).await.ok()?;
        // While it starts.
        if answer.status == 503 {
            return None;
        }
        let answer = answer.json();
        assert_eq!(answer["status"], "success", "{path}: {answer}");
        Some(answer["data"].clone())
    }

    async fn query(&self, query: &str) -> Vec<Value> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.ask(&format!("query?query={encoded}")).await;
        let data = data.expect("it answers");
        data["result"].as_array().expect("series").clone()
    }
}

fn controller(backbone: &Backbone) -> String {
    let file = backbone.data().join("nodes/controller-1/config.toml");
    file.to_str().expect("text").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_finds_every_node_and_every_metric() {
    let backbone = Backbone::start(&["--regions", "hk,sg"]);
    let prometheus = Prometheus::start(&backbone);
    let expected: BTreeSet<String> = ["hk-edge-1", "hk-relay-1", "sg-edge-1", "sg-relay-1", ""]
        .map(str::to_owned)
        .into();
    eventually("every node is asked", async || {
        prometheus.ask("status/runtimeinfo").await?;
        let up = prometheus.query(r#"up{job="longspan"} == 1"#).await;
        let nodes = up.iter().map(|series| series["metric"]["node"].as_str());
        let nodes = nodes.map(|node| node.unwrap_or_default().to_owned());
        (nodes.collect::<BTreeSet<String>>() == expected).then_some(())
    })
    .await;
    let relays = prometheus.query(r#"up{role="relay",region="sg"}"#).await;
    assert_eq!(relays.len(), 1, "{relays:?}");
    let through = format!(
        "{}api/v1/nodes/sg-relay-1/metrics",
        backbone.info["dashboard"].as_str().expect("a URL")
    );
    let passed = http::get_as(&through, backbone.info["admin_token"].as_str())
        .await
        .expect("an answer");
    assert!(
        passed.text().contains("longspan_link_up{"),
        "{}",
        passed.text()
    );

    let rules = read(&folder().join("longspan.rules.yml"));
    let queries = queries(&dashboard()["panels"]);
    assert!(queries.len() > 20, "{queries:?}");
    let mut used = named(&rules);
    used.extend(named(&queries.join("\n")));
    // What a node shows only once something has gone wrong is known from the sources.
    let kinds = recorded();
    let in_sources = kinds.iter().filter_map(|line| line.split_once(' '));
    let in_sources: BTreeSet<&str> = in_sources.map(|(_, name)| name).collect();
    eventually("every metric is there", async || {
        let shown = prometheus.ask("label/__name__/values").await?;
        let shown = named(&shown.to_string());
        let is_known = |name: &String| shown.contains(name) || in_sources.contains(name.as_str());
        used.iter().all(is_known).then_some(())
    })
    .await;
    for query in &queries {
        prometheus.query(query).await;
    }
    eventually("every rule is evaluated", async || {
        let groups = prometheus.ask("rules").await?;
        let rules = groups["groups"][0]["rules"].as_array()?.clone();
        assert!(
            rules.iter().all(|rule| rule["health"] != "err"),
            "{rules:?}"
        );
        rules
            .iter()
            .all(|rule| rule["health"] == "ok")
            .then_some(())
    })
    .await;
}
