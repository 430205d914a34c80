//! Edges that joined with `token create --ephemeral`.

use longspan_tests::eventually;

use super::{Controller, Machine};

#[tokio::test(flavor = "multi_thread")]
async fn an_ephemeral_edge_leaves_the_list_and_can_come_back() {
    let controller = Controller::start().await;
    let relay = Machine::new("relay").join(&controller, &[], &[]);
    let _relay = relay.start();
    let options = ["--ephemeral", "--remove-after", "1s"];
    let edge = Machine::new("edge").join(&controller, &options, &[]);
    let is_up = || {
        let nodes = controller.run(&["node", "ls"]).expect("a list");
        let mut nodes = nodes.as_array().expect("a list").iter();
        let edge = nodes.find(|node| node["id"] == "sg-edge-1");
        edge.map(|edge| edge["up"] == true)
    };
    let gone = async || is_up().is_none().then_some(());
    eventually("it has left the list", gone).await;
    let _edge = edge.start();
    let back = async || (is_up() == Some(true)).then_some(());
    eventually("it is back", back).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trial_run_of_an_edge_gets_no_users_and_no_jobs() {
    let controller = Controller::start().await;
    let run = |line: &str| controller.run(&Vec::from_iter(line.split(' ')));
    let relay = Machine::new("relay").join(&controller, &[], &[]);
    let _relay = relay.start();
    let edge = Machine::new("edge").join(&controller, &["--ephemeral"], &[]);
    let _trial = edge.start_with(&["--trial"]);
    let is_full = async || {
        let load = run("node show sg-edge-1").ok()?["status"]["load"].clone();
        (load["max_viewers"] == 0).then_some(())
    };
    eventually("it reports no room for users", is_full).await;
    run("room create math").unwrap();
    let is_refused = async || {
        let why = run("recording start math").expect_err("no edge can record");
        why.contains("cordoned, draining").then_some(())
    };
    eventually("it is not free for jobs", is_refused).await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_ephemeral_edge_with_the_only_copy_of_a_recording_stays_on_the_list() {
        let controller = Controller::start().await;
        let run = |line: &str| controller.run(&Vec::from_iter(line.split(' ')));
        let relay = Machine::new("relay").join(&controller, &[], &[]);
        let _relay = relay.start();
        let options = ["--ephemeral", "--remove-after", "1s"];
        let mut edge = Machine::new("edge");
        edge.env
            .push(("LONGSPAN_STEERING_CAPACITY_PARTICIPANTS", "40".into()));
        let edge = edge.join(&controller, &options, &[]);
        let recorder = edge.start();

        let why = run("room create math --starts 5m --expect gs=100").unwrap_err();
        assert!(why.contains("unknown region"), "{why}");
        run("room create math --starts 5m --expect sg=100").unwrap();
        let planned =
            async || (run("capacity").ok()?["regions"][0]["ephemeral_needed"] == 4).then_some(());
        eventually("three edges and a spare are needed", planned).await;
        assert!(
            run("status")
                .unwrap()
                .to_string()
                .contains("its join token")
        );

        eventually("it starts", async || run("recording start math").ok()).await;
        let has_copy = async || {
            run("recording ls --only-on sg-edge-1")
                .ok()?
                .to_string()
                .contains("math")
                .then_some(())
        };
        eventually("the edge records", has_copy).await;
        drop(recorder);
        let is_down = async || {
            (run("capacity").ok()?["regions"][0].as_object()?.iter())
                .all(|(key, count)| !["edges", "unreachable"].contains(&key.as_str()) || count == 0)
                .then_some(())
        };
        eventually("it is down", is_down).await;

        // One that has stopped later leaves the list.
        let _other = Machine::new("edge").join(&controller, &options, &[]);
        let gone = async || run("node show sg-edge-2").err();
        eventually("the other has left the list", gone).await;
        assert_eq!(run("node show sg-edge-1").unwrap()["ephemeral"], true);
    }
}
