//! `longspan link …`

use std::time::Duration;

use clap::{Args, Subcommand};
use longspan_api::{
    Delivery, Link, LinkMetrics, LinkRequest, LinkState, ListedOverride, OverrideResult, Transport,
};
use longspan_command::{
    Context, Failure, Outcome, Watch,
    failure::hint,
    fields,
    http::escape,
    output::{self, percent},
    table,
};
use serde_json::Value;

use super::{
    cost::{Cost, tenths},
    overrides::{self, Intent, Ttl, show_change},
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List links with their measurements, one row per direction and network
    ///
    /// STATE is ok, lossy, congested, policed or small_mtu, followed by "overloaded" if paths avoid the link and "tcp"
    /// if it uses the fallback transport. LOSS % covers the last 60 s. CAPACITY is in Mbit/s; ~ marks an estimate below
    /// the configured capacity.
    Ls(Watch),
    /// Show the details of one direction of a link
    Show {
        /// The sending node
        from: String,
        /// The receiving node
        to: String,
        /// The network
        #[arg(long, default_value = "internet")]
        net: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Cordon the links between two nodes or regions so that routes avoid them
    ///
    /// The controller leaves the link out of all route tables. This is not a firewall: a node that has no other
    /// path still tries its connected neighbours as a last resort, also over a cordoned link, and an edge still
    /// sends the streams published there to the relays it is attached to. To keep a room's media out of a country,
    /// use `room policy --residency`. To keep the link in the route tables as a backup, use `link cost --add`.
    ///
    /// A region includes the nodes that join it later.
    Cordon {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        why: Intent,
        #[command(flatten)]
        ttl: Ttl,
        /// Cordon even if that stops running classes
        #[arg(long)]
        force: bool,
    },
    /// Uncordon the links between two nodes or regions so that routes can use them
    Uncordon {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        why: Intent,
    },
    /// Raise or lower the routing cost of the links between two nodes or regions
    Cost {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        cost: Amount,
        #[command(flatten)]
        why: Intent,
        #[command(flatten)]
        ttl: Ttl,
    },
    /// Set the price per GB of the links between two nodes or regions
    ///
    /// The cheapest path within a room's latency budget is chosen.
    Price {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        price: PerGb,
        #[command(flatten)]
        why: Intent,
        #[command(flatten)]
        ttl: Ttl,
    },
}

/// The links from one node or region to another.
#[derive(Debug, Args)]
pub struct Ends {
    /// The sending node or region (region:NAME if a node has the same name)
    from: String,
    /// The receiving node or region
    to: String,
    /// Apply to both directions
    #[arg(long)]
    both: bool,
    /// The network [default: all]
    #[arg(long)]
    net: Option<String>,
}

/// The change of the cost of a link.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Amount {
    /// Add to the measured cost, such as 20ms; at most 10s
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    add: Option<Duration>,
    /// Multiply the measured cost, 0.1 to 100
    #[arg(long, value_name = "NUMBER", value_parser = output::number)]
    factor: Option<f64>,
    /// Use the measured cost again
    #[arg(long)]
    clear: bool,
}

