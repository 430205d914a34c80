//! The text of one picture: what runs, in as many lines as fit.

use std::cmp::Reverse;

use longspan_command::output;
use serde_json::Value;

/// What comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Sort {
    /// Who carries or serves most
    #[default]
    Load,
    /// What is down, drained or loses packets
    Trouble,
    /// By name
    Name,
}

impl Sort {
    /// The one after it.
    pub fn next(self) -> Sort {
        match self {
            Sort::Load => Sort::Trouble,
            Sort::Trouble => Sort::Name,
            Sort::Name => Sort::Load,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Sort::Load => "load",
            Sort::Trouble => "trouble",
            Sort::Name => "name",
        }
    }
}

/// The answers of the controller at one time.
#[derive(Debug, Default)]
pub struct Answers {
    pub nodes: Vec<Value>,
    pub links: Vec<Value>,
    pub rooms: Vec<Value>,
}

/// Columns and lines of a terminal.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub columns: usize,
    pub lines: usize,
}

/// Longer names are cut, so that the numbers beside them stay in view.
const NAME: usize = 22;
/// The line above each table, its heading, and the line for what is left out.
const AROUND: usize = 3;

struct Row {
    /// What is down or lost, in thousandths.
    trouble: u64,
    load: u64,
    cells: Vec<String>,
}

impl Answers {
    /// The picture. Without a size nothing is left out. A notice stands in its first line.
    pub fn draw(&self, sort: Sort, size: Option<Size>, notice: Option<&str>) -> String {
        let mut text = notice.map_or_else(|| self.summary(), str::to_owned) + "\n";
        let tables = [
            (
                &[
                    "NODE", "ROLE", "STATE", "TRACKS", "SENT TO", "VIEWERS", "MEMBERS",
                ][..],
                self.nodes(),
            ),
            (
                &["LINK FROM", "TO", "RTT MS", "LOSS %", "MBIT/S", "FULL %"],
                self.links(),
            ),
            (
                &["ROOM", "STREAMS", "VIEWERS", "MEMBERS", "EDGES"],
                self.rooms(),
            ),
        ];
        let lengths = [tables[0].1.len(), tables[1].1.len(), tables[2].1.len()];
        let shares = match size {
            // The first line, and the one for the keys.
            Some(size) => share(size.lines.saturating_sub(2 + 3 * AROUND), lengths),
            None => lengths,
        };
        for ((heading, mut rows), shown) in tables.into_iter().zip(shares) {
            match sort {
                Sort::Load => rows.sort_by_key(|row| Reverse(row.load)),
                Sort::Trouble => rows.sort_by_key(|row| (Reverse(row.trouble), Reverse(row.load))),
                Sort::Name => {}
            }
            let more = rows.len().saturating_sub(shown);
            let heading = heading.iter().map(|cell| (*cell).to_owned()).collect();
            let shown = rows.into_iter().take(shown).map(|row| row.cells);
            let table: Vec<Vec<String>> = std::iter::once(heading).chain(shown).collect();
            text.push('\n');
            text.push_str(&output::table(&table));
            if more > 0 {
                text.push_str(&format!("and {more} more\n"));
            }
        }
        match size {
            Some(size) => {
                let keys = format!("q: quit, s: sort (by {})", sort.name());
                let lines = text.lines().map(|line| cut(line, size.columns));
                let lines: Vec<String> = lines.take(size.lines.saturating_sub(1)).collect();
                format!("{}\n{}", lines.join("\n"), cut(&keys, size.columns))
            }
            None => text,
        }
    }

    fn summary(&self) -> String {
        let role = |role: &str| {
            self.nodes
                .iter()
                .filter(|node| node["role"] == role)
                .count()
        };
        let down = self.nodes.iter().filter(|node| node["up"] == false).count();
        let sum = |name: &str| -> u64 { self.nodes.iter().map(|node| number(&node[name])).sum() };
        format!(
            "relays {}, edges {}, down {down}; rooms {}, viewers {}, members {}",
            role("relay"),
            role("edge"),
            self.rooms.len(),
            sum("viewers"),
            sum("members"),
        )
    }

    fn nodes(&self) -> Vec<Row> {
        let row = |node: &Value| {
            let status = &node["status"];
            let state = text(&node["state"]);
            Row {
                trouble: u64::from(state != "up") + u64::from(state == "down"),
                load: number(&status["subscriptions"]),
                cells: vec![
                    cut(&text(&node["id"]), NAME),
                    text(&node["role"]),
                    state,
                    text(&status["tracks"]),
                    text(&status["subscriptions"]),
                    text(&node["viewers"]),
                    text(&node["members"]),
                ],
            }
        };
        self.nodes.iter().map(row).collect()
    }

