//! Compares a room's classes, attendance, chat and bans with what its clients did.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    class::{Held, Visit},
    faults::Faults,
    plan::{Fault, REGIONS, User},
};
use crate::{
    kit::flv::{Tag, Viewer},
    system::{
        autonomy::comparison::{Comparison, TOLERANCE_MS},
        recording::{items, text},
    },
};

pub async fn compare<'a>(comparison: &mut Comparison<'a>, room: &[Held<'a>], faults: &Faults<'_>) {
    let name = room[0].class.room;
    comparison.subject = name;
    let recordings = comparison
        .get(&format!("/recordings?tenant=north&room={name}"))
        .await;
    for recording in items(&recordings["recordings"]) {
        let mut recorders = items(&recording["recorders"]).iter();
        // A recorder's spool may still complete it.
        let is_awaited = recording["is_complete"] == false
            && recorders.any(|recorder| recorder["is_done"] == false);
        if !matches!(text(&recording["state"]), "ready" | "failed")
            || recording["is_verifying"] == true
            || is_awaited
        {
            comparison.add(format!("a recording is not finished: {recording}"));
        }
    }

    let classes = comparison
        .get(&format!("/classes?tenant=north&room={name}"))
        .await;
    let classes = items(&classes["classes"]);
    // A class to which no edge has admitted anybody has not taken place.
    let may_be_listed =
        |held: &&Held| classes.len() == room.len() || held.visits.iter().any(|it| it.is_served);
    if classes.len() == room.iter().filter(may_be_listed).count() {
        for (held, class) in room.iter().filter(may_be_listed).zip(classes.iter().rev()) {
            comparison.subject = &held.class.name;
            attendance(comparison, held, class, faults).await;
        }
    } else {
        comparison.add(format!("not {} classes: {}", room.len(), json!(classes)));
    }

    // The classes on the two sides of a border may overlap.
    let mut log = BTreeMap::new();
    for class in classes {
        let path = format!("/classes/{}/messages?limit=1000", text(&class["id"]));
        let page = comparison.get(&path).await;
        log.extend(
            items(&page["messages"])
                .iter()
                .map(|it| (it["seq"].as_u64(), it.clone())),
        );
    }
    let log = Vec::from_iter(log.into_values());
    for held in room {
        comparison.subject = &held.class.name;
        chat(comparison, held, &log);
        ban(comparison, held, faults).await;
    }
}

async fn attendance(
    comparison: &mut Comparison<'_>,
    held: &Held<'_>,
    class: &Value,
    faults: &Faults<'_>,
) {
    let attendance = comparison
        .get(&format!("/classes/{}/attendance", text(&class["id"])))
        .await;
    if class["attendance"] != "complete" {
        // Only a crash destroys events.
        let has_crashed = |missing: &Value| {
            let mut faults = faults.during(held.time.clone());
            faults.any(|fault| matches!(fault, Fault::Kill(node) if missing["node"] == **node))
        };
        let missing = items(&attendance["missing"]);
        if missing.is_empty() || !missing.iter().all(has_crashed) {
            comparison.add(format!("not complete: {} {class}", attendance["missing"]));
        }
        return;
    }
    let attendees = items(&attendance["participants"]);
    for attendee in attendees {
        if held.visits_of(text(&attendee["identity"])).next().is_none() {
            comparison.add(format!("an attendee who was not there: {attendee}"));
        }
    }
    for User { identity, .. } in &held.class.users {
        let attendee = attendees
            .iter()
            .find(|attendee| attendee["identity"] == *identity);
        let visits = Vec::from_iter(held.visits_of(identity));
        times(comparison, attendee.unwrap_or_default(), &visits, faults);
    }
}

