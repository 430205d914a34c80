//! `longspan lab link …`.

use std::time::Duration;

use clap::{Args, Subcommand};
use longspan_lab::{
    wan::{Loss, Profile},
    world::{Change, Effect},
};
use longspan_proto::ids::Net;
use serde_json::{Value, json};

use super::{client::control, print_result};
use crate::{
    Context, Failure, Format, Outcome, Watch, failure::hint, local::network::profile_file, output,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List links in each direction and their active faults
    Ls(Watch),
    /// Cut a link so that it drops all packets
    Cut(Ends),
    /// Remove a fault from a link
    Restore(Ends),
    /// Change a link's delay, packet loss or bandwidth
    Degrade(Degrade),
}

/// The two ends of a link.
#[derive(Debug, Args)]
pub struct Ends {
    /// A region, a zone (REGION/ZONE) or a node
    from: String,
    /// A region, a zone (REGION/ZONE) or a node
    to: String,
    /// Affect only the direction from FROM to TO
    #[arg(long)]
    one_way: bool,
    /// Affect only this network (default: all networks)
    #[arg(long)]
    net: Option<Net>,
}

/// What to change. Each call replaces the changes of the one before.
#[derive(Debug, Args)]
pub struct Degrade {
    #[command(flatten)]
    ends: Ends,
    /// One-way delay, such as 300ms; replaces the delay from the matrix
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    delay: Option<Duration>,
    /// Extra delay added to the one-way delay
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    extra: Option<Duration>,
    /// Packet loss, such as 15%
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    loss: Option<f64>,
    /// Mean length of a loss burst, in packets; 1 means independent losses
    #[arg(long, value_name = "PACKETS", requires = "loss", default_value_t = 4.0)]
    burst: f64,
    /// Bandwidth limit in Mbit/s, with a 100 ms queue
    #[arg(long, value_name = "MBIT")]
    rate: Option<f64>,
    /// Network profile: clean, internet, china-inbound, brownout, blackhole, or a TOML file
    #[arg(long, value_name = "NAME|FILE")]
    profile: Option<String>,
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let control = control(context)?;
    let (ends, fault, text) = match verb {
        Verb::Ls(watch) => {
            let show = async || ls(&control.get("/links").await?, context.format);
            return watch.repeat(show).await;
        }
        Verb::Cut(ends) => {
            let cut = Effect {
                profile: Some(Profile::blackhole()),
                ..Effect::default()
            };
            (ends, Some(cut), "cut")
        }
        Verb::Restore(ends) => (ends, None, "restored"),
        Verb::Degrade(degrade) => {
            let effect = degrade.effect()?;
            (degrade.ends, Some(effect), "degraded")
        }
    };
    let arrow = if ends.one_way { "→" } else { "↔" };
    let over = ends
        .net
        .as_ref()
        .map_or(String::new(), |net| format!(" ({net})"));
    let text = format!("{} {arrow} {}{over}: {text}\n", ends.from, ends.to);
    let change = Change {
        from: ends.from,
        to: ends.to,
        net: ends.net,
        one_way: ends.one_way,
        fault,
    };
    let change = serde_json::to_value(change).map_err(Failure::failed)?;
    print_result(context, &control.post("/links", &change).await?, &text)
}

impl Degrade {
    fn effect(&self) -> Outcome<Effect> {
        let profile = match &self.profile {
            None => None,
            Some(text) => Some(match profile_file("--profile", text)? {
                Some(profile) => profile,
                None => Profile::named(text).map_err(|error| {
                    Failure::usage(format!("--profile: {error}{}", hint(text, Profile::NAMES)))
                })?,
            }),
        };
        let ms = |duration: Duration| duration.as_secs_f64() * 1_000.0;
        let effect = Effect {
            profile,
            delay_ms: self.delay.map(ms),
            extra_ms: self.extra.map(ms),
            loss: self.loss.map(|mean| match mean {
                1.0 => Loss::All,
                mean if self.burst <= 1.0 => Loss::Bernoulli { mean },
                mean => Loss::GilbertElliott {
                    mean,
                    burst: self.burst,
                },
            }),
            rate_bits: self.rate.map(|mbit| (mbit * 1e6) as u64),
        };
        let nothing = effect.profile.is_none()
            && effect.delay_ms.is_none()
            && effect.extra_ms.is_none()
            && effect.loss.is_none()
            && effect.rate_bits.is_none();
        if nothing {
            return Err(Failure::usage(
                "degrade requires at least one of --delay, --extra, --loss, --rate, --profile",
            ));
        }
        Ok(effect)
    }
}

fn ls(world: &Value, format: Format) -> Outcome {
    if format == Format::Json {
        return output::json(world);
    }
    // A fault has only the properties that it changes. The others are empty in its row.
    let describe = |kind: &str, link: &Value| {
        let effect = if kind == "fault" {
            &link["effect"]
        } else {
            link
        };
        let profile = &effect["profile"];
        let number = |value: &Value| value.as_f64();
        let delays = [
            number(&effect["one_way_ms"]).or(number(&effect["delay_ms"])),
            number(&effect["extra_ms"]),
            number(&profile["extra_delay_ms"]).filter(|ms| *ms > 0.0),
        ];
        let delay = delays.into_iter().flatten().reduce(|sum, ms| sum + ms);
        let own_loss = &effect["loss"];
        let loss = if own_loss.is_null() {
            &profile["loss"]
        } else {
            own_loss
        };
        let bits = number(&effect["rate_bits"]).or(number(&profile["rate"]["bits_per_s"]));
        json!({
            "kind": kind,
            "from": link["from"],
            "to": link["to"],
            "net": link["net"],
            "delay": delay,
            "jitter": profile["jitter"]["kind"],
            "loss": match loss["kind"].as_str() {
                Some("none") => json!(0),
                None if kind == "link" => json!(0),
                None => Value::Null,
                Some("all") => json!(1),
                Some("ramps") => loss["peak"].clone(),
                Some(_) => loss["mean"].clone(),
            },
            "mbit": bits.map(|bits| bits / 1e6),
        })
    };
    let list = |name: &str| world[name].as_array().cloned().unwrap_or_default();
    let faults = list("faults");
    let mut rows: Vec<Value> = faults
        .iter()
        .map(|fault| describe("fault", fault))
        .collect();
    rows.extend(list("links").iter().map(|link| describe("link", link)));
    for row in &mut rows {
        if let Some(loss) = row["loss"].as_f64() {
            row["loss"] = format!("{:.1}", 100.0 * loss).into();
        }
    }
    output::list(
        format,
        &rows,
        &[
            ("KIND", "/kind"),
            ("FROM", "/from"),
            ("TO", "/to"),
            ("NET", "/net"),
            ("DELAY MS", "/delay"),
            ("JITTER", "/jitter"),
            ("LOSS %", "/loss"),
            ("MBIT/S", "/mbit"),
        ],
    )
}

fn percent(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('%').unwrap_or(text);
    match number.parse::<f64>() {
        Ok(percent) if (0.0..=100.0).contains(&percent) => Ok(percent / 100.0),
        _ => Err("must be a percentage from 0 to 100".to_owned()),
    }
}
