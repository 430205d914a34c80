//! The text of one screen, in as many lines as fit.

use std::cmp::Reverse;

use longspan_api::{Link, Node, NodeState, Problem, Role, Room};
use longspan_command::output::{self, text};
use serde::Deserialize;

use crate::commands::problems::headline;

/// The order of rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Sort {
    /// Highest load first
    #[default]
    Load,
    /// Problems first: down, drained or packet loss (last 60 s)
    Trouble,
    /// Alphabetical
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

/// The controller's state at one time.
#[derive(Debug, Deserialize)]
pub struct Snapshot {
    pub nodes: Vec<Node>,
    pub links: Vec<Link>,
    pub rooms: Vec<Room>,
    #[serde(default)]
    pub problems: Vec<Problem>,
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
/// The worst problems are shown above the tables.
const PROBLEMS: usize = 3;

struct Row {
    /// What is down or lost, in thousandths.
    trouble: u64,
    load: u64,
    cells: Vec<String>,
}

impl Snapshot {
    /// The screen. Without a size nothing is left out. A notice replaces its first line.
    pub fn draw(&self, sort: Sort, size: Option<Size>, notice: Option<&str>) -> String {
        let mut text = notice.map_or_else(|| self.summary(), str::to_owned) + "\n";
        text.extend(
            self.problems
                .iter()
                .take(PROBLEMS)
                .map(|it| headline(it) + "\n"),
        );
        let above = text.lines().count();
        let tables = [
            (
                &[
                    "NODE",
                    "ROLE",
                    "STATE",
                    "TRACKS",
                    "SUBSCRIPTIONS",
                    "VIEWERS",
                    "MEMBERS",
                ][..],
                self.nodes(),
            ),
            (
                &["LINK FROM", "TO", "RTT MS", "LOSS %", "MBIT/S", "USAGE %"],
                self.links(),
            ),
            (
                &["ROOM", "STREAMS", "VIEWERS", "MEMBERS", "EDGES"],
                self.rooms(),
            ),
        ];
        let lengths = [tables[0].1.len(), tables[1].1.len(), tables[2].1.len()];
        let shares = match size {
            // The last line is for the keys.
            Some(size) => share(size.lines.saturating_sub(above + 1 + 3 * AROUND), lengths),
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
        let nodes = self.nodes.iter();
        let with_role = |role| nodes.clone().filter(|it| it.info.role == role).count();
        format!(
            "relays {}, edges {}, down {}; rooms {}, viewers {}, members {}",
            with_role(Role::Relay),
            with_role(Role::Edge),
            nodes.clone().filter(|node| !node.up).count(),
            self.rooms.len(),
            nodes.clone().map(|node| node.load.viewers).sum::<u64>(),
            nodes.clone().map(|node| node.load.members).sum::<u64>(),
        )
    }

    fn nodes(&self) -> Vec<Row> {
        let row = |node: &Node| Row {
            trouble: match node.state {
                NodeState::Up => 0,
                NodeState::Down => 2,
                _ => 1,
            },
            load: node.status.as_ref().map_or(0, |it| it.subscriptions.into()),
            cells: vec![
                cut(&node.info.id, NAME),
                node.info.role.to_string(),
                node.state.to_string(),
                text(&node.status.as_ref().map(|it| it.tracks)),
                text(&node.status.as_ref().map(|it| it.subscriptions)),
                node.load.viewers.to_string(),
                node.load.members.to_string(),
            ],
        };
        self.nodes.iter().map(row).collect()
    }

    fn links(&self) -> Vec<Row> {
        let row = |Link { link, .. }: &Link| {
            let (rtt, loss) = (link.rtt_ms.unwrap_or(0.0), link.loss.unwrap_or(0.0));
            let (trouble, rtt, loss) = match link.up {
                true => (
                    (loss * 1_000.0) as u64,
                    format!("{rtt:.1}"),
                    output::percent(loss),
                ),
                false => (1_001, "down".to_owned(), "-".to_owned()),
            };
            Row {
                trouble,
                load: (link.rate_mbps * 1_000.0) as u64,
                cells: vec![
                    cut(&link.from, NAME),
                    cut(&output::with_net(&link.to, &link.net), NAME),
                    rtt,
                    loss,
                    format!("{:.1}", link.rate_mbps),
                    format!(
                        "{:.0}",
                        100.0 * link.rate_mbps / link.effective_mbps().max(0.001)
                    ),
                ],
            }
        };
        self.links.iter().map(row).collect()
    }

    fn rooms(&self) -> Vec<Row> {
        let row = |room: &Room| {
            let users = room.viewers() + room.members();
            Row {
                // Users wait for a teacher.
                trouble: u64::from(room.streams.is_empty() && users > 0),
                load: users,
                cells: vec![
                    cut(&room.room, NAME),
                    room.streams.len().to_string(),
                    room.viewers().to_string(),
                    room.members().to_string(),
                    room.edges.len().to_string(),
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn snapshot() -> Snapshot {
        let node = |n: u32| {
            json!({
                "id": format!("relay-{n:02}"), "role": "relay", "boot": "", "region": "", "zone": "", "country": "",
                "city": "", "lat": 0, "lon": 0, "quic": [], "http": "", "rtmp": "", "admin": "", "version": "",
                "attached": [], "up": n != 7, "state": if n == 7 { "down" } else { "up" }, "groups": [], "leads": 0,
                "edges": 0, "rooms": 0, "viewers": 0, "members": 0, "publishers": 0,
                "status": {"tracks": 3, "subscriptions": n, "relays": 0, "edges": 0},
            })
        };
        let json = json!({
            "nodes": (0..40).map(node).collect::<Vec<_>>(),
            "links": [{"from": "a", "to": "b", "net": "internet", "up": true, "rtt_ms": 35.04, "loss": 0.021,
                       "rate_mbps": 50, "capacity_mbps": 200, "full": false, "price": 0, "neighbours": true,
                       "overrides": [], "since_ms": 0}],
            "rooms": [{"room": "a-room-with-a-very-long-name-indeed", "tenant": "default", "created_ms": 0,
                       "streams": [], "edges": []}],
        });
        output::decode(&json).unwrap()
    }

    #[test]
    fn a_screen_fits_the_terminal() {
        for (columns, lines) in [(80, 24), (80, 60), (40, 12), (1, 1)] {
            let text = snapshot().draw(Sort::Load, Some(Size { columns, lines }), None);
            assert!(
                text.lines().count() <= lines.max(2),
                "{columns} {lines}:\n{text}"
            );
            assert!(
                text.lines().all(|line| line.chars().count() <= columns),
                "{text}"
            );
        }
        let text = snapshot().draw(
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
    fn rows_are_sorted() {
        let first = |sort| {
            let text = snapshot().draw(sort, None, None);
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
