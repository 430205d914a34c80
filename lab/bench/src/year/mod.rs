//! A school year on real controllers, etcd, PostgreSQL and nodes, whose wall clock steps from day to day.
//!
//! Day 1 and the last days before each measurement are held; the others are loaded into the database.
//!
//! * `platform`: holds a day's classes. `bulk`: loads a day. `measure`: the figures of a day.
//! * `postgres`: the database server.

mod bulk;
mod measure;
mod platform;
mod postgres;

use std::{
    collections::BTreeSet,
    ops::Range,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::{ValueEnum, value_parser};
use longspan_clock::unix_ms;
use longspan_command::{Failure, Outcome, http::Api, open_files, output::items};
use serde_json::{Value, json};
use tokio::time::sleep;

use self::{platform::Platform, postgres::Postgres};
use crate::{
    etcd::Etcd,
    fake_clock::FakeClock,
    loopback::{Config, Loopback, metric},
    report, wait,
};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The size of a placement group.
const RELAYS: usize = 3;
/// How long anything may keep failing.
const PATIENCE: Duration = Duration::from_secs(120);
/// The store's limits on history, as `longspan_history_dropped_total` names them. Audit records are dropped by design.
const CLASS_LIMITS: [&str; 2] = ["finished classes", "bytes of attendance"];
const AUDIT_LIMIT: &str = "routine audit records";

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Days on which to measure
    #[arg(long, value_delimiter = ',', default_value = "1,30,365", value_parser = value_parser!(u32).range(1..=400))]
    days: Vec<u32>,
    /// Days up to each of those whose classes go through the API and the nodes, besides day 1; others are bulk-loaded
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=400))]
    live_days: u32,
    /// Classes per day
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u32).range(1..=20_000))]
    classes: u32,
    /// Number of tenants, which share the classes equally
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..=400))]
    tenants: u32,
    /// Users who join each class and send a message
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..))]
    participants: u8,
    /// Attendees of each bulk-loaded class
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u32).range(1..=500))]
    attendees: u32,
    /// Give each class a room name of its own, instead of using the same rooms every day
    #[arg(long)]
    new_rooms: bool,
    /// Real seconds to wait before each live day after the first; idle rooms expire only in real time
    #[arg(long, default_value_t = 0)]
    night: u32,
    /// Classes that are held at once
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..=1_000))]
    concurrency: u16,
    /// Requests per list, and rooms that are created, in each measurement
    #[arg(long, default_value_t = 300, value_parser = value_parser!(u16).range(1..))]
    samples: u16,
    /// Kills of the leader in each measurement
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..))]
    kills: u8,
    /// The controllers' store
    #[arg(long, value_enum, default_value_t = Store::Etcd)]
    store: Store,
    /// Keep history in the store. All days are live, and the run ends on the day on which classes are first dropped
    #[arg(long, conflicts_with_all = ["live_days", "attendees", "postgres", "explain"])]
    no_database: bool,
    /// The etcd binary
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Run etcd without fsync, for a disk that is too slow for three members
    #[arg(long)]
    no_fsync: bool,
    /// The directory of PostgreSQL's binaries [default: the newest in /usr/lib/postgresql]
    #[arg(long, value_name = "DIR")]
    postgres: Option<PathBuf>,
    /// Print the plan of each of the controller's SQL statements that takes this many milliseconds
    #[arg(long, value_name = "MS")]
    explain: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Store {
    /// Three members, and two controllers
    Etcd,
    /// One controller
    Embedded,
}

/// Day 1 is tomorrow (UTC), when certificates that are issued now are valid.
#[derive(Clone, Copy)]
struct Calendar {
    today_ms: u64,
}

impl Calendar {
    fn start_ms(self, day: u32) -> u64 {
        self.today_ms + u64::from(day) * DAY_MS
    }

    fn morning_ms(self, day: u32) -> u64 {
        self.start_ms(day) + 8 * HOUR_MS
    }

    /// The query parameters for these days and those between them.
    fn period(self, first: u32, last: u32) -> String {
        format!(
            "from_ms={}&to_ms={}",
            self.start_ms(first),
            self.start_ms(last + 1)
        )
    }
}

