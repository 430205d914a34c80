//! Parses and checks an edge's demands for transcoding.

use std::time::Duration;

use longspan_core::parse::{name, room};
use longspan_platform::transcodes::Demand;
use longspan_proto::control;

/// The demands in one request.
const MAX_TRANSCODE_DEMANDS: usize = 2_000;

pub fn parse(demands: Vec<control::TranscodeDemand>) -> Result<Vec<Demand>, String> {
    if demands.len() > MAX_TRANSCODE_DEMANDS {
        return Err(format!(
            "there are more than {MAX_TRANSCODE_DEMANDS} demands"
        ));
    }
    let demand = |demand: control::TranscodeDemand| {
        let task = demand.transcode.ok_or("demands.transcode is missing")?;
        if !["h264", "360p", "180p"].contains(&task.rendition.as_str()) {
            return Err("demands.rendition is unknown".to_owned());
        }
        let has_job = !demand.edge.is_empty();
        // It must not name a track of the publisher.
        if has_job
            && !name::<longspan_proto::ids::Track>("demands.track", &task.track)?
                .starts_with(&format!("{}-", task.rendition))
        {
            return Err("demands.track is not that of a job".to_owned());
        }
        Ok(Demand {
            room: room("demands", &task.tenant, &task.room)?,
            stream: name("demands.stream", &task.stream)?,
            edge: has_job
                .then(|| name("demands.edge", &demand.edge))
                .transpose()?,
            is_needed: demand.is_needed,
            silence: Duration::from_millis(demand.silent_ms),
            task,
        })
    };
    demands.into_iter().map(demand).collect()
}
