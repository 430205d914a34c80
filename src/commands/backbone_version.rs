//! `longspan version`

use clap::{Args, Subcommand};
use longspan_api::{BackboneVersion, VersionHold, VersionRequest};
use longspan_command::{Context, Failure, Outcome, failure::Kind, fields, output, table};

use super::{changes::Audit, overrides::Reason, printable::escaped};

/// Show, hold or release the backbone's version
///
/// The version rises 60 s after every known node and controller runs a new release, unless a key has to be bound first. It never falls: older nodes are then
/// refused. `longspan --version` shows the release of this binary.
#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Keep the version from rising, so that a rollback stays possible; an earlier hold stays as it is
    Hold(Reason),
    /// Remove the hold; the version rises at once if every node and controller is upgraded
    Release(Audit),
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let api = context.api()?;
    let response = match options.verb {
        None => api.get("/version").await,
        Some(Verb::Hold(Reason { reason, owner })) => {
            let body = VersionRequest {
                reason: Some(reason),
                owner: owner.name(),
            };
            api.send("/version/hold", &body).await
        }
        Some(Verb::Release(Audit { reason, owner })) => {
            let owner = owner.name();
            let body = VersionRequest { reason, owner };
            api.send("/version/release", &body).await
        }
    };
    // A leader of the previous release (`release_0_9`) lacks only this route. A wrong URL lacks the others too.
    if matches!(&response, Err(why) if why.kind == Kind::NotFound) {
        api.get("/controllers").await?;
        return Err(Failure::not_found(
            "the leader runs release 0.9.0, which cannot show, hold or raise the backbone's version; upgrade the controllers first",
        ));
    }
    output::show(context.format, &response?, text)
}

fn text(backbone: BackboneVersion) -> String {
    let mut text = fields! {
        "Version" => backbone.version,
        "Rises to" => rise(&backbone),
        "Hold" => backbone.hold.as_ref().map(held_by),
    };
    if !backbone.behind.is_empty() {
        let behind = table! { node in &backbone.behind;
            "NAME" => node.name,
            "ROLE" => node.kind.as_str(),
            "RELEASE" => escaped(&node.release),
            "STATUS" => node.is_up.map(|is_up| if is_up { "up" } else { "down" }),
        };
        text.extend([
            "\nUpgrade these, or remove them with longspan node rm:\n",
            &behind,
        ]);
    }
    if !backbone.unbound_keys.is_empty() {
        text +=
            "\nThese keys sign for all tenants, and would then sign only for the tenant default:\n";
        let line = |id: &String| format!("{}: {}\n", escaped(id), bind_key(id));
        text.extend(backbone.unbound_keys.iter().map(line));
    }
    text
}

/// The next version, and what it waits for.
fn rise(backbone: &BackboneVersion) -> Option<String> {
    let conditions = [
        (!backbone.behind.is_empty()).then_some("all nodes and controllers are upgraded"),
        (!backbone.unbound_keys.is_empty()).then_some("all keys are bound"),
        backbone.hold.as_ref().map(|_| "the hold is released"),
    ];
    let when = match &Vec::from_iter(conditions.into_iter().flatten())[..] {
        [] => "within about a minute; if it does not, see longspan status".to_owned(),
        conditions => format!("when {}", conditions.join(", and ")),
    };
    (backbone.version != backbone.target).then(|| format!("{}, {when}", backbone.target))
}

/// The remedy for a key that holds the version back.
fn bind_key(id: &str) -> String {
    let id = escaped(id);
    format!("run longspan key bind {id} --tenant TENANT, or longspan key bind {id} --all-tenants")
}

/// Who holds the version, and why.
fn held_by(hold: &VersionHold) -> String {
    let since = output::utc_time(hold.since_ms);
    let (owner, reason) = (escaped(&hold.owner), escaped(&hold.reason));
    format!("held by {owner} since {since} ({reason})")
}