/// The attendance has all visits that were served, and may have the others.
fn times(
    comparison: &mut Comparison<'_>,
    attendee: &Value,
    visits: &[&Visit<'_>],
    faults: &Faults<'_>,
) {
    let served = Vec::from_iter(visits.iter().filter(|visit| visit.is_served));
    let (Some(first), Some(last)) = (served.first(), served.last()) else {
        return;
    };
    // An edge cannot know who is connected while it is paused, and notices a leave only afterwards.
    let leave = |Visit { edge, time, .. }: &Visit<'_>| match faults.pause_of(edge) {
        pause if (pause.start..pause.end + TOLERANCE_MS).contains(&time.end) => {
            pause.start..pause.end.max(time.end)
        }
        _ => time.end..time.end,
    };
    let certain_ms = |Visit { edge, time, .. }: &Visit<'_>| {
        let pause = faults.pause_of(edge);
        let paused_ms = pause
            .end
            .min(time.end)
            .saturating_sub(pause.start.max(time.start));
        (time.end - time.start - paused_ms).saturating_sub(TOLERANCE_MS)
    };
    let least_ms = served.iter().map(|visit| certain_ms(visit)).sum();
    let start_ms = visits[0].requested_ms;
    let end_ms = visits
        .iter()
        .map(|visit| leave(visit).end)
        .fold(0, u64::max);
    let duration_ms = json!(
        attendee["duration_s"]
            .as_f64()
            .map(|seconds| (seconds * 1e3) as u64)
    );
    // Users leave and join again while their edge is out of contact.
    let most_joins = visits.len() + faults.during(start_ms..end_ms).count();
    let around = |start, end| start - TOLERANCE_MS..=end + TOLERANCE_MS;
    for (what, found, expected) in [
        (
            "first join",
            &attendee["first_joined_ms"],
            around(start_ms, first.time.start),
        ),
        (
            "last leave",
            &attendee["last_left_ms"],
            around(leave(last).start, end_ms),
        ),
        (
            "duration",
            &duration_ms,
            least_ms..=end_ms - start_ms + TOLERANCE_MS,
        ),
        ("joins", &attendee["joins"], 1..=most_joins as u64),
    ] {
        comparison.between(&format!("{}: {what}", first.user.identity), found, expected);
    }
}

fn chat(comparison: &mut Comparison<'_>, held: &Held<'_>, log: &[Value]) {
    for user in &held.class.users {
        let acknowledged: usize = held
            .visits_of(&user.identity)
            .map(|visit| visit.messages.len())
            .sum();
        let own = log
            .iter()
            .filter(|message| message["from"] == user.identity && message["topic"] == "chat");
        let found = Vec::from_iter(own.map(|message| text(&message["body"]["text"])));
        // The last message may be in the log without an acknowledgement.
        let count = found.len().clamp(acknowledged, acknowledged + 1);
        let expected = Vec::from_iter((1..=count).map(|number| number.to_string()));
        comparison.equal(
            &format!("the chat of {}", user.identity),
            json!(found),
            json!(expected),
        );
    }
}

async fn ban(comparison: &mut Comparison<'_>, held: &Held<'_>, faults: &Faults<'_>) {
    let (ban, room) = (&held.ban, held.class.room);
    let sent = Vec::from_iter(held.publications().flat_map(|visit| &visit.frames));
    let mut has_watched = false;
    for visit in held.visits_of(&ban.identity) {
        let is_received = |frame: &&&Tag| visit.frames.iter().any(|own| own.body == frame.body);
        let received = Vec::from_iter(sent.iter().filter(is_received));
        has_watched |= !received.is_empty();
        if !ban.unreached.contains(&visit.edge) {
            let later = received
                .iter()
                .filter(|frame| frame.arrived > ban.answered)
                .count();
            comparison.equal(
                &format!("frames after the ban at {}", visit.edge),
                json!(later),
                json!(0),
            );
        }
    }
    let is_confirmed = ban.unreached.iter().all(|edge| faults.has_removed(edge));
    if faults.during(held.time.clone()).next().is_none() && !(has_watched && is_confirmed) {
        comparison.add(format!(
            "without a fault: Max has watched: {has_watched}, unreached: {:?}",
            ban.unreached
        ));
    }

    let token = comparison.country.school.student(room, &ban.identity);
    for site in REGIONS.map(|region| comparison.country.backbone.region(region)) {
        if faults.has_removed(&site.edge) {
            continue;
        }
        let url = format!("{}/live/{room}/teacher.flv?token={token}", site.http);
        let refusal = Viewer::open(&url).await.err().unwrap_or_default();
        if !refusal.contains("banned") {
            comparison.add(format!("{} does not enforce the ban: {refusal}", site.edge));
        }
    }
}
