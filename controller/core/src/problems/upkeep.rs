//! Problems of the store, the controllers and the platform's services.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{
    BackboneVersion, Capacity, Controllers, Database, DatabaseState, Erasure, LimitUsage,
    ProblemCause as Cause, ProblemWebhook, RecordingState, Recordings,
    Severity::{Critical, Info, Warning},
    SigningKey, Spending, Webhook,
    text::{counted, listed},
};
use longspan_proto::{time::Utc, version::Version};

use super::{Facts, Finding};

/// An erasure that is pending for this long is reported, in ms. Most take seconds.
const SLOW_ERASURE_MS: u64 = 60_000;
/// The same for one that waits only for recordings, which may be in progress.
const LONG_CLASS_MS: u64 = 4 * 3_600_000;

/// The nodes of an older release that are named.
const OLD_NODES: usize = 15;

/// The result of a check, or why it could not be made.
type Checked<T> = Result<T, String>;

/// What the leader's services say of themselves.
#[derive(Debug)]
#[expect(
    missing_docs,
    reason = "each field is the answer of the API's operation of that name"
)]
pub struct Upkeep {
    pub controllers: Controllers,
    /// The controllers whose clocks are wrong, each with how it differs from the leader's.
    pub wrong_clocks: Vec<(String, String)>,
    pub version: Checked<BackboneVersion>,
    pub keys: Checked<Vec<SigningKey>>,
    pub webhooks: Checked<Vec<Webhook>>,
    pub problem_webhook: Checked<Option<ProblemWebhook>>,
    pub limits: Checked<Vec<LimitUsage>>,
    pub capacity: Checked<Capacity>,
    pub database: Checked<Database>,
    pub erasures: Checked<Vec<Erasure>>,
    pub tariffs: Checked<Spending>,
    pub recordings: Checked<Recordings>,
}

#[derive(Default)]
struct Found<'a> {
    findings: Vec<Finding>,
    /// The checks that could not be made, by their reason.
    unchecked: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Found<'a> {
    fn check<T, I: IntoIterator<Item = Finding>>(
        &mut self,
        name: &'a str,
        checked: &'a Checked<T>,
        find: impl FnOnce(&'a T) -> I,
    ) {
        match checked {
            Ok(value) => self.findings.extend(find(value)),
            Err(why) => self.unchecked.entry(why).or_default().push(name),
        }
    }
}

pub(super) fn find(facts: &Facts, upkeep: Option<&Upkeep>) -> Vec<Finding> {
    let mut found = Found::default();
    found.findings.extend(facts.store_loss.as_ref().map(|loss| {
        Finding::new(Critical, Cause::Store, "store", "has lost changes")
            .since(Some(loss.since_ms))
            .response(
                "The earlier keys, bans, revocations and residencies apply until you accept it",
            )
            .next("Restore it, or accept the loss", "store show")
    }));
    let Some(upkeep) = upkeep else {
        let note = Finding::new(
            Info,
            Cause::Unchecked,
            "checks",
            "the leader is new, and has not checked its services yet",
        );
        found.findings.push(note);
        return found.findings;
    };
    found.findings.extend(controllers(upkeep));
    found.check("version", &upkeep.version, |it| {
        version(it, facts, &upkeep.controllers)
    });
    found.check("signing keys", &upkeep.keys, |all| {
        all.iter().filter_map(key)
    });
    found.check("webhooks", &upkeep.webhooks, |all| {
        all.iter().filter_map(webhook)
    });
    found.check("problem webhook", &upkeep.problem_webhook, |it| {
        let finding = warning(
            Cause::Webhook,
            "problem webhook".into(),
            it.as_ref()?.error.as_slice(),
        )?;
        Some(finding.next(
            "Repair its receiver, or set another URL",
            "problem-webhook show",
        ))
    });
    found.check("limits", &upkeep.limits, |all| all.iter().filter_map(limit));
    found.check("capacity", &upkeep.capacity, |all| {
        all.regions.iter().filter_map(|it| {
            let finding = warning(
                Cause::Capacity,
                format!("region {}", it.region),
                &it.warnings,
            )?;
            Some(finding.next("See the edges that it needs", "capacity"))
        })
    });
    found.check("database", &upkeep.database, |it| {
        let severity = if it.state == DatabaseState::Unreachable {
            Critical
        } else {
            Warning
        };
        let finding = Finding::new(
            severity,
            Cause::Database,
            "history database",
            it.problem.as_ref()?,
        );
        Some(finding.next("See its state", "database show"))
    });
    found.check("erasures", &upkeep.erasures, |all| {
        erasures(all, facts.now_ms)
    });
    found.check("budgets", &upkeep.tariffs, |all| {
        all.nets.iter().filter_map(|it| {
            let finding = warning(
                Cause::Budget,
                format!("net {}", it.net),
                it.warning.as_slice(),
            )?;
            Some(finding.next("See this month's spending", "tariff ls"))
        })
    });
    found.check("recordings", &upkeep.recordings, |all| {
        let running = all
            .recordings
            .iter()
            .filter(|it| !matches!(it.state, RecordingState::Ready | RecordingState::Failed));
        running.filter_map(|it| {
            let finding = warning(
                Cause::Recording,
                format!("recording {}", it.id),
                &it.problems,
            )?;
            Some(finding.next("See its details", format!("recording show {}", it.id)))
        })
    });
    if !found.unchecked.is_empty() {
        let is_expected = facts.elected_ms.is_some() || upkeep.controllers.store_error.is_some();
        let reasons = found
            .unchecked
            .iter()
            .map(|(why, names)| format!("{}: {why}", names.join(", ")));
        let message = format!("could not check {}", Vec::from_iter(reasons).join("; "));
        found.findings.push(Finding::new(
            if is_expected { Info } else { Warning },
            Cause::Unchecked,
            "checks",
            message,
        ));
    }
    found.findings
}

