//! `longspan report`

use longspan_api::{
    AuditRecord, Classes, EventHeader, FaultyLink, Problem, Severity, text::with_net,
};
use longspan_clock::unix_ms;
use longspan_command::{Context, Outcome, output, table};
use serde::Deserialize;
use serde_json::json;

use super::{
    changes::with_query, class_quality, event_text::describe, printable, problems, usage::Period,
};

/// The most problems, changes and classes.
const LIMIT: usize = 1_000;
const DAY_MS: u64 = 86_400_000;
/// The kinds of objects in the audit log whose changes affect the backbone.
const OPERATED: [&str; 6] = ["override", "node", "tariff", "store", "group", "version"];

/// Report what went wrong in a period, by default in the last 24 hours
///
/// Lists the problems with their classes and their links' figures, a timeline with the operators' changes, and the classes
/// that have ended impaired.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    period: Period,
}

#[derive(Deserialize)]
struct Report {
    problems: Vec<Problem>,
    changes: Vec<AuditRecord>,
    impaired: Classes,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let (api, [from, to]) = (context.api()?, options.period.parameters());
    let end_ms = to
        .as_ref()
        .and_then(|ms| ms.parse().ok())
        .unwrap_or_else(unix_ms);
    let from = from.unwrap_or_else(|| end_ms.saturating_sub(DAY_MS).to_string());
    let limit = LIMIT.to_string();
    let get = async |route: &str, filter: (&str, Option<&str>)| {
        let query = [
            ("from_ms", Some(&*from)),
            ("to_ms", to.as_deref()),
            ("limit", Some(&*limit)),
            filter,
        ];
        api.get(&with_query(route, &query)).await
    };
    let mut changes = Vec::<AuditRecord>::new();
    for object in OPERATED {
        changes.extend(output::decode::<Vec<_>>(
            &get("/audit", ("action", Some(object))).await?,
        )?);
    }
    let report = json!({
        "problems": get("/problems/history", ("after", None)).await?,
        "changes": changes,
        "impaired": get("/classes", ("impaired", Some("true"))).await?,
    });
    let whole = printable::check_whole(&report["impaired"], &["missing"]);
    printable::show(context.format, report, text).and(whole)
}

fn text(mut report: Report) -> String {
    report
        .problems
        .sort_by_key(|it| (it.severity.rank(), it.since_ms));
    let is_cut = report.problems.len() >= LIMIT || report.impaired.next.is_some();
    let cut = if is_cut {
        "The period has more than is listed; choose a shorter one.\n\n"
    } else {
        ""
    };
    let problems = String::from_iter(report.problems.iter().map(|problem| {
        let links = Vec::from_iter(
            problem
                .links
                .iter()
                .map(|link| ("Link", Some(figures(link)))),
        );
        problems::with_details(problem, &links)
    }));
    let timeline = timeline(&report);
    let classes = match report.impaired.classes.is_empty() {
        true => String::new(),
        false => class_quality::list(report.impaired),
    };
    let sections = [
        ("Problems", problems),
        ("Timeline", timeline),
        ("Impaired classes", classes),
    ];
    let sections = sections.map(|(title, text)| {
        format!(
            "{title}\n{}",
            if text.is_empty() { "None.\n" } else { &text }
        )
    });
    format!("{cut}{}", sections.join("\n"))
}

fn figures(link: &FaultyLink) -> String {
    let usual = link
        .usual_rtt_ms
        .map(|ms| format!(" (usually {ms:.0})"))
        .unwrap_or_default();
    let figures = [
        link.is_down.then(|| "down".to_owned()),
        link.loss
            .filter(|loss| *loss > 0.0)
            .map(|loss| format!("loss up to {} %", output::percent(loss))),
        link.rtt_ms
            .map(|ms| format!("round trip up to {ms:.0} ms{usual}")),
        link.estimated_mbps
            .map(|mbps| format!("capacity down to {mbps:.1} Mbit/s")),
    ];
    let name = with_net(&format!("{} → {}", link.from, link.to), &link.net);
    format!(
        "{name}: {}",
        output::join(figures.into_iter().flatten(), ", ")
    )
}

/// Without the notes that have hurt nobody.
fn timeline(report: &Report) -> String {
    let mut rows = Vec::new();
    for it in report
        .problems
        .iter()
        .filter(|it| it.severity != Severity::Info || it.classes > 0)
    {
        rows.push((
            it.since_ms,
            it.severity.to_string(),
            format!("{}: {}", it.object, it.message),
        ));
        rows.extend(
            it.ended_ms
                .map(|ms| (ms, "ended".to_owned(), it.object.clone())),
        );
    }
    for record in &report.changes {
        let kind = || {
            output::decode::<EventHeader>(&record.what)
                .unwrap_or_default()
                .t
        };
        let described = output::decode(&record.what).ok().map(describe);
        let what = described.map_or_else(kind, |(object, what)| format!("{object}: {what}"));
        rows.push((record.at_ms, record.actor.clone(), what));
    }
    rows.sort();
    match rows.is_empty() {
        true => String::new(),
        false => table! { row in &rows;
            "TIME" => output::utc_time(row.0),
            "WHO" => row.1,
            "WHAT" => row.2,
        },
    }
}
