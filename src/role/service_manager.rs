//! Tells systemd how the process is (sd_notify(3)): `systemctl restart` returns once it can work, `systemctl status`
//! shows what it waits for, and one that hangs is started again. Without systemd nothing happens.

use std::time::Duration;

use sd_notify::{NotifyState, notify};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::admin::Ready;

/// How often the state is checked.
const CHECK: Duration = Duration::from_millis(250);

/// A process that is not ready by then counts as started all the same: it runs, and what it waits for may take long, such
/// as a controller that is down.
const START: Duration = Duration::from_secs(20);

/// Reports until it is dropped.
pub async fn report(ready: Ready) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    // Three tries within systemd's patience.
    let alive = sd_notify::watchdog_enabled().map(|patience| patience / 3);
    let began = Instant::now();
    let (mut started, mut last_alive, mut last_status) = (false, None, String::new());
    let mut ticks = interval(CHECK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // Asks the node's own locks, so one that hangs falls silent.
        let ready = ready();
        let status = match &ready {
            Ok(warnings) if warnings.is_empty() => "ready".to_owned(),
            Ok(warnings) => format!("ready; warning: {}", warnings.join("; ")),
            Err(why) => format!("not ready: {why}"),
        };
        if status != last_status {
            send(NotifyState::Status(&status));
            last_status = status;
        }
        if !started && (ready.is_ok() || began.elapsed() >= START) {
            send(NotifyState::Ready);
            started = true;
        }
        if let Some(alive) = alive
            && last_alive.is_none_or(|last: Instant| last.elapsed() >= alive)
        {
            send(NotifyState::Watchdog);
            last_alive = Some(Instant::now());
        }
    }
}

/// The process hands over its work, then ends.
pub fn stopping() {
    send(NotifyState::Stopping);
    send(NotifyState::Status("draining before shutdown"));
}

fn send(state: NotifyState) {
    if let Err(error) = notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
