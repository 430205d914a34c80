//! Chooses the ports of a backbone on one machine.

use std::{
    env, fmt,
    fs::{self, File, OpenOptions, TryLockError},
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    str::FromStr,
};

use crate::failure::{Failure, Outcome};

/// Ports of a backbone that does not use the default ones: `REGIONS` for each purpose.
pub const RANGE: u16 = 200;

/// Largest number of regions.
const REGIONS: usize = 20;

/// Largest number of extra nets: their ports fill the rest of the range.
pub const NETS: usize = 2;

/// `auto` searches here: below the ports of outgoing connections on Linux (from 32768).
const AUTO: std::ops::Range<u16> = 20_000..32_000;

/// The purpose of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// gRPC of the controller, for nodes.
    Grpc,
    /// HTTP of the controller, for operators and browsers.
    Dashboard,
    /// Admin listener of the controller.
    ControllerAdmin,
    /// Listener of `up` for `longspan lab`.
    Control,
    /// QUIC of a relay (UDP).
    RelayQuic,
    /// QUIC of a relay on the extra net with this index (UDP).
    RelayNet(u16),
    /// Admin listener of a relay.
    RelayAdmin,
    /// QUIC of an edge (UDP).
    EdgeQuic,
    /// HTTP of an edge, for players.
    EdgeHttp,
    /// RTMP of an edge, for encoders.
    EdgeRtmp,
    /// Admin listener of an edge.
    EdgeAdmin,
    /// WebRTC of an edge (UDP).
    EdgeWebRtc,
}

impl Purpose {
    /// The default port (docs/operator/planning.md). On one machine there are many nodes, so this is the port of the
    /// first one, and the others follow.
    pub fn default_port(self) -> u16 {
        match self {
            Purpose::Grpc => 7440,
            Purpose::Dashboard => 7480,
            Purpose::ControllerAdmin => 9090,
            Purpose::Control => 7490,
            Purpose::RelayQuic => 7443,
            Purpose::RelayNet(net) => 7643 + net * 100,
            Purpose::RelayAdmin => 9101,
            Purpose::EdgeQuic => 7543,
            Purpose::EdgeHttp => 8101,
            Purpose::EdgeRtmp => 1935,
            Purpose::EdgeAdmin => 9201,
            Purpose::EdgeWebRtc => 8189,
        }
    }

    /// Offset of the first port from the base of a range.
    fn offset(self) -> u16 {
        match self {
            Purpose::Grpc => 0,
            Purpose::Dashboard => 1,
            Purpose::ControllerAdmin => 2,
            Purpose::Control => 3,
            Purpose::RelayQuic => 20,
            Purpose::RelayAdmin => 40,
            Purpose::EdgeQuic => 60,
            Purpose::EdgeHttp => 80,
            Purpose::EdgeRtmp => 100,
            Purpose::EdgeAdmin => 120,
            Purpose::EdgeWebRtc => 140,
            Purpose::RelayNet(net) => 160 + net * REGIONS as u16,
        }
    }

    fn is_udp(self) -> bool {
        matches!(
            self,
            Purpose::RelayQuic | Purpose::RelayNet(_) | Purpose::EdgeQuic | Purpose::EdgeWebRtc
        )
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Purpose::Grpc => "the controller's gRPC",
            Purpose::Dashboard => "the dashboard",
            Purpose::ControllerAdmin => "the controller's admin listener",
            Purpose::Control => "longspan lab",
            Purpose::RelayQuic | Purpose::RelayNet(_) => "a relay's QUIC",
            Purpose::RelayAdmin => "a relay's admin listener",
            Purpose::EdgeQuic => "an edge's QUIC",
            Purpose::EdgeHttp => "an edge's HTTP",
            Purpose::EdgeRtmp => "an edge's RTMP",
            Purpose::EdgeAdmin => "an edge's admin listener",
            Purpose::EdgeWebRtc => "an edge's WebRTC",
        })
    }
}

/// The value of `--port-base`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortBase {
    /// A free range.
    Auto,
    /// The range that begins here.
    At(u16),
}

impl FromStr for PortBase {
    type Err = String;
    fn from_str(text: &str) -> Result<PortBase, String> {
        if text == "auto" {
            return Ok(PortBase::Auto);
        }
        match text.parse::<u16>() {
            Ok(base) if (1_024..=u16::MAX - RANGE).contains(&base) => Ok(PortBase::At(base)),
            _ => Err(format!(
                "must be auto, or a number from 1024 to {}",
                u16::MAX - RANGE
            )),
        }
    }
}

/// Chooses ports that are free now.
#[derive(Debug, Default)]
pub struct Ports {
    base: Option<u16>,
    /// A port that is in use is an error. Otherwise another port replaces it.
    fixed: bool,
    /// Locked as long as the range is in use, so that another `up` chooses another range.
    _lock: Option<File>,
    /// The range of replacement ports.
    fallback: Option<Box<Ports>>,
}

