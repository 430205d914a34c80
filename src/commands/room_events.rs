//! `longspan room events` and `longspan room attendance`.

use std::io::{IsTerminal, stdout};

use clap::Args;
use longspan_api::{Attendance, RoomEvents};
use longspan_command::{Context, Outcome, output, table};

use super::{pages, printable, room_name::Name};

/// List a room's retained events: starts, ends, joins and leaves
#[derive(Debug, Args)]
pub struct EventOptions {
    #[command(flatten)]
    room: Name,
    /// List only the events after this sequence number
    #[arg(long, value_name = "SEQ")]
    after: Option<u64>,
}

/// Show each participant's time in a room
#[derive(Debug, Args)]
pub struct AttendanceOptions {
    #[command(flatten)]
    room: Name,
    /// Print CSV, for programs
    #[arg(long)]
    csv: bool,
    /// Print CSV for Excel, with a byte order mark and readable times
    #[arg(long, conflicts_with = "csv")]
    excel: bool,
    /// The time zone for --excel, such as 8 or -3.5 [default: 0]
    #[arg(
        long,
        value_name = "HOURS",
        requires = "excel",
        allow_negative_numbers = true
    )]
    utc_offset: Option<f64>,
}

pub async fn events(options: EventOptions, context: &Context) -> Outcome {
    let after = options.after.map(|seq| seq.to_string());
    let json = pages::all(&context.api()?, &options.room, "/events", after).await?;
    printable::show(context.format, json, |RoomEvents { events, .. }| {
        table! { event in &events;
            "SEQ" => event.seq,
            "TIME" => output::utc_time(event.data.at_ms),
            "TYPE" => event.kind,
            "IDENTITY" => event.data.identity,
            "STREAM" => event.data.stream,
            "EDGE" => event.data.edge,
            "REASON" => event.data.reason,
        }
    })
}

pub async fn attendance(options: AttendanceOptions, context: &Context) -> Outcome {
    let (api, format) = (context.api()?, options.csv.then_some("csv"));
    let offset = options.utc_offset.map(|hours| hours.to_string());
    let path = match options.excel {
        true => options
            .room
            .path_with("/attendance.csv", &[("utc_offset", offset.as_deref())]),
        false => options.room.path_with("/attendance", &[("format", format)]),
    };
    if !options.csv && !options.excel {
        return printable::show(context.format, api.get(&path).await?, list);
    }
    print_csv(&api.text(&path).await?)
}

/// A terminal gets users' text escaped.
pub fn print_csv(csv: &str) -> Outcome {
    match stdout().is_terminal() {
        true => output::print(&(output::join(csv.lines().map(printable::escaped), "\n") + "\n")),
        false => output::print(csv),
    }
}

pub fn list(Attendance { participants, .. }: Attendance) -> String {
    table! { attendee in &participants;
        "IDENTITY" => attendee.identity,
        "NAME" => attendee.name,
        "FIRST JOINED" => output::utc_time(attendee.first_joined_ms),
        "LAST LEFT" => attendee.last_left_ms.map(output::utc_time),
        "JOINS" => attendee.joins,
        "MINUTES" => format!("{:.1}", attendee.duration_s / 60.0),
    }
}