struct Run<'a> {
    args: &'a Args,
    calendar: Calendar,
    platform: Platform<'a>,
    /// The index of the controller that leads.
    leader: usize,
    cluster: Loopback,
    postgres: Option<Postgres>,
    clock: Arc<FakeClock>,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    if args.tenants > args.classes {
        return Err(Failure::usage("--tenants must not exceed --classes"));
    }
    let (measured, began) = (
        BTreeSet::from_iter(args.days.iter().copied()),
        Instant::now(),
    );
    let is_live = |day| {
        day == 1 || args.no_database || measured.range(day..day + args.live_days).next().is_some()
    };
    let mut run = Run::start(args).await?;
    let mut figures = json!({ "first_warning": null, "first_dropped": {} });
    let (mut live_days, mut last_day, mut days) = (0, 0, Vec::new());
    for day in (1..=measured.last().copied().unwrap_or(1)).filter(|day| is_live(*day)) {
        if day > last_day + 1 {
            eprintln!(
                "{:.0?}: loading days {} to {}",
                began.elapsed(),
                last_day + 1,
                day - 1
            );
            run.load(last_day + 1..day).await?;
        }
        eprintln!("{:.0?}: holding the classes of day {day}", began.elapsed());
        let load = run.hold(day).await?;
        last_day = day;
        live_days += 1;
        let is_full = run.note_limits(day, &mut figures).await?;
        if measured.contains(&day) || is_full {
            eprintln!("{:.0?}: measuring day {day}", began.elapsed());
            let mut own = run.measure(day).await?;
            own["load"] = load;
            // A run that fails later has still shown this.
            eprintln!("day {day}: {own}");
            days.push((day, own));
        }
        if is_full {
            break;
        }
    }
    if let [(_, first), .., (_, last)] = &days[..] {
        figures["growth"] = measure::ratios(first, last).into();
    }
    figures["days"] = days
        .into_iter()
        .map(|(day, own)| (day.to_string(), own))
        .collect();
    figures["live_classes"] = (live_days * args.classes).into();
    figures["loaded_classes"] = ((last_day - live_days) * args.classes).into();
    figures["retries"] = run.platform.retries.get().into();
    figures["shortcuts"] = shortcuts(args, last_day > live_days).join("; ").into();
    Ok(report::report(0, figures))
}

/// How the run differs from a real year. docs/contributor/benchmarks.md says what each hides.
fn shortcuts(args: &Args, has_loaded: bool) -> Vec<&'static str> {
    let all = [
        (true, "only the wall clock steps"),
        (true, "classes last under a minute and have no media"),
        (!args.new_rooms, "the same rooms are used every day"),
        (has_loaded, "some days are bulk-loaded"),
        (!args.no_database, "recordings are bulk-loaded"),
        (args.no_fsync, "etcd runs without fsync"),
    ];
    all.into_iter()
        .filter_map(|(applies, shortcut)| applies.then_some(shortcut))
        .collect()
}

