//! What an override would change, as text.

use longspan_api::{
    EdgeDrainPlan, OverridePreview, OverrideResult, PathChange, RelayDrainPlan, StreamChanges,
};
use longspan_command::{
    fields,
    output::{frame_path_over, join_path},
    table,
};

pub fn text(result: OverrideResult) -> String {
    let plan = match result {
        OverrideResult::RelayDrain(plan) => relay_plan(&plan),
        OverrideResult::EdgeDrain(plan) => edge_plan(&plan),
        OverrideResult::Preview(plan) => preview(&plan),
        OverrideResult::Applied(_) => String::new(),
    };
    format!("{plan}\nDry run: nothing was changed.\n")
}

fn edge_plan(plan: &EdgeDrainPlan) -> String {
    let text = fields! {
        "Members to redirect" => plan.load.members,
        "Target edges, nearest first" => plan.takers,
        "Viewers that can stay until the deadline" => plan.load.viewers,
        "Streams that stay until their publishers disconnect" => plan.streams,
    };
    let refused = plan.refused.as_ref();
    text + &warnings(&plan.warnings)
        + &refused.map_or_else(String::new, |why| {
            format!("\nThe drain would be refused: {why}\n")
        })
}

fn relay_plan(plan: &RelayDrainPlan) -> String {
    let moved = plan.paths.iter().map(|path| ("move", path));
    let paths = paths(moved.chain(plan.stay.iter().map(|path| ("stay", path))));
    let rest = fields! {
        "Streams that would move" => plan.streams.streams.len() + plan.streams.more_streams,
        "Edges to reattach" => plan.edges,
        "Placement groups to leave" => plan.groups.len(),
    };
    let parts = [paths]
        .into_iter()
        .chain(streams(&plan.streams))
        .chain([rest]);
    Vec::from_iter(parts).join("\n") + &warnings(&plan.warnings)
}

fn preview(plan: &OverridePreview) -> String {
    let summary = fields! {
        "Target" => plan.target,
        "Paths that would change" => plan.paths.len(),
        "Streams that would move" => plan.streams.streams.len() + plan.streams.more_streams,
    };
    let mut parts = vec![summary];
    if !plan.nodes.is_empty() {
        parts.push(fields! { "Nodes" => plan.nodes, });
    }
    if !plan.paths.is_empty() {
        let action = |path: &PathChange| {
            if path.after.is_empty() {
                "lose"
            } else {
                "move"
            }
        };
        parts.push(paths(plan.paths.iter().map(|path| (action(path), path))));
    }
    parts.extend(streams(&plan.streams));
    parts.join("\n") + &warnings(&plan.warnings)
}

fn streams(changes: &StreamChanges) -> Option<String> {
    (!changes.streams.is_empty()).then(|| {
        table! { stream in &changes.streams;
            "STREAM" => format!("{}/{}/{}", stream.tenant, stream.room, stream.stream),
            "CURRENT PATH" => join_path(&stream.before),
            "NEW PATH" => join_path(&stream.after),
        }
    })
}

fn paths<'a>(rows: impl Iterator<Item = (&'a str, &'a PathChange)>) -> String {
    table! { (action, path) in rows;
        "ACTION" => action,
        "FROM" => path.to,
        "TO" => path.from,
        "CURRENT PATH" => frame_path_over(&path.before, &path.from, &path.before_nets),
        "NEW PATH" => frame_path_over(&path.after, &path.from, &path.after_nets),
    }
}

fn warnings(warnings: &[String]) -> String {
    warnings
        .iter()
        .map(|it| format!("\nWarning: {it}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use longspan_command::output;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_preview_names_the_nets_of_paths() {
        let path = json!({"from": "a", "to": "c", "before": ["b", "c"], "after": [], "before_nets": {"c": "line"}});
        let json =
            json!({"target": "region hk", "paths": [path], "streams": [], "more_streams": 0});
        let text = text(output::decode(&json).unwrap());
        assert!(
            text.contains("lose    c     a   c → b (line) → a  no path\n"),
            "{text}"
        );
    }

    #[test]
    fn a_dry_run_of_an_edge_is_described() {
        let describe = |takers: &[&str], refused: Option<&str>| {
            let json = json!({
                "node": "hk-edge-1", "members": 12, "viewers": 1, "publishers": 1,
                "streams": ["default/class/teacher"], "takers": takers, "refused": refused,
            });
            text(output::decode(&json).unwrap())
        };
        let text = describe(&["hk-edge-2", "sg-edge-1"], None);
        assert!(text.contains(" hk-edge-2, sg-edge-1\n"), "{text}");
        assert!(text.contains(" default/class/teacher\n"), "{text}");
        assert!(!text.contains("refused"), "{text}");
        let text = describe(&[], Some("it is the only edge"));
        assert!(text.contains("refused: it is the only edge\n"), "{text}");
    }
}
