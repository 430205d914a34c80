//! Reads and prints the controller's problems, for `status`, `top` and `report`.

use std::fmt::Write;

use longspan_api::{
    Problem, ProblemCause, Severity,
    text::{counted, listed},
};
use longspan_command::{Failure, Kind, Outcome, http::Api, output::utc_time};

use super::printable::escaped;

/// The present problems. If they cannot be read, that is one.
pub async fn read(api: &Api, path: &str) -> Outcome<Vec<Problem>> {
    match api.read(path).await {
        // The token's role says nothing about the backbone's health.
        Err(why) if why.kind == Kind::Refused => Err(why),
        Err(why) => Ok(vec![unchecked(&why)]),
        problems => problems,
    }
}

fn unchecked(why: &Failure) -> Problem {
    let message = match why.kind {
        Kind::NotFound => {
            "the leader runs release 0.9.0, which lists no problems; upgrade the controllers"
                .to_owned()
        }
        _ => format!("could not read the list of problems: {why}"),
    };
    Problem::new(
        Severity::Warning,
        ProblemCause::Unchecked,
        "checks".into(),
        message,
    )
}

/// Its severity, object and message.
pub fn headline(problem: &Problem) -> String {
    let Problem {
        severity,
        object,
        message,
        ..
    } = problem;
    escaped(&format!("{:<8}  {object}: {message}", severity.as_str()))
}

/// Its headline, and a line for each of these details that it has.
pub fn with_details(problem: &Problem, more: &[(&str, Option<String>)]) -> String {
    let time = (problem.since_ms > 0).then(|| match problem.ended_ms {
        Some(ended_ms) => format!("{} to {}", utc_time(problem.since_ms), utc_time(ended_ms)),
        None => format!("since {}", utc_time(problem.since_ms)),
    });
    let own = [("Time", time), ("Classes", classes(problem))];
    let mut text = headline(problem) + "\n";
    for (name, value) in own.iter().chain(more) {
        if let Some(value) = value {
            let _ = writeln!(
                text,
                "          {:<10}{}",
                format!("{name}:"),
                escaped(value)
            );
        }
    }
    text
}

/// The same with what to do about it. A note that has hurt nobody is one line.
pub fn with_advice(problem: &Problem) -> String {
    if problem.severity == Severity::Info && problem.classes == 0 {
        return headline(problem) + "\n";
    }
    let step = Vec::from_iter(problem.next_step.iter().chain(&problem.command).cloned());
    let step = Some(step.join(": ")).filter(|it| !it.is_empty());
    with_details(
        problem,
        &[("Response", problem.response.clone()), ("Next", step)],
    )
}

fn classes(problem: &Problem) -> Option<String> {
    let people = (problem.people > 0).then(|| format!(", {}", counted(problem.people, "user")));
    let known = if problem.is_last_known {
        ", as last known"
    } else {
        ""
    };
    // Only the number of the further ones is shown.
    let names = problem
        .rooms
        .iter()
        .map(String::as_str)
        .chain(std::iter::repeat(""));
    let (count, names) = (problem.classes, listed(names.take(problem.classes)));
    (count > 0).then(|| format!("{count}{}{known}: {names}", people.unwrap_or_default()))
}
