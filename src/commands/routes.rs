//! `longspan route …`

use clap::Subcommand;
use longspan_command::{Context, Format, Outcome, Watch, http::escape, output};
use serde_json::{Value, json};

use super::{
    cost::Cost,
    overrides::{Reason, Ttl, print_change},
};

/// How many ruled out paths are shown.
const MAX_RULED_OUT: usize = 4;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// One node's route table: the ways by which it gets what comes from each relay
    Table {
        /// Whose
        node: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Pins the path by which a node gets what comes from a relay: frames go from TO to FROM
    Pin {
        /// Who gets it: an edge or a relay
        from: String,
        /// The relay it comes from
        to: String,
        /// The relays between, the one next to FROM first; without it, the direct link
        #[arg(long, value_name = "RELAY,…", value_delimiter = ',')]
        via: Vec<String>,
        #[command(flatten)]
        why: Reason,
        #[command(flatten)]
        ttl: Ttl,
    },
    /// Takes a pin back
    Unpin {
        /// Who gets it, as it was pinned
        from: String,
        /// The relay it comes from
        to: String,
        #[command(flatten)]
        why: Reason,
    },
    /// Why a room's streams take the way they take: candidates, their cost, why not the others
    Explain {
        /// The room
        room: String,
        /// Seen from this edge, or from the edge of this region
        #[arg(long, value_name = "EDGE|REGION")]
        from: String,
        /// Whose room it is
        #[arg(long, default_value = "default")]
        tenant: String,
        #[command(flatten)]
        watch: Watch,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Table { node, watch } => {
            let path = format!("/routes/table?node={}", escape(&node));
            let show = async || table(&api.get(&path).await?, context.format);
            watch.repeat(show).await
        }
        Verb::Pin {
            from,
            to,
            via,
            why,
            ttl,
        } => {
            let mut body = why.body();
            ttl.add_to(&mut body);
            body["from"] = from.into();
            body["to"] = to.into();
            body["via"] = via.into();
            print_change(
                context.format,
                &api.post("/routes/pin", &body).await?,
                "pinned",
            )
        }
        Verb::Unpin { from, to, why } => {
            let mut body = why.body();
            body["from"] = from.into();
            body["to"] = to.into();
            let answer = api.post("/routes/unpin", &body).await?;
            print_change(context.format, &answer, "not pinned")
        }
        Verb::Explain {
            room,
            from,
            tenant,
            watch,
        } => {
            let (room, from, tenant) = (escape(&room), escape(&from), escape(&tenant));
            let path = format!("/routes/explain?room={room}&from={from}&tenant={tenant}");
            let show = async || explain(&api.get(&path).await?, context.format);
            watch.repeat(show).await
        }
    }
}

fn table(answer: &Value, format: Format) -> Outcome {
    if format == Format::Json {
        return output::json(answer);
    }
    output::print(&format!(
        "{}, table {}\n\n",
        output::cell(answer.get("node")),
        output::cell(answer.get("version"))
    ))?;
    let routes = answer["routes"].as_object().into_iter().flatten();
    let rows: Vec<Value> = routes
        .flat_map(|(from, paths)| {
            let paths = paths.as_array().into_iter().flatten();
            paths.map(move |path| {
                let frames = output::frame_path(&path["nodes"], &answer["node"]);
                json!({ "origin": from, "cost": path["cost_ms"], "way": frames })
            })
        })
        .collect();
    output::list(
        format,
        &rows,
        &[("FROM", "/origin"), ("COST MS", "/cost"), ("WAY", "/way")],
    )
}

/// The columns of a candidate.
const CANDIDATE: &[output::Column] = &[
    ("RANK", "/rank"),
    ("COST MS", "/cost"),
    ("DELAY", "/delay"),
    ("JITTER", "/jitter"),
    ("REPAIR", "/repair"),
    ("HOPS", "/hops"),
    ("ASKED", "/asked"),
    ("STANDBY", "/standby"),
    ("A GB", "/price"),
    ("WAY", "/way"),
    ("NOT TAKEN", "/not_taken"),
];

fn explain(answer: &Value, format: Format) -> Outcome {
    if format == Format::Json {
        return output::json(answer);
    }
    let streams = answer["streams"].as_array().map_or(&[][..], Vec::as_slice);
    if streams.is_empty() {
        let room = output::cell(answer.get("room"));
        return output::print(&format!("nobody publishes in {room}\n"));
    }
    for stream in streams {
        let why = &stream["why"];
        output::print(&format!(
            "{}: from {} to {}\n\n",
            output::cell(stream.get("stream")),
            output::cell(why.get("origin")),
            output::cell(why.get("from"))
        ))?;
        let candidates = why["candidates"].as_array().into_iter().flatten();
        let rows: Vec<Value> = candidates.map(|c| candidate(c, &why["from"])).collect();
        if rows.is_empty() {
            output::print("no way is left between them\n")?;
        } else {
            output::list(format, &rows, CANDIDATE)?;
        }
        output::print(&deliveries(why))?;
        output::print(&ruled_out(why))?;
        for change in why["moves"].as_array().into_iter().flatten() {
            output::print(&path_change_text(change))?;
        }
        output::print("\n")?;
    }
    Ok(())
}

