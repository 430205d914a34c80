//! A school behind a NAT router, and the internet, as three network namespaces. The test's own process is in the school.

use std::{env, fs, process::Command};

use longspan_tests::{
    eventually,
    process::{Process, stdout_of},
};

/// The backbone's machine.
pub const BACKBONE: &str = "203.0.113.1";
/// The router, as the internet sees it.
pub const PUBLIC: &str = "203.0.113.2";
/// The school's machine. Chromium lets no page on plain HTTP reach an address of RFC 1918.
pub const SCHOOL: &str = "198.51.100.2";

/// Another network namespace.
pub struct Host(Process);

impl Host {
    pub async fn new() -> Host {
        let mut holder = Command::new("unshare");
        let holder = Process::spawn("a host", holder.args(["--net", "sleep", "infinity"]));
        let namespace = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        let is_apart = async || namespace(&holder.id().to_string()) != namespace("self");
        eventually("a namespace", is_apart).await;
        Host(holder)
    }

    /// The same command on this host.
    pub fn enter(&self, command: &Command) -> Command {
        let mut entered = Command::new("nsenter");
        entered.args(["--net", "--target", &self.0.id().to_string()]);
        entered.arg(command.get_program()).args(command.get_args());
        for (name, _) in env::vars().filter(|(name, _)| name.starts_with("LONGSPAN_")) {
            entered.env_remove(name);
        }
        entered
    }

    /// Runs a script on it, and returns its output.
    pub fn run(&self, script: &str) -> String {
        stdout_of(&mut self.enter(&shell(script)))
    }
}

/// Returns the router and the backbone's machine, which has no route into the school.
pub async fn connect() -> (Host, Host) {
    let (router, backbone) = (Host::new().await, Host::new().await);
    stdout_of(&mut shell(&format!(
        "ip link add name uplink type veth peer name lan netns {}
         ip address add {SCHOOL}/24 dev uplink && ip link set uplink up
         ip route add default via 198.51.100.1",
        router.0.id()
    )));
    router.run(&format!(
        "ip link add name wan type veth peer name eth netns {}
         ip address add 198.51.100.1/24 dev lan && ip link set lan up
         ip address add {PUBLIC}/24 dev wan && ip link set wan up
         echo 1 >/proc/sys/net/ipv4/ip_forward
         nft add table ip router
         nft add chain ip router nat '{{ type nat hook postrouting priority 100; }}'
         nft add rule ip router nat oifname wan masquerade
         nft add chain ip router firewall '{{ type filter hook forward priority 0; }}'
         nft add rule ip router firewall iifname wan ct state new drop",
        backbone.0.id()
    ));
    backbone.run(&format!(
        "ip link set lo up && ip address add {BACKBONE}/24 dev eth && ip link set eth up"
    ));
    (router, backbone)
}

/// The bytes that have come into the school, with all headers.
pub fn uplink_bytes() -> u64 {
    let devices = fs::read_to_string("/proc/self/net/dev").expect("the counters");
    let (_, counters) = devices.split_once("uplink:").expect("the device");
    let received = counters.split_whitespace().next();
    received.and_then(|it| it.parse().ok()).expect("a number")
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    let path = "PATH=$PATH:/usr/sbin:/sbin";
    command.args(["-ec", &format!("{path}\n{script}")]);
    command
}
