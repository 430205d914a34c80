//! The hosts of a lab and the network between them, from the command line.

use std::path::PathBuf;

use longspan_command::{
    Failure, Outcome,
    local::{network, plan},
    text_file,
};
use longspan_lab::{
    matrix::{Matrix, Split},
    tun::{self, Spec},
    world::{Player, Schedule, World},
};
use longspan_proto::{ids::NodeId, time::Time};

/// The emulated world of a lab
#[derive(Debug, Clone, clap::Args)]
pub struct LabOptions {
    /// Regions, each with one host named after the region
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    regions: Vec<String>,
    /// Hosts, instead of --regions: NAME=REGION or NAME=REGION/ZONE
    #[arg(
        long,
        value_name = "NAME=REGION,…",
        value_delimiter = ',',
        conflicts_with = "regions"
    )]
    hosts: Vec<String>,
    /// Complete world definition, as printed by --print-world
    #[arg(long, value_name = "FILE.json", conflicts_with_all = ["regions", "hosts", "matrix", "asymmetric"])]
    world: Option<PathBuf>,
    /// Round-trip time matrix, in the format of lab/data/rtt_internet_ms.csv
    #[arg(long, value_name = "FILE.csv")]
    matrix: Option<PathBuf>,
    /// Split round-trip times unevenly: each direction gets 0.3 to 0.7 of it, chosen by seed
    #[arg(long)]
    asymmetric: bool,
    /// Network profile: clean, internet, china-inbound, brownout, or a TOML file
    #[arg(long, value_name = "NAME|FILE", default_value = "clean")]
    profile: String,
    /// Random seed for packet loss, jitter and asymmetry
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Schedule of network changes, timed from the start of COMMAND
    #[arg(long, value_name = "FILE.toml")]
    schedule: Option<PathBuf>,
}

/// The network, its hosts in the order of the command line, and its changes over time.
pub struct LabConfig {
    /// Has all hosts as nodes.
    pub world: World,
    /// At least one.
    pub hosts: Vec<NodeId>,
    /// Empty without `--schedule`.
    pub schedule: Schedule,
}

impl LabOptions {
    /// Reads and checks all options.
    pub fn read(&self) -> Outcome<LabConfig> {
        let (world, hosts) = match &self.world {
            Some(file) => {
                let world = World::read(file).map_err(Failure::usage)?;
                let hosts = world.nodes.keys().cloned().collect();
                (world, hosts)
            }
            None => self.build()?,
        };
        if hosts.is_empty() {
            return Err(Failure::usage(
                "a lab requires at least one host; pass --regions, --hosts or a --world with nodes",
            ));
        }
        let schedule = self.read_schedule(&world)?;
        Ok(LabConfig {
            world,
            hosts,
            schedule,
        })
    }

    fn build(&self) -> Outcome<(World, Vec<NodeId>)> {
        let matrix = network::matrix("--matrix", self.matrix.as_deref())?;
        let everywhere = network::everywhere(&self.profile)?;
        let specs = if self.hosts.is_empty() {
            let regions = self
                .regions
                .iter()
                .map(|region| (region.as_str(), region.as_str()));
            specs(regions, &matrix)?
        } else {
            let hosts = self.hosts.iter().map(|host| {
                host.split_once('=').ok_or_else(|| {
                    Failure::usage(format!("--hosts {host:?}: expected NAME=REGION"))
                })
            });
            specs(hosts.collect::<Outcome<Vec<_>>>()?.into_iter(), &matrix)?
        };
        let split = if self.asymmetric {
            Split::Drawn { seed: self.seed }
        } else {
            Split::Half
        };
        let hosts = specs.iter().map(|spec| spec.name.clone()).collect();
        let placed = tun::place(&specs).map_err(Failure::usage)?;
        Ok((
            World::new(&matrix, split, &everywhere, placed, self.seed),
            hosts,
        ))
    }