/// The price of a link.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct PerGb {
    /// Price per GB in your currency, 0 to 1000
    #[arg(value_parser = output::number, allow_negative_numbers = true)]
    price: Option<f64>,
    /// Remove the price
    #[arg(long)]
    clear: bool,
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let set = async |ends: Ends, operation, why: Intent, values: LinkRequest, result| {
        let (from, to) = (escape(&ends.from), escape(&ends.to));
        let body = LinkRequest {
            reason: why.reason,
            owner: why.owner.name(),
            dry_run: why.dry_run,
            net: ends.net,
            both: ends.both,
            ..values
        };
        let api = context.api()?;
        let json = api
            .send(&format!("/links/{from}/{to}/{operation}"), &body)
            .await?;
        show_change(context, &json, result)?;
        let is_removal =
            operation != "cordon" && body.added_ms.or(body.factor).or(body.price).is_none();
        if is_removal && let Ok(OverrideResult::Applied(change)) = output::decode(&json) {
            // The change is made, so a failure to list the overrides must not fail the command.
            let all: Vec<ListedOverride> = api.read("/overrides").await.unwrap_or_default();
            for note in all
                .iter()
                .filter_map(|it| remaining(&change.target, body.both, &it.target))
            {
                eprintln!("longspan: warning: {note}");
            }
        }
        Ok(())
    };
    let none = LinkRequest::default();
    match verb {
        Verb::Ls(watch) => context.show("/links", watch, list).await,
        Verb::Show {
            from,
            to,
            net,
            watch,
        } => {
            let api = context.api()?;
            let show = async || {
                let json: Vec<Value> = api.read("/links").await?;
                let links: Vec<Link> = json.iter().map(output::decode).collect::<Outcome<_>>()?;
                let found = &json[find(&links, &from, &to, &net)?];
                output::show(context.format, found, |link| show(link, &links))
            };
            watch.repeat(show).await
        }
        Verb::Cordon {
            ends,
            why,
            ttl,
            force,
        } => {
            let ttl_s = ttl.seconds();
            set(
                ends,
                "cordon",
                why,
                LinkRequest {
                    ttl_s,
                    force,
                    ..none
                },
                "cordoned",
            )
            .await
        }
        Verb::Uncordon { ends, why } => set(ends, "uncordon", why, none, "uncordoned").await,
        Verb::Cost {
            ends, cost, why, ..
        } if cost.clear => set(ends, "cost", why, none, "cleared").await,
        Verb::Cost {
            ends,
            cost,
            why,
            ttl,
        } => {
            let values = LinkRequest {
                added_ms: cost.add.map(|add| add.as_secs_f64() * 1_000.0),
                factor: cost.factor,
                ttl_s: ttl.seconds(),
                ..none
            };
            set(ends, "cost", why, values, "set").await
        }
        Verb::Price {
            ends, price, why, ..
        } if price.clear => set(ends, "price", why, none, "cleared").await,
        Verb::Price {
            ends,
            price,
            why,
            ttl,
        } => {
            let (price, ttl_s) = (price.price, ttl.seconds());
            set(
                ends,
                "price",
                why,
                LinkRequest {
                    price,
                    ttl_s,
                    ..none
                },
                "set",
            )
            .await
        }
    }
}

/// A note on the override of `other`, if it differs from the `removed` one only in its net. Both are targets as the
/// API writes them, such as `cost of link from a to b over leased`.
fn remaining(removed: &str, both: bool, other: &str) -> Option<String> {
    fn parse(target: &str) -> Option<(&str, [&str; 2], Option<&str>)> {
        let (kind, rest) = target.split_once("link from ")?;
        match rest.split(' ').collect::<Vec<_>>()[..] {
            [from, "to", to, "over", net, ..] => Some((kind, [from, to], Some(net))),
            [from, "to", to, ..] => Some((kind, [from, to], None)),
            _ => None,
        }
    }
    let (kind, [from, to], removed_net) = parse(removed)?;
    let (other_kind, ends, net) = parse(other)?;
    let is_same_pair = ends == [from, to] || (both && ends == [to, from]);
    (kind == other_kind && is_same_pair && net != removed_net).then(|| {
        let what = if kind.is_empty() { "cordon of " } else { "" };
        match net {
            Some(net) => format!("the {what}{other} remains; remove it with --net {net}"),
            None => format!("the {what}{other} over all networks remains; remove it without --net"),
        }
    })
}

/// A line on how frames are sent over a link, and why.
pub fn delivery_text(from: &str, to: &str, net: &str, Delivery { mode, why }: &Delivery) -> String {
    format!(
        "{from} → {} uses {mode}: {why}\n",
        output::with_net(to, net)
    )
}

/// A link that has no reported state counts as healthy.
pub fn state(link: &LinkMetrics) -> LinkState {
    link.state.clone().unwrap_or(LinkState::Ok)
}

/// The state with what else is unusual, such as `policed,overloaded`.
fn condition(link: &LinkMetrics) -> Option<String> {
    let overloaded = if link.overloaded { ",overloaded" } else { "" };
    let tcp = if link.transport == Some(Transport::Tcp) {
        ",tcp"
    } else {
        ""
    };
    link.up.then(|| format!("{}{overloaded}{tcp}", state(link)))
}

/// The parts are jitter, repair, hop and added.
fn cost(link: &LinkMetrics) -> Option<Cost<4>> {
    let parts = [
        link.jitter_ms,
        link.repair_ms,
        link.hop_ms,
        link.operator_ms,
    ];
    Some(Cost::new(
        link.cost_ms?,
        parts.map(Option::unwrap_or_default),
    ))
}

