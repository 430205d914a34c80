//! `longspan class …`

use std::time::Duration;

use clap::Subcommand;
use longspan_api::{ClassDetails, ClassRetention, ClassRetentionRequest, Classes, MissingRecords};
use longspan_command::{Context, Kind, Outcome, Watch, fields, http::escape, output, table};

use super::{
    bookings,
    changes::{Audit, with_query},
    class_quality, messages, pages, printable,
    recordings::{keep, keep_text},
    room_events,
    usage::Period,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    Create(bookings::Create),
    Set(bookings::Set),
    /// Cancel a booking that has not started; if it is the next, this clears what was prepared for it
    Cancel(bookings::Class),
    /// End a booked class, and never a later one
    End(bookings::Class),
    /// List classes by their start, the newest first
    Ls {
        /// List only this room's classes
        room: Option<String>,
        /// List only this tenant's classes; with a room, its tenant
        #[arg(long)]
        tenant: Option<String>,
        /// List the bookings that have not ended instead, the earliest first
        #[arg(long)]
        booked: bool,
        /// List only the classes in which somebody lacked audio or video for 2 s or more, or whose records are incomplete; the worst first
        #[arg(long, conflicts_with = "booked")]
        impaired: bool,
        /// List only the classes whose room, title or tenant, or a participant's name or identity, contains this text
        #[arg(long, value_name = "TEXT", conflicts_with_all = ["booked", "impaired"])]
        search: Option<String>,
        /// Print CSV for Excel, with a byte order mark and readable times
        #[arg(long, conflicts_with = "booked")]
        excel: bool,
        /// The time zone for --excel, such as 8 or -3.5 [default: 0]
        #[arg(
            long,
            value_name = "HOURS",
            requires = "excel",
            allow_negative_numbers = true
        )]
        utc_offset: Option<f64>,
        #[command(flatten)]
        period: Period,
        /// List at most this many, up to 1000
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,
        /// Continue a list after this class or booking
        #[arg(long, value_name = "ID")]
        after: Option<String>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show a class with its usage and recordings, or its booking if nobody has joined it
    Show {
        /// The ID, as listed by `longspan class ls`
        id: String,
    },
    /// Explain how a class went, for each participant
    Why {
        /// The ID, as listed by `longspan class ls`
        id: String,
    },
    /// Show each participant's time in a class
    Attendance {
        /// The ID, as listed by `longspan class ls`
        id: String,
        /// Print CSV for Excel, with a byte order mark and readable times
        #[arg(long)]
        excel: bool,
        /// The time zone for --excel, such as 8 or -3.5 [default: 0]
        #[arg(
            long,
            value_name = "HOURS",
            requires = "excel",
            allow_negative_numbers = true
        )]
        utc_offset: Option<f64>,
    },
    /// List a class's chat and other `log` messages, for at least an hour after its end
    Messages {
        /// The ID, as listed by `longspan class ls`
        id: String,
    },
    /// Show or set how long a tenant's classes are kept, with their attendance and usage
    Retention {
        /// The tenant [default: that of the app token, or `default`]
        #[arg(long)]
        tenant: Option<String>,
        /// Delete classes, also existing ones, this long after their end, such as 400d; `forever` keeps them
        #[arg(long, value_name = "TIME", value_parser = keep)]
        keep: Option<Duration>,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Create(options) => bookings::create(options, context).await,
        Verb::Set(options) => bookings::set(options, context).await,
        Verb::Cancel(options) => bookings::finish(options, ("/cancel", "cancelled"), context).await,
        Verb::End(options) => bookings::finish(options, ("/end", "ended"), context).await,
        Verb::Ls {
            room,
            tenant,
            booked,
            impaired,
            search,
            excel,
            utc_offset,
            period,
            limit,
            after,
            watch,
        } => {
            let (limit, [from, to]) = (limit.to_string(), period.parameters());
            let offset = utc_offset.map(|hours| hours.to_string());
            let query = [
                ("impaired", impaired.then_some("true")),
                ("search", search.as_deref()),
                ("utc_offset", offset.as_deref()),
                ("room", room.as_deref()),
                ("tenant", tenant.as_deref()),
                ("from_ms", from.as_deref()),
                ("to_ms", to.as_deref()),
                ("limit", Some(&*limit)),
                ("after", after.as_deref()),
            ];
            if booked {
                let path = with_query("/bookings", &query);
                return printable::get(context, &path, watch, bookings::list).await;
            }
            let path = with_query("/classes", &query);
            if excel {
                let json = api.get(&path).await?;
                warn_of_more(&output::decode(&json)?);
                room_events::print_csv(&api.text(&with_query("/classes.csv", &query)).await?)?;
                return printable::check_whole(&json, &["missing"]);
            }
            let render = if impaired { class_quality::list } else { list };
            let render = |page: Classes| {
                warn_of_more(&page);
                render(page)
            };
            let once = async || {
                printable::show_whole(context.format, api.get(&path).await?, &["missing"], render)
            };
            watch.repeat(once).await
        }
        Verb::Show { id } => {
            let json = match api.get(&format!("/classes/{}", escape(&id))).await {
                Err(missing) if missing.kind == Kind::NotFound => {
                    let json = api.get(&bookings::path(&id)).await.map_err(|_| missing)?;
                    return printable::show(context.format, json, bookings::show);
                }
                json => json?,
            };
            let lists = ["missing_attendance", "missing_usage"];
            printable::show_whole(context.format, json, &lists, show)
        }
        Verb::Why { id } => {
            let json = api.get(&format!("/classes/{}/why", escape(&id))).await?;
            printable::show_whole(context.format, json, &["missing"], class_quality::explain)
        }
        Verb::Messages { id } => {
            let path = format!("/classes/{}/messages", escape(&id));
            let json = pages::all_at(&api, |query| with_query(&path, query), None).await?;
            output::show(context.format, &json, messages::list)
        }
        Verb::Attendance {
            id,
            excel,
            utc_offset,
        } => {
            let path = format!("/classes/{}/attendance", escape(&id));
            let json = api.get(&path).await?;
            if !excel {
                return printable::show_whole(
                    context.format,
                    json,
                    &["missing"],
                    room_events::list,
                );
            }
            let offset = utc_offset.map(|hours| hours.to_string());
            let path = with_query(&format!("{path}.csv"), &[("utc_offset", offset.as_deref())]);
            room_events::print_csv(&api.text(&path).await?)?;
            printable::check_whole(&json, &["missing"])
        }
        Verb::Retention {
            tenant,
            keep,
            audit,
        } => {
            let json = match keep {
                None => {
                    api.get(&with_query(
                        "/class-retention",
                        &[("tenant", tenant.as_deref())],
                    ))
                    .await?
                }
                Some(keep) => {
                    let body = ClassRetentionRequest {
                        tenant,
                        keep_s: keep.as_secs_f64(),
                        reason: audit.reason,
                        owner: audit.owner.name(),
                    };
                    api.send("/class-retention", &body).await?
                }
            };
            printable::show(context.format, json, |retention: ClassRetention| {
                fields! {
                    "Tenant" => retention.tenant,
                    "Keep" => keep_text(retention.keep_s),
                }
            })
        }
    }
}

