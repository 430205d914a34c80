//! `longspan tariff …`

use clap::Subcommand;
use longspan_api::{NetSpending, RemoveTariffRequest, Spending, TariffRequest};
use longspan_command::{Context, Outcome, Watch, http::escape, output, table};

use super::changes::Audit;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List the tariffs, this month's spending, and the saving against the most expensive network
    Ls(Watch),
    /// Set a network's price, committed rate or budget
    ///
    /// Each track then takes the cheapest path that delivers it on time. Settings that you omit keep their values, and 0
    /// removes one.
    #[command(group(clap::ArgGroup::new("terms").required(true).multiple(true)))]
    Set {
        /// The network, such as internet or leased
        net: String,
        /// Price per GB between regions in your currency, up to 1000; `link price` takes precedence
        #[arg(long, value_name = "PER_GB", value_parser = output::number, group = "terms", allow_negative_numbers = true)]
        price: Option<f64>,
        /// Bitrate that is paid for already, summed over the links that have a price
        #[arg(long, value_name = "N", value_parser = output::number, group = "terms", allow_negative_numbers = true)]
        committed_mbps: Option<f64>,
        /// Budget of a calendar month (UTC) in your currency
        #[arg(long, value_name = "AMOUNT", value_parser = output::number, group = "terms", allow_negative_numbers = true)]
        budget: Option<f64>,
        /// Set it even if no link is on this network yet
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        audit: Audit,
    },
    /// Remove a network's tariff; the prices of single links stay
    Rm {
        /// The network
        net: String,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let path = |net: &str| format!("/tariffs/{}", escape(net));
    match verb {
        Verb::Ls(watch) => context.show("/tariffs", watch, list).await,
        Verb::Set {
            net,
            price,
            committed_mbps,
            budget,
            force,
            audit,
        } => {
            let body = TariffRequest {
                price,
                committed_mbps,
                budget,
                force,
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let json = context.api()?.send(&path(&net), &body).await?;
            output::show(context.format, &json, |it| nets(&[it]))
        }
        Verb::Rm { net, audit } => {
            let body = RemoveTariffRequest {
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let json = context
                .api()?
                .send(&(path(&net) + "/remove"), &body)
                .await?;
            output::show(context.format, &json, |it: NetSpending| {
                format!("The tariff of {} is removed.\n", it.net)
            })
        }
    }
}

fn list(month: Spending) -> String {
    if month.nets.is_empty() {
        return "No network has a tariff. Set one with: longspan tariff set internet --price 0.15\n".to_owned();
    }
    let mut text = format!(
        "{}\nSpent this month (UTC): {}\n",
        nets(&month.nets),
        amount(month.spent)
    );
    if let Some((net, alone)) = month
        .premium_net
        .zip(month.premium_only.filter(|it| *it > 0.0))
    {
        let saved = 100.0 * (1.0 - month.spent / alone);
        text += &format!("With {net} only: {}; saved: {saved:.0} %\n", amount(alone));
    }
    text
}

fn nets(nets: &[NetSpending]) -> String {
    let rows = table! { it in nets;
        "NET" => it.net,
        "PRICE/GB" => it.price,
        "COMMITTED MBIT/S" => it.committed_mbps,
        "GB" => format!("{:.3}", it.priced_bytes as f64 / 1e9),
        "SPENT" => amount(it.spent),
        "PROJECTED" => amount(it.projected),
        "BUDGET" => it.budget,
        "STATE" => it.state,
    };
    let warnings = nets
        .iter()
        .filter_map(|it| Some(format!("{}: {}\n", it.net, it.warning.as_ref()?)));
    format!("{rows}{}", warnings.collect::<String>())
}

/// Money with two decimals, or four if it is below 1.
pub fn amount(amount: f64) -> String {
    match amount > 0.0 && amount < 1.0 {
        true => format!("{amount:.4}"),
        false => format!("{amount:.2}"),
    }
}