fn warning(cause: Cause, object: String, warnings: &[String]) -> Option<Finding> {
    (!warnings.is_empty()).then(|| Finding::new(Warning, cause, object, warnings.join("; ")))
}

fn controllers(
    Upkeep {
        controllers: all,
        wrong_clocks,
        ..
    }: &Upkeep,
) -> Vec<Finding> {
    let store = all.store_error.iter().map(|why| {
        let mut finding = Finding::new(Critical, Cause::Store, "store", why)
            .response("Classes continue, and new ones start until the nodes' snapshots expire");
        finding.key += " unavailable";
        finding
    });
    let retention = all
        .retention_held
        .iter()
        .map(|why| Finding::new(Info, Cause::Maintenance, "retention", why));
    let others = all.controllers.iter().filter_map(|it| {
        let clock = wrong_clocks.iter().filter(|(id, _)| *id == it.id);
        let clock =
            clock.map(|(_, offset)| format!("its clock is {offset} the leader's; run NTP on both"));
        let unreachable =
            (it.reachable == Some(false)).then(|| format!("unreachable at {}", it.url));
        warning(
            Cause::Controller,
            format!("controller {}", it.id),
            &Vec::from_iter(clock.chain(unreachable)),
        )
    });
    store.chain(retention).chain(others).collect()
}

fn version(backbone: &BackboneVersion, facts: &Facts, controllers: &Controllers) -> Vec<Finding> {
    let version = &backbone.version;
    let mut all = Vec::new();
    let is_refused = |release: &str| {
        version
            .parse::<Version>()
            .is_ok_and(|it| !it.is_reached_by(release))
    };
    let (refused, holding): (Vec<_>, Vec<_>) = backbone
        .behind
        .iter()
        .partition(|it| is_refused(&it.release));
    for (nodes, severity, object, consequence) in [
        (
            refused,
            Critical,
            "old nodes",
            format!("the backbone needs {version} or newer; upgrade"),
        ),
        (
            holding,
            Warning,
            "version",
            format!("older releases hold the backbone at {version}; upgrade or remove"),
        ),
    ] {
        let named = nodes
            .iter()
            .take(OLD_NODES)
            .map(|it| format!("{} ({})", it.name, it.release));
        let more =
            (nodes.len() > OLD_NODES).then(|| format!("and {} more", nodes.len() - OLD_NODES));
        let named = Vec::from_iter(named.chain(more)).join(", ");
        let finding = Finding::new(
            severity,
            Cause::Version,
            object,
            format!("{consequence} {named}"),
        );
        all.extend((!nodes.is_empty()).then(|| finding.next("See all of them", "version")));
    }
    if backbone.behind.is_empty() {
        all.extend(older_patches(facts, controllers));
    }
    for id in &backbone.unbound_keys {
        let message = format!("signs for all tenants and holds the backbone at {version}");
        let finding = Finding::new(Warning, Cause::Version, format!("key {id}"), message);
        all.push(finding.next(
            "Bind it to a tenant, or with --all-tenants to all",
            format!("key bind {id} --tenant TENANT"),
        ));
    }
    all.extend(backbone.hold.as_ref().map(|hold| {
        let message = format!("{version} is held ({}: {})", hold.owner, hold.reason);
        Finding::new(Info, Cause::Maintenance, "version", message)
            .since(Some(hold.since_ms))
            .next("End that when no rollback is needed", "version release")
    }));
    all
}

