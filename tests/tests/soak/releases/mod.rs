//! The releases before the previous one.

mod tenant_edge;

use crate::{
    kit::{command, releases},
    system::{tenants::events::send_messages_and_continue_with, upgrade::Lesson},
};

async fn upgrade_from(release: &str) {
    if let Some(earlier) = releases::binary(release) {
        Lesson::start(&earlier)
            .await
            .roll_to(&command::binary())
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_3_0_is_upgraded_and_rolled_back() {
    if let Some(earlier) = releases::binary("0.3.0") {
        let mut lesson = Lesson::start(&earlier).await;
        lesson.abandon_upgrade(&earlier).await;
        lesson.roll_to(&command::binary()).await;
        lesson.roll_to(&earlier).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_7_0_is_upgraded() {
    upgrade_from("0.7.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_6_0_is_upgraded() {
    upgrade_from("0.6.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_5_0_is_upgraded() {
    upgrade_from("0.5.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_2_0_is_upgraded() {
    upgrade_from("0.2.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_1_0_is_upgraded() {
    upgrade_from("0.1.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn they_open_the_store_and_the_log_of_this_release() {
    send_messages_and_continue_with(&["0.3.0", "0.2.0", "0.1.0", "0.1.0-early"]).await;
}