impl Run<'_> {
    async fn start(args: &Args) -> Outcome<Run<'_>> {
        open_files::raise();
        let calendar = Calendar {
            today_ms: unix_ms() / DAY_MS * DAY_MS,
        };
        let clock = Arc::new(FakeClock::new(calendar.morning_ms(1) / 1_000)?);
        let etcd = (args.store == Store::Etcd).then_some(Etcd {
            binary: &args.etcd,
            no_fsync: args.no_fsync,
        });
        let config = Config {
            controllers: if etcd.is_some() { 2 } else { 1 },
            relays: RELAYS,
            etcd,
            is_secure: true,
            clock: Some(clock.clone()),
            ..Config::default()
        };
        let mut cluster = Loopback::start(config).await?;
        let address = cluster.ports.take()?;
        let postgres = match args.no_database {
            true => None,
            false => Some(Postgres::start(args.postgres.as_deref(), address, args.explain).await?),
        };
        let edge = cluster.plan.regions[0].edge.http;
        let platform = Platform::new(args, calendar, &cluster.api(0), edge).await?;
        let run = Run {
            args,
            calendar,
            platform,
            leader: 0,
            cluster,
            postgres,
            clock,
        };
        run.set_database(1).await?;
        run.wait_for_backbone().await.map(|()| run)
    }

    fn api(&self) -> Api {
        self.cluster.api(self.leader)
    }

    /// A new URL makes the leader number its audit records after those in the database, as after a restore.
    async fn set_database(&self, day: u32) -> Outcome {
        if let Some(postgres) = &self.postgres {
            let request = json!({ "url": format!("{}?application_name=day-{day}", postgres.url) });
            patiently("the database is set", async || {
                self.api().post("/database", &request).await
            })
            .await?;
        }
        Ok(())
    }

    /// Until each controller responds, and all nodes have a session.
    async fn wait_for_backbone(&self) -> Outcome {
        for controller in 0..self.cluster.plan.controllers.len() {
            let api = self.cluster.api(controller);
            let complete = patiently("all nodes are up", async || {
                let nodes = items(api.get("/nodes").await?);
                match nodes.iter().filter(|node| node["up"] == true).count() {
                    up if up > RELAYS => Ok(()),
                    up => Err(Failure::failed(format!("{up} are"))),
                }
            });
            complete.await?;
        }
        Ok(())
    }

    async fn load(&self, days: Range<u32>) -> Outcome {
        if let Some(postgres) = &self.postgres {
            bulk::load(postgres, self.calendar, days.clone(), self.args.attendees).await?;
        }
        self.set_database(days.end).await
    }

    /// Holds a day's classes, steps to its evening, and waits until the database has them. Returns the load's figures.
    async fn hold(&mut self, day: u32) -> Outcome<Value> {
        let morning_ms = self.calendar.morning_ms(day);
        if day > 1 {
            self.clock.set(morning_ms / 1_000).await?;
            sleep(Duration::from_secs(self.args.night.into())).await;
        }
        let load = self.platform.hold_day(&self.api(), day).await?;
        self.platform.verify_day(&self.api(), day).await?;
        self.clock.set((morning_ms + 12 * HOUR_MS) / 1_000).await?;
        if let Some(postgres) = &self.postgres {
            self.wait_for_archive(postgres, day).await?;
            if day == 1 {
                bulk::keep_first_day(postgres).await?;
            }
            bulk::add_recordings(postgres, self.calendar, day).await?;
        }
        let no_leader = || Failure::failed("no controller is the leader");
        self.leader = patiently("a controller leads", async || {
            self.cluster
                .leading_controller()
                .await
                .ok_or_else(no_leader)
        })
        .await?;
        Ok(load)
    }

    async fn wait_for_archive(&self, postgres: &Postgres, day: u32) -> Outcome {
        let count = format!(
            "SELECT count(*) FROM longspan_history WHERE {}",
            bulk::classes_of(self.calendar, day)
        );
        let archived = patiently("the database has the day's history", async || {
            let (classes, status) = (
                postgres.number(&count).await?,
                self.api().get("/database").await?,
            );
            match classes == u64::from(self.args.classes) && status["waiting"] == 0 {
                true => Ok(()),
                false => Err(Failure::failed(format!(
                    "it has {classes} classes of day {day}: {status}"
                ))),
            }
        });
        archived.await
    }

    /// Notes the first day with a warning in `status`, and with dropped history. Returns whether classes were dropped.
    async fn note_limits(&self, day: u32, figures: &mut Value) -> Outcome<bool> {
        let problem = &self.api().get("/database").await?["problem"];
        if figures["first_warning"].is_null() && !problem.is_null() {
            figures["first_warning"] = json!({ "day": day, "text": problem });
        }
        let mut is_full = false;
        for limit in CLASS_LIMITS.into_iter().chain([AUDIT_LIMIT]) {
            let name = format!("longspan_history_dropped_total{{limit=\"{limit}\"}}");
            if metric(self.cluster.plan.controllers[self.leader].admin, &name).await > Some(0.0) {
                let first = &mut figures["first_dropped"][limit.replace(' ', "_")];
                if first.is_null() {
                    *first = json!({ "day": day });
                }
                is_full |= limit != AUDIT_LIMIT;
            }
        }
        Ok(is_full)
    }
}

/// Repeats an attempt until it succeeds.
async fn patiently<T>(what: &str, attempt: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
    wait::retry(PATIENCE, Duration::from_millis(20), what, attempt).await
}
