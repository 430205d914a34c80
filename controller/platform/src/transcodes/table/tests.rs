use longspan_core::state::jobs::{JobEdge, StreamClaim};
use longspan_proto::{
    control::{JobStatus, JobStatuses},
    ids::{BootId, Generation},
};

use super::*;

/// A leader with edges `hk-1`, `hk-2` and `sg-1` of two slots each. All streams are published at `hk-1`.
struct World {
    table: Table,
    edges: Edges,
    room: RoomActivity,
    seconds: u64,
    /// What `hk-1` knows of each rendition.
    offers: BTreeMap<String, TranscodeOffer>,
    silence: Duration,
}

impl World {
    fn new() -> World {
        let edge = |(id, region, country): (&str, &str, &str)| {
            let info = JobEdge {
                id: id.parse().unwrap(),
                boot: BootId(1),
                region: region.parse().unwrap(),
                country: country.into(),
                http: String::new(),
                conn: Some(1),
                is_free: true,
                is_ephemeral: false,
            };
            let report = Some(JobStatuses {
                transcode_slots: 2,
                ..JobStatuses::default()
            });
            let jobs = Tally::default();
            (
                info.id.clone(),
                Edge {
                    info,
                    is_lost: false,
                    jobs,
                    report,
                },
            )
        };
        let claim = StreamClaim {
            generation: Generation(7),
            origin: "hk-1".parse().unwrap(),
            claimed_ms: 0,
        };
        let streams = (0..100).map(|n| (format!("s{n}").parse().unwrap(), claim.clone()));
        World {
            table: Table::default(),
            edges: [
                ("hk-1", "hk", "HK"),
                ("hk-2", "hk", "HK"),
                ("sg-1", "sg", "SG"),
            ]
            .map(edge)
            .into(),
            room: RoomActivity {
                tenant: "north".into(),
                streams: streams.collect(),
                ..RoomActivity::default()
            },
            seconds: 20,
            offers: BTreeMap::new(),
            silence: Duration::ZERO,
        }
    }

