//! The nets of a new node: `internet`, and those of `--net`.

use std::net::{IpAddr, SocketAddr};

use longspan_command::{Failure, Outcome, Role, local::files::section};
use toml::{Table, Value};

use super::ports::{free, is_free, is_free_udp};
use crate::{
    config::{
        self,
        values::{self, Fault},
    },
    role::has_device,
};

/// The first port that is tried for each net.
const PORT: u16 = 7443;

/// One `--net`.
#[derive(Debug, Clone, PartialEq)]
pub struct NetOption {
    name: String,
    ip: IpAddr,
    port: Option<u16>,
    device: Option<String>,
    capacity_mbps: Option<f64>,
    /// A host, and its port if that is not the listener's.
    advertise: Option<(String, Option<u16>)>,
}

impl NetOption {
    /// Parses `NAME=ADDRESS[:PORT][,device=DEV][,capacity=MBPS][,advertise=HOST[:PORT]]`.
    pub fn parse(text: &str) -> Result<NetOption, String> {
        let (name, rest) = text.split_once('=').ok_or("expected NAME=ADDRESS")?;
        values::check_net(name, 1)?;
        let mut parts = rest.split(',').map(str::trim);
        let (ip, port) = host_and_port(parts.next().unwrap_or_default());
        let mut net = NetOption {
            name: name.to_owned(),
            ip: ip
                .parse()
                .map_err(|_| format!("{ip}: expected an IP address of this machine"))?,
            port: port.filter(|port| *port != 0),
            device: None,
            capacity_mbps: None,
            advertise: None,
        };
        for part in parts {
            let check = |key, value: Value| match values::check(Role::Relay, key, &value) {
                Ok(()) => Ok(()),
                Err(Fault::Fatal(why) | Fault::Tolerated(why)) => Err(format!("{part}: {why}")),
            };
            match part.split_once('=') {
                Some(("device", device)) => {
                    check("nets.NAME.device", device.into())?;
                    net.device = Some(device.to_owned());
                }
                Some(("capacity", mbps)) => {
                    let mbps = mbps
                        .parse()
                        .map_err(|_| format!("{part}: expected a number of Mbit/s"))?;
                    check("nets.NAME.capacity_mbps", Value::Float(mbps))?;
                    net.capacity_mbps = Some(mbps);
                }
                Some(("advertise", address)) => {
                    let (host, port) = host_and_port(address);
                    let address = values::join_address(&host, port.unwrap_or(PORT));
                    check("nets.NAME.advertise", vec![address].into())?;
                    net.advertise = Some((host, port));
                }
                _ => return Err(format!("{part}: expected device=, capacity= or advertise=")),
            }
        }
        Ok(net)
    }

    fn failure(&self, why: impl std::fmt::Display) -> Failure {
        Failure::usage(format!("--net {}: {why}", self.name))
    }

    fn check(&self, role: Role, earlier: &[NetOption]) -> Outcome {
        values::check_net(&self.name, earlier.len() + 1).map_err(|why| self.failure(why))?;
        let why = if role == Role::Controller {
            "only relays and edges have nets".to_owned()
        } else if earlier.iter().any(|it| it.name == self.name) {
            "this net is given twice".to_owned()
        } else if !is_free_udp(SocketAddr::new(self.ip, 0)) {
            format!("{} is not an address of this machine", self.ip)
        } else if let Some(device) = self.device.as_ref().filter(|it| !has_device(it)) {
            format!("this machine has no network interface {device}")
        } else if role == Role::Relay && self.ip.is_unspecified() && self.advertise.is_none() {
            format!(
                "other nodes cannot connect to {}; add advertise=HOST",
                self.ip
            )
        } else {
            return Ok(());
        };
        Err(self.failure(why))
    }

    fn section(&self, listen: SocketAddr) -> Table {
        let mut table = section([("listen", listen.to_string().into())]);
        let advertise = self.advertise.as_ref().map(|(host, port)| {
            vec![values::join_address(host, port.unwrap_or(listen.port()))].into()
        });
        for (key, value) in [
            ("advertise", advertise),
            ("device", self.device.clone().map(Value::from)),
            ("capacity_mbps", self.capacity_mbps.map(Value::from)),
        ] {
            table.extend(value.map(|value| (key.to_owned(), value)));
        }
        table
    }
}

