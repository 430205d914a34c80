//! `longspan link …`

use std::time::Duration;

use clap::{Args, Subcommand};
use longspan_command::{
    Context, Failure, Format, Outcome, Watch, failure::hint, http::escape, output,
};
use serde_json::Value;

use super::{
    cost::{Cost, tenths},
    overrides::{Reason, Ttl, override_value, print_change},
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// All links as they are measured, each direction by itself
    Ls(Watch),
    /// One direction of a link
    Show {
        /// The sending node
        from: String,
        /// The receiving node
        to: String,
        /// Over which net
        #[arg(long, default_value = "internet")]
        net: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// No path takes a link any more, in this direction
    ///
    /// It is avoided even where nothing else reaches: whoever depends on it gets nothing. The other
    /// direction is a cordon of its own. To make a link the last resort instead: `link cost --add`.
    ///
    /// It does not keep an edge from sending what is published there to the relays it is attached to.
    Cordon {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        why: Reason,
        #[command(flatten)]
        ttl: Ttl,
    },
    /// Takes a cordon back
    Uncordon {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        why: Reason,
    },
    /// Makes a link cost more (or less) than is measured, in this direction
    Cost {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        cost: Amount,
        #[command(flatten)]
        why: Reason,
        #[command(flatten)]
        ttl: Ttl,
    },
    /// Says what a GB over a link costs, in this direction: within a room's latency budget the
    /// cheapest path wins
    Price {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        price: PerGb,
        #[command(flatten)]
        why: Reason,
        #[command(flatten)]
        ttl: Ttl,
    },
}

/// A link, in one direction.
#[derive(Debug, Args)]
pub struct Ends {
    /// The sending node
    from: String,
    /// The receiving node
    to: String,
    /// Over which net; all if it is not told
    #[arg(long)]
    net: Option<String>,
}

/// The change of the cost of a link.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Amount {
    /// Added to what is measured, such as 20ms; at most 10s
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    add: Option<Duration>,
    /// Multiplies what is measured, 0.1 to 100
    #[arg(long, value_name = "NUMBER", value_parser = output::number)]
    factor: Option<f64>,
    /// As it is measured
    #[arg(long)]
    clear: bool,
}

/// The price of a link.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct PerGb {
    /// Of a GB, in your currency, 0 to 1000
    #[arg(value_parser = output::number, allow_negative_numbers = true)]
    price: Option<f64>,
    /// Nothing, as if none had ever been said
    #[arg(long)]
    clear: bool,
}

impl Ends {
    fn path(&self, verb: &str) -> String {
        format!("/links/{}/{}/{verb}", escape(&self.from), escape(&self.to))
    }

    fn add_to(&self, body: &mut Value) {
        if let Some(net) = &self.net {
            body["net"] = net.as_str().into();
        }
    }
}

