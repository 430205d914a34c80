//! Prints how classes went: `longspan class ls --impaired` and `longspan class why`.

use longspan_api::{Cause, ClassQuality, ClassReport, Classes};
use longspan_command::{output, table};

pub(super) fn list(page: Classes) -> String {
    let assessed = page
        .classes
        .iter()
        .filter_map(|it| Some((it, it.quality.as_ref()?)));
    table! { row in &Vec::from_iter(assessed);
        "ID" => row.0.id,
        "ROOM" => format!("{}/{}", row.0.tenant, row.0.room),
        "STARTED" => output::utc_time(row.0.started_ms),
        "IMPAIRED" => row.1.impaired_participants,
        "MEAN" => seconds(row.1.mean_interrupted_s),
        "NO AUDIO" => seconds(row.1.without_audio_s),
        "NO VIDEO" => seconds(row.1.without_video_s),
        "CAUSE" => row.1.cause,
        "CULPRIT" => row.1.culprit,
        "RECORDS" => if row.1.is_complete { "complete" } else { "incomplete" },
        "TITLE" => row.0.title,
    }
}

pub(super) fn summary(quality: &ClassQuality) -> String {
    let mut text = match quality.impaired_participants {
        0 => "nobody lacked audio or video for 2 s".to_owned(),
        count => format!(
            "{count} impaired, with up to {} without audio and {} without video; main cause: {}",
            seconds(quality.without_audio_s),
            seconds(quality.without_video_s),
            quality.cause
        ),
    };
    text.extend(quality.culprit.iter().map(|it| format!(" ({it})")));
    text + if quality.is_complete {
        ""
    } else {
        "; some records are missing"
    }
}

pub(super) fn explain(
    ClassReport {
        class,
        participants,
        ..
    }: ClassReport,
) -> String {
    let summary = class.quality.as_ref().map(summary).unwrap_or_default();
    let rows = table! { it in &participants;
        "IDENTITY" => it.identity,
        "ROLE" => it.role,
        "NO AUDIO" => seconds(it.without_audio_s),
        "NO VIDEO" => seconds(it.without_video_s),
        "DELAY" => it.delay_ms.map(|ms| format!("{ms} ms")),
        "CAUSE" => (it.cause != Cause::None).then(|| it.cause.to_string()),
        "WHY" => it.explanation,
    };
    format!("{}: {summary}\n\n{rows}", class.id)
}

fn seconds(time_s: f64) -> String {
    format!("{time_s:.1} s")
}