/// Checks the options, and chooses ports that are free for UDP and TCP. Returns `quic.listen` and `[nets]`.
pub fn plan(nets: &[NetOption], role: Role) -> Outcome<(SocketAddr, Table)> {
    let is_usable = |at: SocketAddr, taken: &[SocketAddr]| {
        !taken.iter().any(|it| values::overlap(*it, at)) && is_free(at) && is_free_udp(at)
    };
    // Ports that were given come first.
    let mut taken = Vec::new();
    for (index, net) in nets.iter().enumerate() {
        net.check(role, &nets[..index])?;
        if let Some(at) = net.port.map(|port| SocketAddr::new(net.ip, port)) {
            if !is_usable(at, &taken) {
                return Err(net.failure(format!(
                    "cannot listen on {at}; the port must be free for UDP and TCP"
                )));
            }
            taken.push(at);
        }
    }
    let mut choose = |ip| {
        let chosen = free(ip, PORT, |at| is_usable(at, &taken));
        chosen.inspect(|at| taken.push(*at))
    };
    let quic = choose(config::wildcard())?;
    let mut sections = Table::new();
    for net in nets {
        let listen = match net.port {
            Some(port) => SocketAddr::new(net.ip, port),
            None => choose(net.ip)?,
        };
        sections.insert(net.name.clone(), net.section(listen).into());
    }
    Ok((quic, sections))
}

/// Splits `HOST[:PORT]`. An IPv6 address without a port may be in brackets.
fn host_and_port(text: &str) -> (String, Option<u16>) {
    match values::split_address(text) {
        Some((host, port)) => (host, Some(port)),
        None => (text.trim_matches(['[', ']']).to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn planned(options: &[&str]) -> Result<(SocketAddr, Table), String> {
        let nets = options.iter().map(|text| NetOption::parse(text));
        let nets = nets.collect::<Result<Vec<_>, _>>()?;
        plan(&nets, Role::Relay).map_err(|failure| failure.to_string())
    }

    #[test]
    fn each_net_gets_its_own_port() {
        let first = "a=127.0.0.1,device=lo,capacity=2.5,advertise=a.example.org";
        let (quic, nets) = planned(&[first, "b=0.0.0.0,advertise=[2001:db8::1]:9"]).unwrap();
        let net = |name: &str| -> config::NetConfig { nets[name].clone().try_into().unwrap() };
        let (a, b) = (net("a"), net("b"));
        assert!(quic.port() < a.listen.port() && a.listen.port() < b.listen.port());
        assert_eq!(a.advertise, [format!("a.example.org:{}", a.listen.port())]);
        assert_eq!(
            (a.device.as_deref(), a.capacity_mbps),
            (Some("lo"), Some(2.5))
        );
        assert_eq!(b.advertise, ["[2001:db8::1]:9"]);
    }

    #[test]
    fn options_that_cannot_work_are_refused() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let in_use = format!("a={}", tcp.local_addr().unwrap());
        for (options, expected) in [
            (&["127.0.0.1"][..], "NAME=ADDRESS"),
            (&["internet=127.0.0.1"], "[quic]"),
            (&["a=a.example.org"], "expected an IP address"),
            (&["a=192.0.2.1"], "not an address of this machine"),
            (&["a=0.0.0.0"], "add advertise=HOST"),
            (&["a=127.0.0.1,speed=5"], "expected device="),
            (&["a=127.0.0.1,capacity=0"], "must be between"),
            (&["a=127.0.0.1,device=absent0"], "no network interface"),
            (&["a=127.0.0.1", "a=127.0.0.2"], "twice"),
            (&[&in_use], "free for UDP and TCP"),
        ] {
            let error = planned(options).unwrap_err();
            assert!(error.contains(expected), "{options:?}: {error}");
        }
    }
}
