//! `longspan room create` and `longspan room end`.

use std::time::Duration;

use clap::Args;
use longspan_api::{CreateRoomRequest, EndRequest, Room};
use longspan_clock::unix_ms;
use longspan_command::{Context, Outcome, output};

use super::{
    bookings::{expected, size, start_time},
    changes::{self, Audit, PolicyOptions, seconds},
    room_name::Name,
};

/// Create a room with settings, or reopen one that has ended
///
/// Rooms also open when somebody joins. For an open room, this replaces the metadata, the participant limit,
/// the home, --end-when-empty, --p2p and --transcoding. It cancels no booking.
#[derive(Debug, Args)]
pub struct Create {
    #[command(flatten)]
    name: Name,
    /// Any text that participants may read, up to 4096 bytes
    #[arg(long, value_name = "TEXT")]
    metadata: Option<String>,
    /// Refuse participants beyond this number, except room administrators
    #[arg(long, value_name = "N")]
    max_participants: Option<u32>,
    /// End the room when it has been empty for this time, such as 5m
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    end_when_empty: Option<Duration>,
    /// Book its next class, or move the one that this option has booked, to a time such as 2027-03-01T08:00+08:00 (default zone: UTC) or 15m from now
    #[arg(long, value_name = "TIME", value_parser = start_time)]
    starts: Option<u64>,
    /// Plan capacity for this many participants: in its home region, or in the named one; repeated values add up [default: 30]
    #[arg(long, value_name = "[REGION=]N", requires = "starts", value_parser = expected)]
    expect: Vec<(String, u32)>,
    /// The length of that class [default: it ends like a class that nobody has booked]
    #[arg(long, value_name = "TIME", requires = "starts", value_parser = output::duration)]
    duration: Option<Duration>,
    /// Let viewers behind one public address share HLS segments; requires the mode broadcast
    #[arg(long)]
    p2p: bool,
    /// When video renditions are transcoded [default: on_demand]
    #[arg(long, value_name = "WHEN", value_parser = ["on_demand", "always", "off"])]
    transcoding: Option<String>,
    /// With =false, the class inherits the messages and state of the one that has ended [default: the tenant's setting]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    start_empty: Option<bool>,
    /// The region that gets its message log now, unless it has one [default: the tenant's home]
    #[arg(long, value_name = "REGION")]
    home: Option<String>,
    #[command(flatten)]
    audit: Audit,
    #[command(flatten)]
    policy: PolicyOptions,
}

/// End a room: disconnect everybody, and refuse clients that reconnect
#[derive(Debug, Args)]
pub struct End {
    #[command(flatten)]
    name: Name,
    /// Refuse clients for this time, or until the room is created again [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    closed_for: Option<Duration>,
    #[command(flatten)]
    audit: Audit,
}

pub async fn create(options: Create, context: &Context) -> Outcome {
    let is_planned = !options.expect.is_empty();
    let (expected_participants, expected_by_region) = size(options.expect);
    let body = CreateRoomRequest {
        expected_participants,
        expected_by_region,
        expected_duration_s: seconds(options.duration),
        room: options.name.to_string(),
        tenant: options.name.tenant,
        metadata: options.metadata,
        max_participants: options.max_participants,
        end_when_empty_s: seconds(options.end_when_empty),
        starts_ms: options.starts,
        p2p: options.p2p,
        transcoding: options.transcoding.as_deref().map(Into::into),
        start_empty: options.start_empty,
        home: options.home,
        policy: options.policy.settings(),
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    let json = context.api()?.send("/rooms", &body).await?;
    output::show(context.format, &json, |Room { room, .. }| {
        format!("{room}: created\n")
    })?;
    let length = options.duration.unwrap_or(Duration::from_secs(3_600));
    let is_over = |starts_ms: &u64| starts_ms.saturating_add(length.as_millis() as u64) < unix_ms();
    if let Some(starts_ms) = options.starts.filter(|ms| is_planned && is_over(ms)) {
        let starts = output::utc_time(starts_ms);
        eprintln!(
            "longspan: warning: {starts} is in the past, so no capacity is planned for this class"
        );
    }
    changes::warn_of_delay(&output::decode::<Room>(&json)?.unreached);
    Ok(())
}

pub async fn end(options: End, context: &Context) -> Outcome {
    let body = EndRequest {
        closed_for_s: seconds(options.closed_for),
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    let done = format!("{}: ended", options.name);
    changes::apply(context, &options.name.path("/end"), &body, &done).await
}