    /// A second later. Returns the job's edge, or the refusal.
    fn ask(&mut self, stream: &str, is_needed: bool) -> String {
        self.seconds += 1;
        let known = self.offers.get(stream).cloned().unwrap_or_default();
        let room = RoomName {
            tenant: self.room.tenant.parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        let demand = Demand {
            room: room.clone(),
            stream: stream.parse().unwrap(),
            task: Transcode {
                tenant: self.room.tenant.clone(),
                stream: stream.into(),
                generation: 7,
                rendition: "180p".into(),
                track: known.track,
                ..Transcode::default()
            },
            edge: known.edge.parse().ok(),
            is_needed,
            silence: self.silence,
        };
        let facts = Facts {
            now: Duration::from_secs(self.seconds),
            is_new_leader: self.seconds < 10,
            seed: self.seconds as u32,
            origin: &"hk-1".parse().unwrap(),
            rooms: &[(room, self.room.clone())].into(),
            edges: &self.edges,
        };
        let offer = self.table.offer(&facts, &[demand]).0.offers.remove(0);
        if offer.is_unknown {
            return "unknown".into();
        }
        self.offers.insert(stream.into(), offer.clone());
        offer.edge + &offer.refusal
    }

    fn edge(&mut self, id: &str) -> &mut Edge {
        self.edges.get_mut(&id.parse::<NodeId>().unwrap()).unwrap()
    }

    fn jobs(&mut self) -> Vec<(NodeId, Job)> {
        self.table
            .jobs(Duration::from_secs(self.seconds), &self.edges)
    }

    /// The edge of the only job reports this.
    fn report(&mut self, error: &str, is_failing: bool) {
        let [(edge, job)] = self.jobs().try_into().unwrap();
        self.edge(&edge).report.as_mut().unwrap().jobs = vec![JobStatus {
            id: job.id,
            error: error.into(),
            is_failing,
            ..JobStatus::default()
        }];
    }
}

#[test]
fn a_needed_rendition_has_one_job_as_near_as_possible() {
    let mut world = World::new();
    assert_eq!(world.ask("s0", false), "");
    assert_eq!(world.jobs(), []);
    let edges = ["s0", "s0", "s1", "s2", "s3", "s4", "s5"].map(|it| world.ask(it, true));
    assert_eq!(
        edges,
        ["hk-1", "hk-1", "hk-1", "hk-2", "hk-2", "sg-1", "sg-1"]
    );
    assert_eq!((world.jobs().len(), world.table.count("north")), (6, 6));
    assert!(world.ask("s6", false).contains("limit of jobs"));
    assert_eq!(
        [world.ask("s0", false), world.ask("s6", true)],
        ["", "hk-1"]
    );
    assert_eq!(world.ask("unclaimed", true), "unknown");
    world.seconds += 60;
    assert!(
        world.jobs().is_empty() && world.table.entries.is_empty() && world.table.loads.is_empty()
    );
}

#[test]
fn residency_quota_and_the_rooms_setting_apply() {
    let mut world = World::new();
    assert_eq!(world.ask("s0", true), "hk-1");
    world.room.countries = ["SG".into()].into();
    assert_eq!(world.ask("s0", true), "sg-1");
    world.room.transcode_quota = Some(1);
    assert_eq!(world.ask("s0", true), "sg-1");
    assert!(world.ask("s1", true).contains("quota of 1"));
    world.room.transcoding = Some(Transcoding::Off);
    assert!(world.ask("s0", true).contains("off in this room"));
    assert_eq!(world.jobs(), []);
}

#[test]
fn one_tenant_leaves_jobs_for_another() {
    let mut world = World::new();
    world.room.has_other_tenants = true;
    world.edges.retain(|id, _| &**id == "hk-1");
    world.edge("hk-1").report.as_mut().unwrap().transcode_slots = 50;
    let last = (0..100).map(|n| world.ask(&format!("s{n}"), true)).last();
    assert!(last.unwrap().contains("share"));
    world.room.tenant = "south".into();
    assert_eq!(world.ask("s99", true), "hk-1");
}

#[test]
fn a_job_leaves_an_edge_that_drains_or_dies() {
    let mut world = World::new();
    assert_eq!(world.ask("s0", true), "hk-1");
    world.report("", true);
    assert_eq!(world.ask("s0", true), "hk-2");
    world.edge("hk-1").info.is_free = false;
    world.edge("hk-2").info.conn = None;
    assert_eq!(world.ask("s0", true), "hk-2", "its frames still arrive");
    world.silence = Duration::from_secs(1);
    assert_eq!(world.ask("s0", true), "sg-1");
    world.report("", true);
    assert_eq!(world.ask("s0", true), "sg-1", "no other edge is able");
}

#[test]
fn a_stream_that_makes_ffmpeg_fail_is_tried_less_and_less() {
    let mut world = World::new();
    let mut attempts = Vec::new();
    while world.seconds < 1_000 {
        let answer = world.ask("s0", true);
        if !answer.ends_with(": it has crashed") {
            attempts.push((world.seconds - 21, answer));
            world.report("it has crashed", true);
        }
    }
    let (seconds, edges): (Vec<_>, Vec<_>) = attempts.into_iter().unzip();
    assert_eq!(seconds, [0, 1, 12, 33, 74, 155, 316, 617, 918]);
    assert_eq!(edges[..2], ["hk-1", "hk-2"]);

    // Nobody watches for ten minutes, so the next failure is a first one again.
    while world.seconds < 1_600 {
        world.ask("s0", false);
    }
    assert_eq!(world.ask("s0", true), "hk-1");
    world.report("it has crashed", true);
    assert_eq!(world.ask("s0", true), "hk-2");
}

#[test]
fn a_new_leader_keeps_the_jobs() {
    let mut world = World::new();
    world.ask("s0", true);
    let before = world.jobs();
    (world.table, world.seconds) = (Table::default(), 0);
    world.edges.values_mut().for_each(|edge| edge.report = None);
    assert_eq!(
        [world.ask("s0", true), world.ask("s1", false)],
        ["hk-1", "unknown"]
    );
    assert_eq!(world.jobs(), before);
}
