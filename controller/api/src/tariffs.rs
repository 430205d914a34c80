//! Tariffs of networks, and this month's spending.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Names a network.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct NetPath {
    /// The network.
    pub net: String,
}

/// Changes a network's tariff. Omitted settings keep their values, and 0 removes one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TariffRequest {
    /// The price per GB on its links between regions, in your currency, up to 1000.
    pub price: Option<f64>,
    /// The bitrate that is paid for already, summed over its links that have a price.
    pub committed_mbps: Option<f64>,
    /// The budget of a calendar month (UTC), in your currency.
    pub budget: Option<f64>,
    /// Set it even if no node is on this network.
    pub force: bool,
    /// The reason for the audit log.
    pub reason: Option<String>,
    /// Who makes the change.
    pub owner: Option<String>,
}

/// Removes a tariff.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveTariffRequest {
    /// The reason for the audit log.
    pub reason: Option<String>,
    /// Who makes the change.
    pub owner: Option<String>,
}

/// The tariffs, and what this calendar month (UTC) has cost so far. Amounts are in the operator's currency.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Spending {
    /// The start of the month, Unix ms.
    pub from_ms: u64,
    /// The networks that have a tariff or have cost something.
    pub nets: Vec<NetSpending>,
    /// The sum over all networks.
    pub spent: f64,
    /// The network with the highest price per GB. Null unless at least two have a tariff.
    pub premium_net: Option<String>,
    /// What the month would have cost with that network wherever it links the same regions, without FEC.
    pub premium_only: Option<f64>,
}

/// A network's tariff and spending.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NetSpending {
    /// The network.
    pub net: String,
    /// The price per GB on its links between regions.
    pub price: Option<f64>,
    /// The bitrate that is paid for already.
    pub committed_mbps: Option<f64>,
    /// The monthly budget.
    pub budget: Option<f64>,
    /// Bytes on its links that have a price, with FEC.
    pub priced_bytes: u64,
    /// Their cost, without the fee for the committed rate.
    pub spent: f64,
    /// The cost at the end of the month, at the average pace so far.
    pub projected: f64,
    /// The state of the budget.
    pub state: BudgetState,
    /// What that means, unless the state is `ok`.
    pub warning: Option<String>,
}

string_enum! {
    /// The state of a network's budget.
    BudgetState {
        /// It suffices, or there is none.
        Ok = "ok",
        /// It may not last the month. Routing is not affected yet.
        AtRisk = "at_risk",
        /// The video of some rooms avoids the network.
        Low = "low",
        /// It is spent, and all tracks avoid the network.
        Exhausted = "exhausted",
    }
}