impl Ports {
    /// Uses the range of `--port-base`, or by default the default ports as far as they are free.
    pub fn new(base: Option<PortBase>) -> Outcome<Ports> {
        match base {
            Some(PortBase::Auto) => Ports::auto(),
            Some(PortBase::At(base)) => Ok(Ports {
                base: Some(base),
                fixed: true,
                ..Ports::default()
            }),
            None => Ok(Ports::default()),
        }
    }

    /// Finds a range that no program uses and no other `up` has locked.
    pub fn auto() -> Outcome<Ports> {
        for base in AUTO.step_by(usize::from(RANGE)) {
            let lock = match lock(base) {
                Lock::Ours(lock) => Some(lock),
                Lock::Theirs => continue,
                // The lock file belongs to another user. If that user starts a backbone at the same time, one of
                // them fails to bind.
                Lock::Unknown => None,
            };
            let free = (base..base + RANGE).all(|port| {
                let address = SocketAddr::from(([127, 0, 0, 1], port));
                is_free(address, false) && is_free(address, true)
            });
            if free {
                return Ok(Ports {
                    base: Some(base),
                    fixed: true,
                    _lock: lock,
                    fallback: None,
                });
            }
        }
        Err(Failure::failed(format!(
            "no {RANGE} consecutive free ports between {} and {}",
            AUTO.start, AUTO.end
        )))
    }

    /// The port of the listener with this purpose and index.
    pub fn take(&mut self, purpose: Purpose, index: usize, ip: IpAddr) -> Outcome<SocketAddr> {
        if index >= REGIONS {
            return Err(Failure::usage(format!(
                "at most {REGIONS} regions are supported"
            )));
        }
        let first = self
            .base
            .map_or(purpose.default_port(), |base| base + purpose.offset());
        let address = SocketAddr::new(ip, first + index as u16);
        if is_free(address, purpose.is_udp()) {
            return Ok(address);
        }
        if self.fixed {
            return Err(Failure::failed(format!(
                "port {} ({purpose}) is in use by another process; stop it, or use --port-base auto",
                address.port()
            )));
        }
        let fallback = match &mut self.fallback {
            Some(fallback) => fallback,
            none => none.insert(Box::new(Ports::auto()?)),
        };
        let instead = fallback.take(purpose, index, ip)?;
        eprintln!(
            "longspan up: port {} ({purpose}) is in use by another process; using {}",
            address.port(),
            instead.port()
        );
        Ok(instead)
    }
}

/// The ports of a free range on loopback, one after another, for listeners that no person has to find.
#[derive(Debug)]
pub struct AnyPorts {
    range: Ports,
    taken: u16,
}

impl AnyPorts {
    /// The range is reserved until this is dropped.
    pub fn reserve() -> Outcome<AnyPorts> {
        Ports::auto().map(|range| AnyPorts { range, taken: 0 })
    }

    /// The next port, for TCP or UDP.
    pub fn take(&mut self) -> Outcome<SocketAddr> {
        let base = self.range.base.filter(|_| self.taken < RANGE);
        let port = base.ok_or_else(|| Failure::failed("too many listeners"))? + self.taken;
        self.taken += 1;
        Ok(SocketAddr::from(([127, 0, 0, 1], port)))
    }
}

enum Lock {
    Ours(File),
    Theirs,
    Unknown,
}

/// Locks the file of a range until the process ends.
fn lock(base: u16) -> Lock {
    let folder = env::temp_dir().join("longspan-ports");
    let _ = fs::create_dir_all(&folder);
    let file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(folder.join(base.to_string()));
    match file.map(|file| (file.try_lock(), file)) {
        Ok((Ok(()), file)) => Lock::Ours(file),
        Ok((Err(TryLockError::WouldBlock), _)) => Lock::Theirs,
        _ => Lock::Unknown,
    }
}

fn is_free(address: SocketAddr, udp: bool) -> bool {
    if udp {
        UdpSocket::bind(address).is_ok()
    } else {
        TcpListener::bind(address).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_is_a_number_or_auto() {
        assert_eq!("auto".parse(), Ok(PortBase::Auto));
        assert_eq!("20000".parse(), Ok(PortBase::At(20_000)));
        assert!("80".parse::<PortBase>().is_err());
        assert!("65500".parse::<PortBase>().is_err());
        assert!("free".parse::<PortBase>().is_err());
    }

    #[test]
    fn a_port_in_use_is_an_error_or_is_replaced() {
        let mut ports = Ports::auto().expect("free ports");
        let ip = IpAddr::from([127, 0, 0, 1]);
        let address = ports.take(Purpose::Grpc, 0, ip).expect("a port");
        let _taken = TcpListener::bind(address).expect("it is free");
        let error = ports
            .take(Purpose::Grpc, 0, ip)
            .expect_err("taken")
            .to_string();
        assert!(error.contains(&address.port().to_string()), "{error}");
        assert!(
            error.contains("gRPC") && error.contains("--port-base auto"),
            "{error}"
        );
        ports.fixed = false;
        let other = ports.take(Purpose::Grpc, 0, ip).expect("another port");
        assert_ne!(other.port(), address.port());
    }
}
