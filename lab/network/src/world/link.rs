//! One direction of a link in an emulated network. Like the [`Direction`] in it, it needs no I/O.
//! Each driver keeps one for each (from, to, net) that it carries.

use longspan_proto::{
    hash::{FNV_OFFSET, fnv1a},
    ids::Net,
    time::Time,
};
use serde::Serialize;

use super::{Endpoint, World};
use crate::wan::{Direction, Reason, Verdict};

/// One direction of a link.
///
/// Call [`EmulatedLink::update`] after the world has changed, and [`EmulatedLink::send`] once for
/// each packet in the order of sending. The random numbers derive from the world's seed and the two
/// endpoints, so they do not depend on other links.
#[derive(Debug, Clone)]
pub struct EmulatedLink {
    from: Endpoint,
    to: Endpoint,
    net: Net,
    direction: Direction,
    counts: Counts,
}

/// Traffic counters of a direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Packets sent.
    pub packets: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Packets lost in transit.
    pub lost: u64,
    /// Packets dropped because the bottleneck's queue was full.
    pub queue_full: u64,
}

impl EmulatedLink {
    /// The direction between two endpoints over `net`.
    pub fn new(world: &World, from: Endpoint, to: Endpoint, net: Net) -> EmulatedLink {
        let (one_way, profile) = world.between(&from, &to, &net);
        let seed = seed(world.seed, &from, &to, &net);
        EmulatedLink {
            direction: Direction::new(one_way, profile, seed),
            from,
            to,
            net,
            counts: Counts::default(),
        }
    }

    /// Applies changes of the world from the next packet on.
    pub fn update(&mut self, world: &World) {
        let (one_way, profile) = world.between(&self.from, &self.to, &self.net);
        self.direction.change(one_way, profile);
    }

    /// Decides whether and when a packet of `bytes` bytes that is sent at `now` arrives.
    pub fn send(&mut self, now: Time, bytes: usize) -> Verdict {
        let verdict = self.direction.send(now, bytes);
        self.counts.packets += 1;
        self.counts.bytes += bytes as u64;
        match verdict {
            Verdict::Deliver(_) => {}
            Verdict::Drop(Reason::Lost) => self.counts.lost += 1,
            Verdict::Drop(Reason::QueueFull) => self.counts.queue_full += 1,
        }
        verdict
    }

    /// The counters so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }
}

/// Every direction has its own random numbers, which are the same in every run.
fn seed(world: u64, from: &Endpoint, to: &Endpoint, net: &Net) -> u64 {
    let node = |who: &Endpoint| who.node.as_ref().map_or(String::new(), ToString::to_string);
    let names = [
        from.region.to_string(),
        node(from),
        to.region.to_string(),
        node(to),
        net.to_string(),
    ];
    let bytes = names.iter().flat_map(|name| name.bytes().chain([0]));
    fnv1a(FNV_OFFSET ^ world, bytes)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        matrix::{Matrix, Split},
        wan::Profile,
        world::{Change, Everywhere},
    };

    #[test]
    fn a_link_follows_changes_of_its_world_and_counts() {
        let who = |region: &str| Endpoint::in_region(region.parse().expect("a region"));
        let (beijing, sg) = (who("cn-beijing"), who("sg"));
        let everywhere = Everywhere::Same(Profile::default());
        let regions = [beijing.region.clone(), sg.region.clone()];
        let mut world =
            World::of_regions(&Matrix::bundled(), Split::Half, &everywhere, &regions, 1);
        let mut link = EmulatedLink::new(&world, beijing.clone(), sg.clone(), Net::internet());
        let at = |ms: u64| Time::from_micros(ms * 1_000);
        assert_eq!(link.send(at(0), 10), Verdict::Deliver(at(119)));
        world
            .apply(&Change::cut("cn-beijing", "sg").one_way())
            .expect("cut");
        link.update(&world);
        assert_eq!(link.send(at(1), 20), Verdict::Drop(Reason::Lost));
        // The other direction still works, and has its own random numbers.
        let mut back = EmulatedLink::new(&world, sg.clone(), beijing.clone(), Net::internet());
        assert_eq!(back.send(at(1), 20), Verdict::Deliver(at(120)));
        world
            .apply(&Change::restore("cn-beijing", "sg").one_way())
            .expect("restored");
        link.update(&world);
        assert_eq!(link.send(at(200), 30), Verdict::Deliver(at(319)));
        let counts = Counts {
            packets: 3,
            bytes: 60,
            lost: 1,
            queue_full: 0,
        };
        assert_eq!(link.counts(), counts);
        assert_ne!(
            seed(1, &beijing, &sg, &Net::internet()),
            seed(1, &sg, &beijing, &Net::internet())
        );
        assert_eq!(
            Duration::from_millis(119),
            world.between(&beijing, &sg, &Net::internet()).0
        );
    }
}
