//! Variants that only `dev/soak` runs.

mod catch_up;
mod year;

#[tokio::test(flavor = "multi_thread")]
async fn a_week_of_booked_classes_stays_private() {
    super::bookings::hold_classes(7).await;
}
