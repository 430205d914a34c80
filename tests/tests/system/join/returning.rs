//! Machines that were away or are replaced, and clocks that were wrong.

use std::fs;

use longspan_tests::eventually;

use super::*;

/// Runs a process with the clock that `file` says, such as `+8d`.
fn clock(file: &Path) -> Vec<(&'static str, String)> {
    let settings = [
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_TIMESTAMP_FILE", file.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    settings
        .map(|(name, value)| (name, value.to_owned()))
        .into()
}

/// No process reads half of it.
fn set_clock(file: &Path, offset: &str) {
    fs::write(file.with_extension("new"), offset).unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

/// Stops it so that libfaketime removes its shared memory.
fn stop(process: &mut Process) {
    process.signal("TERM");
    process.wait();
}

async fn node(controller: &Controller, what: &str, matches: impl Fn(&Value) -> bool) -> Value {
    eventually(what, async || {
        controller.run(&["node", "show", "r"]).ok().filter(&matches)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_returns_by_itself_for_90_days_and_later_with_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("clock");
    let set_clock = |offset| set_clock(&file, offset);
    set_clock("+0");
    let mut controller = Controller::start_with(clock(&file)).await;
    let mut machine = Machine::new("relay").join(&controller, &[], &["--name", "r"]);
    machine.env.extend(clock(&file));

    set_clock("+8d");
    let mut relay = machine.start();
    node(&controller, "it is back", |it| it["up"] == true).await;
    let audit = controller.run(&["audit", "ls"]).unwrap().to_string();
    assert!(audit.contains("it had expired 1.0 days before"), "{audit}");
    stop(&mut relay);

    set_clock("+120d");
    let mut relay = machine.start();
    node(&controller, "the reason is known", |it| {
        it["certificate"]
            .as_str()
            .is_some_and(|why| why.contains("expired 105 days ago"))
    })
    .await;
    let config = fs::read(machine.dir.path().join("config.toml")).unwrap();
    let machine = machine.join(&controller, &[], &[]);
    assert!(
        machine.report.contains("r has a new certificate"),
        "{}",
        machine.report
    );
    assert_eq!(
        fs::read(machine.dir.path().join("config.toml")).unwrap(),
        config
    );
    node(&controller, "it is back again", |it| it["up"] == true).await;
    [&mut relay, &mut controller.process]
        .into_iter()
        .for_each(stop);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_machine_takes_the_name_of_a_lost_node_and_the_old_one_stays_out() {
    let controller = Controller::start().await;
    let old = Machine::new("relay").join(&controller, &[], &["--name", "r"]);
    let running = old.start();
    node(&controller, "it is up", |it| it["up"] == true).await;
    let join = |region: &str| {
        let token = controller.run(&["token", "create", "--role", "relay", "--region", region]);
        let token = token.unwrap()["token"].as_str().unwrap().parse().unwrap();
        controller.join_in(
            tempfile::tempdir().unwrap().path(),
            &token,
            &["--name", "r"],
        )
    };
    assert!(join("sg").unwrap_err().contains("already used"));
    drop(running);
    node(&controller, "it is down", |it| it["up"] == false).await;
    assert!(join("hk").unwrap_err().contains("already used"));
    join("sg").unwrap();
    let _running = old.start();
    eventually("the old machine is refused", async || {
        controller
            .run(&["audit", "ls"])
            .is_ok_and(|audit| audit.to_string().contains("node_refused"))
    })
    .await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_wrong_clock_is_reported_and_its_correction_needs_no_restart() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("clock");
        let set_clock = |offset| set_clock(&file, offset);
        set_clock("+8h");
        let mut controller = Controller::start_with(clock(&file)).await;
        set_clock("+0");
        eventually("a machine with the right time can join", async || {
            let (machine, token) = (tempfile::tempdir().unwrap(), controller.token(&[]));
            controller.join_in(machine.path(), &token, &[]).is_ok()
        })
        .await;
        let machine = Machine::new("relay").join(&controller, &[], &["--name", "r"]);
        let _relay = machine.start();
        let warnings = |node: &Value| node["status"]["warnings"].to_string();
        set_clock("+40");
        node(&controller, "it says so", |it| {
            warnings(it).contains("s behind the leader's")
        })
        .await;
        set_clock("+0");
        node(&controller, "it is content", |it| warnings(it) == "[]").await;
        stop(&mut controller.process);
    }
}