/// A line on how frames cross a link, and why; `None` if its sender has not said.
pub(super) fn delivery_text(from: &Value, to: &Value, delivery: &Value) -> Option<String> {
    let [from, to, mode, why] = [from, to, &delivery["mode"], &delivery["why"]].map(Value::as_str);
    Some(format!("{} to {}: {}, as {}\n", from?, to?, mode?, why?))
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    let post = async |ends: &Ends, verb: &str, mut body: Value| {
        ends.add_to(&mut body);
        api.post(&ends.path(verb), &body).await
    };
    let links = async || Outcome::Ok(output::items(api.get("/links").await?));
    match verb {
        Verb::Ls(watch) => {
            let columns = [
                ("FROM", "/from"),
                ("TO", "/to"),
                ("NET", "/net"),
                ("UP", "/up"),
                ("RTT MS", "/rtt_ms"),
                ("COST MS", "/cost"),
                ("DELAY", "/delay"),
                ("JITTER", "/jitter"),
                ("REPAIR", "/repair"),
                ("HOP", "/hop"),
                ("ADDED", "/added"),
                ("LOSS", "/loss"),
                ("MBIT/S", "/rate_mbps"),
                ("OF", "/capacity_mbps"),
                ("A GB", "/price"),
                ("DELIVERY", "/delivery/mode"),
                ("ASKED", "/asked"),
            ];
            let show = async || {
                let mut links = links().await?;
                if context.format == Format::Table {
                    links.iter_mut().for_each(add_cells);
                }
                output::list(context.format, &links, &columns)?;
                let reason =
                    |link: &Value| delivery_text(&link["from"], &link["to"], &link["delivery"]);
                let repaired = links
                    .iter()
                    .filter(|link| link["delivery"]["mode"] != "streams");
                let reasons: String = repaired.filter_map(reason).collect();
                if context.format == Format::Table && !reasons.is_empty() {
                    output::print(&format!("\n{reasons}"))?;
                }
                Ok(())
            };
            watch.repeat(show).await
        }
        Verb::Show {
            from,
            to,
            net,
            watch,
        } => {
            let show = async || {
                let links = links().await?;
                let found = links.iter().find(|link| {
                    link["from"] == from.as_str()
                        && link["to"] == to.as_str()
                        && link["net"].as_str().unwrap_or("internet") == net
                });
                match found {
                    Some(link) => output::object(context.format, link),
                    None => Err(link_not_found(&links, &from, &to, &net)),
                }
            };
            watch.repeat(show).await
        }
        Verb::Cordon { ends, why, ttl } => {
            let mut body = why.body();
            ttl.add_to(&mut body);
            let answer = post(&ends, "cordon", body).await?;
            print_change(context.format, &answer, "cordoned")
        }
        Verb::Uncordon { ends, why } => {
            let answer = post(&ends, "uncordon", why.body()).await?;
            print_change(context.format, &answer, "not cordoned")
        }
        Verb::Cost {
            ends,
            cost,
            why,
            ttl,
        } => {
            let mut body = why.body();
            if let Some(add) = cost.add {
                body["added_ms"] = (add.as_secs_f64() * 1_000.0).into();
            }
            if let Some(factor) = cost.factor {
                body["factor"] = factor.into();
            }
            if !cost.clear {
                ttl.add_to(&mut body);
            }
            let text = if cost.clear { "as measured" } else { "changed" };
            print_change(context.format, &post(&ends, "cost", body).await?, text)
        }
        Verb::Price {
            ends,
            price,
            why,
            ttl,
        } => {
            let mut body = why.body();
            if let Some(price) = price.price {
                body["price"] = price.into();
                ttl.add_to(&mut body);
            }
            let text = if price.clear { "none" } else { "changed" };
            print_change(context.format, &post(&ends, "price", body).await?, text)
        }
    }
}

/// Adds what the table shows: the parts of the cost, and what operators asked for.
fn add_cells(link: &mut Value) {
    let part = |name: &str| link[name].as_f64();
    if let Some(total) = part("cost_ms") {
        let parts = ["jitter_ms", "repair_ms", "hop_ms", "operator_ms"];
        let cost = Cost::new(total, parts.map(|name| part(name).unwrap_or_default()));
        link["rtt_ms"] = part("rtt_ms").map(tenths).into();
        link["cost"] = cost.total.into();
        link["delay"] = cost.delay.into();
        for (name, part) in ["jitter", "repair", "hop", "added"].iter().zip(cost.parts) {
            link[*name] = part.into();
        }
    }
    let asked = link["overrides"].as_array().into_iter().flatten();
    let text = |asked: &Value| match override_value(asked) {
        value if value.is_empty() => asked["kind"].clone(),
        value => value.into(),
    };
    link["asked"] = asked.map(text).collect();
}

/// The error for an unknown link, with suggestions for its ends.
fn link_not_found(links: &[Value], from: &str, to: &str, net: &str) -> Failure {
    let known = |end: &'static str| links.iter().filter_map(move |link| link[end].as_str());
    let unknown = |name: &str, end: &'static str| match known(end).any(|known| known == name) {
        true => String::new(),
        false => hint(name, known(end)),
    };
    let near = format!("{}{}", unknown(from, "from"), unknown(to, "to"));
    Failure::not_found(format!(
        "no link from {from} to {to} over {net}{near}; longspan link ls lists all"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unknown_link_has_a_suggestion() {
        let links = [json!({"from": "hk-relay-1", "to": "sg-relay-1", "net": "internet"})];
        let message = link_not_found(&links, "hk-relay-1", "sg-rely-1", "internet").to_string();
        assert!(message.contains("did you mean sg-relay-1?"), "{message}");
        let message = link_not_found(&links, "hk-relay-1", "sg-relay-1", "leased").to_string();
        assert!(!message.contains("did you mean"), "{message}");
    }
}