/// The controllers and nodes that run an older release than the newest. Unknown releases are neither.
fn older_patches(facts: &Facts, controllers: &Controllers) -> Option<Finding> {
    let controllers = controllers
        .controllers
        .iter()
        .map(|it| (it.id.as_str(), &it.version));
    let all = Vec::from_iter(
        controllers.chain(
            facts
                .nodes
                .iter()
                .map(|it| (it.info.id.as_str(), &it.info.version)),
        ),
    );
    let releases = BTreeSet::from_iter(all.iter().map(|(_, release)| *release));
    let known = BTreeMap::from_iter(
        releases
            .into_iter()
            .filter_map(|it| Some((it, it.parse::<semver::Version>().ok()?))),
    );
    let newest = known.values().max()?;
    let older = all
        .iter()
        .filter(|(_, release)| known.get(release).is_some_and(|it| it < newest));
    let ids = Vec::from_iter(older.map(|(id, _)| id));
    let message = format!(
        "{} behind {newest}; upgrade {}",
        counted(ids.len(), "machine"),
        listed(&ids)
    );
    (!ids.is_empty()).then(|| Finding::new(Warning, Cause::Version, "version", message))
}

fn key(key: &SigningKey) -> Option<Finding> {
    Some(
        warning(Cause::Key, format!("key {}", key.id), &key.warnings)?
            .next("See the keys", "key ls"),
    )
}

fn webhook(webhook: &Webhook) -> Option<Finding> {
    let Webhook {
        id,
        tenant,
        undelivered,
        ..
    } = webhook;
    let kept = (*undelivered > 0).then(|| format!("undelivered events: {undelivered}"));
    let all = Vec::from_iter(webhook.error.iter().cloned().chain(kept));
    let finding = warning(Cause::Webhook, format!("webhook {id} of {tenant}"), &all)?;
    Some(match undelivered {
        0 => finding.next("See its attempts", format!("webhook deliveries {id}")),
        _ => finding.next(
            "Send them again when the receiver works",
            format!("webhook redeliver {id} --undelivered"),
        ),
    })
}

fn limit(usage: &LimitUsage) -> Option<Finding> {
    let (severity, state) = match usage.used < usage.limit {
        _ if usage.ratio() < LimitUsage::NEAR => return None,
        true => (Warning, "near"),
        false => (Critical, "at"),
    };
    let object = match (&usage.tenant, &usage.node) {
        (Some(tenant), _) => format!("tenant {tenant}"),
        (None, Some(node)) => node.clone(),
        (None, None) => "backbone".into(),
    };
    let largest =
        (usage.largest_tenant.as_ref()).map(|tenant| format!("; tenant {tenant} holds the most"));
    let LimitUsage {
        used, limit, name, ..
    } = usage;
    let message = format!(
        "{state} its limit: {used} of {limit} {name}{}",
        largest.unwrap_or_default()
    );
    let mut finding = Finding::new(severity, Cause::Limit, object, message).about(&usage.node);
    finding.key += name;
    Some(finding)
}

/// One problem for all, because they usually wait for the same node.
fn erasures(all: &[Erasure], now_ms: u64) -> Option<Finding> {
    let slow = Vec::from_iter(all.iter().filter(|erasure| {
        let awaits_class = matches!(&erasure.pending[..], [it] if it.place == "recordings");
        let slow_ms = if awaits_class {
            LONG_CLASS_MS
        } else {
            SLOW_ERASURE_MS
        };
        erasure.completed_ms.is_none() && erasure.before_ms + slow_ms < now_ms
    }));
    let oldest = slow.first()?;
    let (count, since) = (slow.len(), Utc(oldest.before_ms));
    let message = format!(
        "{count} pending; the oldest has waited since {since} for {}",
        oldest.waits_for()
    );
    Some(
        Finding::new(Warning, Cause::Erasure, "erasures", message)
            .next("See what they wait for", "erasure ls"),
    )
}