    fn read_schedule(&self, world: &World) -> Outcome<Schedule> {
        let Some(file) = &self.schedule else {
            return Ok(Schedule::default());
        };
        let failed = |why: &dyn std::fmt::Display| {
            Failure::usage(format!("--schedule {}: {why}", file.display()))
        };
        let text = text_file::read(file).map_err(|error| failed(&error))?;
        let schedule = Schedule::parse(&text).map_err(|error| failed(&error))?;
        Player::new(&schedule, world, Time::ZERO).map_err(|error| failed(&error))?;
        Ok(schedule)
    }
}

fn specs<'a>(
    hosts: impl Iterator<Item = (&'a str, &'a str)>,
    matrix: &Matrix,
) -> Outcome<Vec<Spec>> {
    let specs = hosts.map(|(name, place)| {
        let (region, zone) = match place.trim().split_once('/') {
            Some((region, zone)) => (region, Some(zone)),
            None => (place.trim(), None),
        };
        let region = plan::region(region, matrix)?;
        Ok(Spec {
            name: name.trim().parse().map_err(Failure::usage)?,
            region: region.clone(),
            zone: zone.map(str::parse).transpose().map_err(Failure::usage)?,
            lines: Vec::new(),
        })
    });
    specs.collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        options: LabOptions,
    }

    fn read(arguments: &[&str]) -> Outcome<LabConfig> {
        let line = ["lab"].iter().chain(arguments);
        Line::try_parse_from(line)
            .map_err(Failure::usage)?
            .options
            .read()
    }

    fn refused(arguments: &[&str]) -> String {
        let config = read(arguments).map(|_| ());
        config.expect_err("refused").to_string()
    }

    #[test]
    fn hosts_are_in_the_order_of_the_options() {
        let config = read(&["--regions", "sg,cn-beijing"]).expect("a world");
        assert_eq!(
            config.hosts,
            ["sg", "cn-beijing"].map(|name| name.parse().expect("a name"))
        );
        assert_eq!(config.world.links.len(), 2);
        let config = read(&["--hosts", "a=hk/east,b=hk/west"]).expect("a world");
        let zone = &config.world.nodes["b"].zone;
        assert_eq!(zone.as_deref(), Some("west"));
        // What is printed can be read.
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("world.json");
        config.world.write(&file).expect("written");
        let file = file.to_str().expect("a path");
        assert_eq!(
            read(&["--world", file]).expect("a world").world,
            config.world
        );
    }

    #[test]
    fn invalid_options_are_refused() {
        assert!(refused(&[]).contains("--regions"));
        assert!(refused(&["--regions", "cn-shangai"]).contains("did you mean cn-shanghai"));
        assert!(refused(&["--hosts", "hk"]).contains("\"hk\": expected NAME=REGION"));
        assert!(refused(&["--hosts", "A=hk"]).contains("node id"));
        assert!(refused(&["--hosts", "a=hk,a=sg"]).contains("host a is listed twice"));
        assert!(refused(&["--regions", "hk", "--profile", "cleen"]).contains("cleen"));
        assert!(refused(&["--regions", "hk", "--world", "x.json"]).contains("cannot be used with"));
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("rtt.csv");
        fs::write(&file, "region,hk,sg\nhk,0,33\nsg,,0\n").expect("written");
        let config = refused(&[
            "--regions",
            "hk",
            "--matrix",
            file.to_str().expect("a path"),
        ]);
        assert!(config.contains("the pair sg – hk is missing"), "{config}");
        fs::write(
            &file,
            "[[step]]\nat_ms = 1\nfrom = 'x'\nto = 'hk'\naction = 'cut'\n",
        )
        .expect("written");
        let config = refused(&[
            "--regions",
            "hk",
            "--schedule",
            file.to_str().expect("a path"),
        ]);
        assert!(
            config.contains("step 1") && config.contains(" x"),
            "{config}"
        );
    }
}