fn warn_of_more(page: &Classes) {
    if let Some(next) = &page.next {
        eprintln!("longspan: there are more classes; list them with --after {next}");
    }
}

fn list(page: Classes) -> String {
    table! { class in &page.classes;
        "ID" => class.id,
        "TENANT" => class.tenant,
        "ROOM" => class.room,
        "STARTED" => output::utc_time(class.started_ms),
        "ENDED" => class.ended_ms.map(output::utc_time),
        "PARTICIPANTS" => class.participants,
        "ATTENDANCE" => class.attendance,
        "TITLE" => class.title,
    }
}

fn show(
    ClassDetails {
        class,
        recordings,
        usage,
        nodes,
        missing_attendance,
        missing_usage,
    }: ClassDetails,
) -> String {
    let gb = |bytes: u64| format!("{:.3} GB", bytes as f64 / 1e9);
    let usage = usage.map(|usage| {
        let [users, backbone, fec] =
            [usage.user_bytes, usage.backbone_bytes, usage.fec_bytes].map(gb);
        let note = if usage.is_complete {
            ""
        } else {
            " (a node's usage may be missing)"
        };
        format!(
            "{users} to users, {backbone} backbone, {fec} FEC, cost {:.2}{note}",
            usage.cost
        )
    });
    let recordings = recordings
        .iter()
        .map(|recording| format!("{} ({})", recording.id, recording.state));
    let missing = |all: Vec<MissingRecords>| {
        Vec::from_iter(all.iter().map(|it| format!("{}: {}", it.node, it.reason)))
    };
    fields! {
        "Class" => class.id,
        "Room" => format!("{}/{}", class.tenant, class.room),
        "Title" => class.title,
        "Metadata" => class.metadata,
        "Started" => output::utc_time(class.started_ms),
        "Ended" => class.ended_ms.map(output::utc_time),
        "End reason" => class.end_reason,
        "Expires" => class.expires_ms.map(output::utc_time),
        "Participants" => class.participants,
        "Participant minutes" => class.participant_minutes.map(|minutes| format!("{minutes:.1}")),
        "Attendance" => class.attendance,
        "Missing attendance" => missing(missing_attendance),
        "Quality" => class.quality.as_ref().map(class_quality::summary),
        "Usage" => usage,
        "Missing usage" => missing(missing_usage),
        "Nodes" => Some(output::join(nodes, ", ")).filter(|text| !text.is_empty()),
        "Recordings" => Some(output::join(recordings, ", ")).filter(|text| !text.is_empty()),
    }
}