fn list(links: Vec<Link>) -> String {
    let rows = links
        .iter()
        .map(|it| (&it.link, cost(&it.link), &it.overrides));
    let table = table! { (link, cost, set) in rows;
        "FROM" => link.from,
        "TO" => link.to,
        "NET" => link.net,
        "UP" => link.up,
        "STATE" => condition(link),
        "RTT MS" => link.rtt_ms.map(tenths),
        "COST MS" => cost.map(|cost| cost.total),
        "DELAY" => cost.map(|cost| cost.delay),
        "JITTER" => cost.map(|cost| cost.parts[0]),
        "REPAIR" => cost.map(|cost| cost.parts[1]),
        "HOP" => cost.map(|cost| cost.parts[2]),
        "ADDED" => cost.map(|cost| cost.parts[3]),
        "LOSS %" => link.loss.map(percent),
        "MBIT/S" => link.rate_mbps,
        "CAPACITY" => match link.effective_mbps() {
            mbps if mbps < link.capacity_mbps => format!("~{mbps:.1}"),
            mbps => output::text(&mbps),
        },
        "PRICE/GB" => link.price,
        "DELIVERY" => link.delivery.as_ref().map(|it| &it.mode),
        "OVERRIDE" => output::join(set.iter().map(|it| overrides::summary(&it.effect, "")), ", "),
    };
    let notes = links.iter().filter_map(|Link { link, .. }| {
        let delivery = link.delivery.as_ref().filter(|it| it.mode != "streams")?;
        Some(delivery_text(&link.from, &link.to, &link.net, delivery))
    });
    match notes.collect::<String>() {
        notes if notes.is_empty() => table,
        notes => format!("{table}\n{notes}"),
    }
}

fn show(
    Link {
        link,
        overrides,
        since_ms,
    }: Link,
    all: &[Link],
) -> String {
    let other_nets = all.iter().map(|it| &it.link);
    let other_nets = other_nets
        .filter(|it| it.from == link.from && it.to == link.to && it.net != link.net)
        .map(|it| format!("{} ({})", it.net, if it.up { "up" } else { "down" }));
    let ms = |ms: Option<f64>| ms.map(|ms| format!("{} ms", tenths(ms)));
    let cost = cost(&link);
    let up = if link.up { "up" } else { "down" };
    let window = if link.state.is_some() {
        " (last 60 s)"
    } else {
        ""
    };
    fields! {
        "From" => link.from,
        "To" => link.to,
        "Network" => link.net,
        "Other networks (--net)" => output::join(other_nets, ", "),
        "State" => format!("{up} since {}", output::utc_time(since_ms)),
        "Condition" => link.up.then(|| state(&link)),
        "Transport" => link.transport,
        "Neighbours" => link.neighbours,
        "RTT" => ms(link.rtt_ms),
        "Baseline RTT" => ms(link.usual_rtt_ms),
        "Cost" => ms(link.cost_ms),
        "  Delay" => ms(cost.map(|cost| cost.delay)),
        "  Jitter" => ms(link.jitter_ms),
        "  Repair" => ms(link.repair_ms),
        "  Hop" => ms(link.hop_ms),
        "  Added" => ms(link.operator_ms),
        "Packet loss" => link.loss.map(|loss| format!("{} %{window}", percent(loss))),
        "Bitrate" => format!("{} Mbit/s", output::text(&link.rate_mbps)),
        "Capacity" => format!("{} Mbit/s", link.capacity_mbps),
        "Estimated capacity" => link.estimated_mbps.map(|mbps| format!("{mbps:.1} Mbit/s")),
        "Near capacity" => link.full,
        "Overloaded" => link.overloaded,
        "Price/GB" => link.price,
        "Delivery" => link.delivery.as_ref().map(|it| format!("{}: {}", it.mode, it.why)),
        "Overrides" => output::join(overrides.iter().map(overrides::details), "; "),
    }
}

/// The position of a link. The error suggests similar names for its ends.
fn find(links: &[Link], from: &str, to: &str, net: &str) -> Outcome<usize> {
    let ends = links
        .iter()
        .map(|it| [&*it.link.from, &*it.link.to, &*it.link.net]);
    ends.clone()
        .position(|it| it == [from, to, net])
        .ok_or_else(|| {
            let near = |name: &str, end: usize| {
                let known = ends.clone().map(|it| it[end]);
                match known.clone().any(|known| known == name) {
                    true => String::new(),
                    false => hint(name, known),
                }
            };
            let near = near(from, 0) + &near(to, 1);
            Failure::not_found(format!(
                "no link from {from} to {to} over {net}{near}; see longspan link ls"
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_that_remains_on_another_net_is_named() {
        let (all, leased) = ("link from a to b", "link from a to b over leased");
        assert_eq!(
            remaining(all, false, leased).as_deref(),
            Some("the cordon of link from a to b over leased remains; remove it with --net leased")
        );
        assert!(remaining(leased, false, all).is_some_and(|it| it.ends_with("without --net")));
        assert!(remaining("link from b to a (both directions)", true, leased).is_some());
        for removed in [
            "link from b to a",
            "cost of link from a to b",
            "link from a to c",
        ] {
            assert_eq!(remaining(removed, false, leased), None, "{removed}");
        }
    }
}
