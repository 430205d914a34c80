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
