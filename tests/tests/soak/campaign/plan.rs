//! The classes and the faults that a seed decides.

use std::{ops::Range, time::Duration};

use rand::{
    RngExt, SeedableRng,
    seq::{IndexedRandom, SliceRandom},
};
use rand_chacha::ChaCha8Rng;

/// Each has a relay and an edge, and the first has the controller. The last two are one country.
pub static REGIONS: [&str; 4] = ["hk", "sg", "cn-shanghai", "cn-guangzhou"];
pub const CONTROLLER: &str = "controller-1";

pub struct Plan {
    /// The classes of each room, which follow each other.
    pub rooms: [Vec<Class>; 3],
    /// It is held in the first room when all faults are repaired, so nothing of it may be missing.
    pub last_class: Class,
    pub ephemeral_edge: String,
    /// Each with its time since the beginning.
    pub faults: Vec<(Fault, Range<Duration>)>,
}

#[derive(Debug)]
pub struct Class {
    /// All identities end with it, so a visit shows which class it belongs to.
    pub name: String,
    pub room: &'static str,
    pub break_before: Duration,
    pub length: Duration,
    /// The backend creates the room with this home, and so waits for a controller. Otherwise the room opens by itself.
    pub home: Option<&'static str>,
    /// Otherwise all just leave.
    pub is_ended_by_teacher: bool,
    /// For how long that end refuses users, unless the room is created again.
    pub closed_for_s: u32,
    /// When the teacher bans Max.
    pub ban_at: Duration,
    /// The teacher is the first.
    pub users: Vec<User>,
}

#[derive(Debug)]
pub struct User {
    pub identity: String,
    pub role: Role,
    /// The index of the region whose edge it tries first.
    pub region: usize,
    pub joins_at: Duration,
    /// `None`: with the class's end.
    pub leaves_at: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Role {
    Teaches,
    Watches,
    Chats,
}

#[derive(Debug)]
pub enum Fault {
    /// These regions are cut off from the others.
    Partition(Vec<&'static str>),
    /// A node cannot send, or cannot receive.
    OneWay {
        node: String,
        is_outbound: bool,
    },
    Kill(String),
    Pause(String),
    FullDisk(String),
    ScaleIn(String),
}

/// The relays and the edges.
pub fn nodes() -> Vec<String> {
    let of_region = |region| ["relay", "edge"].map(|role| format!("{region}-{role}-1"));
    REGIONS.into_iter().flat_map(of_region).collect()
}

impl Plan {
    pub fn new(seed: u64) -> Plan {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut rooms = [("math", 2), ("art", 3), ("music", 1)].map(|(room, count)| {
            Vec::from_iter((1..=count).map(|number| Class::new(random, room, number)))
        });
        for room in &mut rooms {
            for next in 1..room.len() {
                if room[next].home.is_some() {
                    room[next - 1].closed_for_s = 3_600;
                }
            }
        }
        // A created room would stay open for an hour.
        rooms[2][0].home = None;
        rooms[2][0].is_ended_by_teacher = false;
        let ephemeral_edge = format!("{}-edge-1", REGIONS.choose(random).unwrap());
        Plan {
            rooms,
            last_class: Class {
                break_before: Duration::from_secs(6),
                ..Class::new(random, "math", 3)
            },
            faults: faults(random, &ephemeral_edge),
            ephemeral_edge,
        }
    }
}

impl Class {
    fn new(random: &mut ChaCha8Rng, room: &'static str, number: u32) -> Class {
        let name = format!("{room}{number}");
        let length = seconds(random, 18..30);
        let users = [
            ("li", Role::Teaches),
            ("max", Role::Watches),
            ("anna", Role::Watches),
            ("raj", Role::Chats),
            ("eve", Role::Chats),
        ];
        let users = users.map(|(user, role)| User {
            identity: format!("{user}-{name}"),
            role,
            region: random.random_range(0..REGIONS.len()),
            joins_at: seconds(random, 0..5),
            leaves_at: matches!(user, "anna" | "eve").then(|| length - seconds(random, 0..7)),
        });
        Class {
            name,
            room,
            break_before: seconds(random, 2..8),
            length,
            home: random
                .random_bool(0.5)
                .then(|| *REGIONS.choose(random).unwrap()),
            is_ended_by_teacher: true,
            closed_for_s: 1,
            ban_at: length - seconds(random, 5..12),
            users: users.into(),
        }
    }
}

/// Every kind of fault. Their lengths add up to more than the time in which they happen, so some overlap.
fn faults(random: &mut ChaCha8Rng, ephemeral_edge: &str) -> Vec<(Fault, Range<Duration>)> {
    let mut nodes = nodes();
    nodes.retain(|node| node != ephemeral_edge);
    nodes.shuffle(random);
    let full_disk = Fault::FullDisk(nodes.remove(0));
    // The controller is always among the five other nodes that fail.
    nodes.insert(random.random_range(0..5), CONTROLLER.to_owned());
    let count = random.random_range(1..=2);
    let all = [
        Fault::Partition(REGIONS.sample(random, count).copied().collect()),
        Fault::OneWay {
            node: nodes.remove(0),
            is_outbound: random.random(),
        },
        Fault::Kill(nodes.remove(0)),
        Fault::Kill(nodes.remove(0)),
        Fault::Pause(nodes.remove(0)),
        Fault::Pause(nodes.remove(0)),
        full_disk,
        Fault::ScaleIn(ephemeral_edge.to_owned()),
    ];
    let schedule = |fault| {
        let start = seconds(random, 3..55);
        (fault, start..start + seconds(random, 10..25))
    };
    all.map(schedule).into()
}

fn seconds(random: &mut ChaCha8Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range.start * 1_000..range.end * 1_000))
}