    fn links(&self) -> Vec<Row> {
        let row = |link: &Value| {
            let value = |name: &str| link[name].as_f64().unwrap_or_default();
            let share = value("rate_mbps") / value("capacity_mbps").max(0.001);
            let is_up = link["up"] == true;
            let cells = match is_up {
                true => [
                    format!("{:.1}", value("rtt_ms")),
                    format!("{:.1}", value("loss") * 100.0),
                ],
                false => ["down".to_owned(), "-".to_owned()],
            };
            let [rtt, loss] = cells;
            Row {
                trouble: if is_up {
                    (value("loss") * 1_000.0) as u64
                } else {
                    1_001
                },
                load: (value("rate_mbps") * 1_000.0) as u64,
                cells: vec![
                    cut(&text(&link["from"]), NAME),
                    cut(&text(&link["to"]), NAME),
                    rtt,
                    loss,
                    format!("{:.1}", value("rate_mbps")),
                    format!("{:.0}", share * 100.0),
                ],
            }
        };
        self.links.iter().map(row).collect()
    }

    fn rooms(&self) -> Vec<Row> {
        let row = |room: &Value| {
            let edges = room["edges"].as_array().map_or(&[][..], Vec::as_slice);
            let sum = |name: &str| -> u64 { edges.iter().map(|edge| number(&edge[name])).sum() };
            let streams = room["streams"].as_array().map_or(0, Vec::len);
            let users = sum("viewers") + sum("members");
            Row {
                // Users wait for a teacher.
                trouble: u64::from(streams == 0 && users > 0),
                load: users,
                cells: vec![
                    cut(&text(&room["room"]), NAME),
                    streams.to_string(),
                    sum("viewers").to_string(),
                    sum("members").to_string(),
                    edges.len().to_string(),
                ],
            }
        };
        self.rooms.iter().map(row).collect()
    }
}

/// Shares lines out: a table that needs fewer than a third leaves them to the others.
fn share(lines: usize, lengths: [usize; 3]) -> [usize; 3] {
    let mut shares = [0; 3];
    let mut left = lines;
    while left > 0 && shares != lengths {
        for (share, length) in shares.iter_mut().zip(lengths) {
            if *share < length && left > 0 {
                *share += 1;
                left -= 1;
            }
        }
    }
    shares
}

fn cut(text: &str, length: usize) -> String {
    match text.chars().count() > length {
        true => text
            .chars()
            .take(length.saturating_sub(1))
            .chain(['…'])
            .collect(),
        false => text.to_owned(),
    }
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

fn text(value: &Value) -> String {
    output::cell(Some(value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answers() -> Answers {
        let node = |id: String, load: u64, state: &str| {
            json!({"id": id, "role": "relay", "up": state != "down", "state": state, "viewers": 0,
                   "members": 0, "status": {"tracks": 3, "subscriptions": load}})
        };
        Answers {
            nodes: (0..40)
                .map(|n| {
                    node(
                        format!("relay-{n:02}"),
                        n,
                        if n == 7 { "down" } else { "up" },
                    )
                })
                .collect(),
            links: vec![
                json!({"from": "a", "to": "b", "up": true, "rtt_ms": 35.04, "loss": 0.021,
                               "rate_mbps": 50.0, "capacity_mbps": 200.0}),
            ],
            rooms: vec![
                json!({"room": "a-room-with-a-very-long-name-indeed", "streams": [{}],
                               "edges": [{"viewers": 4, "members": 2}, {"viewers": 1, "members": 0}]}),
            ],
        }
    }

    #[test]
    fn a_picture_fits_the_terminal() {
        for (columns, lines) in [(80, 24), (80, 60), (40, 12), (1, 1)] {
            let text = answers().draw(Sort::Load, Some(Size { columns, lines }), None);
            assert!(
                text.lines().count() <= lines.max(2),
                "{columns} {lines}:\n{text}"
            );
            assert!(
                text.lines().all(|line| line.chars().count() <= columns),
                "{text}"
            );
        }
        let text = answers().draw(
            Sort::Load,
            Some(Size {
                columns: 80,
                lines: 24,
            }),
            None,
        );
        for part in [
            "relays 40",
            "down 1",
            "relay-39",
            "and 29 more",
            "35.0",
            "2.1",
            "25",
            "a-room-with-a-very-lo…",
        ] {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
    }

    #[test]
    fn trouble_comes_first_if_asked() {
        let first = |sort| {
            let text = answers().draw(sort, None, None);
            let node = text.lines().find(|line| line.starts_with("relay-"));
            node.expect("nodes")[..8].to_owned()
        };
        assert_eq!(first(Sort::Trouble), "relay-07");
        assert_eq!(first(Sort::Load), "relay-39");
        assert_eq!(first(Sort::Name), "relay-00");
    }

    #[test]
    fn lines_are_shared_out() {
        assert_eq!(share(12, [40, 1, 2]), [9, 1, 2]);
        assert_eq!(share(3, [40, 40, 40]), [1, 1, 1]);
        assert_eq!(share(100, [4, 0, 2]), [4, 0, 2]);
    }
}