/// Describes how frames cross each link of the best path, from the origin on.
fn deliveries(why: &Value) -> String {
    let links = why["candidates"][0]["legs"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    let line = |(at, link): (usize, &Value)| {
        let to = at
            .checked_sub(1)
            .map_or(&why["from"], |before| &links[before]["node"]);
        super::links::delivery_text(&link["node"], to, &link["delivery"])
    };
    links.iter().enumerate().rev().filter_map(line).collect()
}

/// Describes a path change.
fn path_change_text(change: &Value) -> String {
    let path = |nodes: &str| output::frame_path(&change[nodes], &change["from"]);
    format!(
        "{} moved from {} to {}: {}\n",
        output::utc_time(change["at_ms"].as_u64().unwrap_or_default()),
        path("before"),
        path("after"),
        output::cell(change.get("reason"))
    )
}

/// Describes ignored pins and faster paths that are ruled out, with the reasons.
fn ruled_out(why: &Value) -> String {
    let all = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let pins = all(&why["passed_over_pins"]).into_iter();
    let pins = pins.map(|pin| format!("{}\n", output::cell(Some(&pin))));
    let paths = all(&why["ruled_out"]).into_iter().map(|path| {
        let because = all(&path["because"]);
        let because: Vec<&str> = because.iter().filter_map(Value::as_str).collect();
        format!(
            "ruled out: {}, {} ms: {}\n",
            output::frame_path(&path["nodes"], &why["from"]),
            output::cell(path.get("cost_ms")),
            because.join("; ")
        )
    });
    let mut lines: Vec<String> = pins.chain(paths).collect();
    let more = lines.len().saturating_sub(MAX_RULED_OUT);
    if more > 0 {
        lines.truncate(MAX_RULED_OUT);
        lines.push(format!("and {more} more, all of them with -o json\n"));
    }
    lines.concat()
}

/// A table row for a candidate. Jitters of links are added in quadrature, so the whole path's is told.
fn candidate(candidate: &Value, receiver: &Value) -> Value {
    let sum = |term: &str| -> f64 {
        let links = candidate["legs"].as_array().into_iter().flatten();
        links.filter_map(|link| link[term].as_f64()).sum()
    };
    let own = |part: &str| candidate[part].as_f64().unwrap_or_default();
    let cost = Cost::new(
        own("cost_ms"),
        [
            own("jitter_ms"),
            sum("repair_ms"),
            sum("hop_ms"),
            own("operator_ms"),
            own("standby_ms"),
        ],
    );
    let [jitter, repair, hops, asked, standby] = cost.parts;
    json!({
        "rank": candidate["rank"],
        "cost": cost.total,
        "delay": cost.delay,
        "jitter": jitter,
        "repair": repair,
        "hops": hops,
        "asked": asked,
        "standby": standby,
        "price": sum("price"),
        "way": output::frame_path(&candidate["nodes"], receiver),
        "not_taken": candidate["not_taken"],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ruled_out_paths_are_listed_up_to_a_limit() {
        let path = json!({
            "nodes": ["b", "d"], "cost_ms": 21.0,
            "because": ["b is cordoned", "the link from d to b over internet is cordoned"],
        });
        let mut why = json!({
            "from": "a",
            "passed_over_pins": ["the pin d → c → a is passed over: c is draining; no path may cross it"],
            "ruled_out": [path],
        });
        let expected = "the pin d → c → a is passed over: c is draining; no path may cross it\n\
            ruled out: d → b → a, 21 ms: b is cordoned; the link from d to b over internet is cordoned\n";
        assert_eq!(ruled_out(&why), expected);
        why["ruled_out"] = vec![path; 6].into();
        let text = ruled_out(&why);
        assert_eq!(text.lines().count(), 5);
        assert!(text.starts_with(expected), "{text}");
        assert!(
            text.ends_with("\nand 3 more, all of them with -o json\n"),
            "{text}"
        );
        assert_eq!(ruled_out(&json!({})), "");
    }

    #[test]
    fn costs_are_summed_over_the_links() {
        let path = json!({
            "rank": "backup", "cost_ms": 548.74, "jitter_ms": 2.74, "operator_ms": 500.0, "standby_ms": 20.0,
            "nodes": ["a", "b"], "not_taken": null,
            "legs": [
                {"jitter_ms": 1.0, "hop_ms": 0.5, "price": 0.25},
                {"jitter_ms": 2.5, "hop_ms": 0.5, "price": 0.5},
            ],
        });
        let row = candidate(&path, &json!("c"));
        assert_eq!((&row["cost"], &row["delay"]), (&json!(548.7), &json!(25.0)));
        assert_eq!((&row["jitter"], &row["hops"]), (&json!(2.7), &json!(1.0)));
        assert_eq!(
            (&row["asked"], &row["standby"]),
            (&json!(500.0), &json!(20.0))
        );
        assert_eq!(row["repair"], 0.0);
        assert_eq!(row["price"], 0.75);
        assert_eq!(row["way"], "b → a → c");
    }

    #[test]
    fn a_path_change_has_its_time() {
        let change = json!({
            "at_ms": 951_782_400_000_u64, "from": "c", "before": ["a", "b"], "after": [],
            "reason": "no path is left",
        });
        assert_eq!(
            path_change_text(&change),
            "2000-02-29T00:00:00Z moved from b → a → c to nothing: no path is left\n"
        );
    }
}
