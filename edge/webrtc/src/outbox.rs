//! Collects datagrams, so that those to one address leave with one system call.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
};

use super::socket::Burst;

/// The most bytes of a burst: what fits an IP packet, into which the kernel puts it at first.
const MAX_BYTES: usize = 60_000;

/// Datagrams to send.
#[derive(Debug)]
pub(super) struct Outbox {
    max_datagrams: usize,
    bursts: Vec<Burst>,
    /// The newest burst to each address.
    open: HashMap<SocketAddr, usize>,
}

impl Outbox {
    /// `max_datagrams`: of one burst.
    pub(super) fn new(max_datagrams: usize) -> Outbox {
        Outbox {
            max_datagrams: max_datagrams.max(1),
            bursts: Vec::new(),
            open: HashMap::new(),
        }
    }

    /// Adds a datagram. Those to one address keep their order.
    pub(super) fn push(&mut self, to: SocketAddr, from: Option<IpAddr>, datagram: &[u8]) {
        if let Some(at) = self.open.get(&to) {
            let burst = &mut self.bursts[*at];
            let is_whole = burst.bytes.len().is_multiple_of(burst.size);
            let fits = datagram.len() <= burst.size
                && burst.from == from
                && burst.bytes.len() / burst.size < self.max_datagrams
                && burst.bytes.len() + datagram.len() <= MAX_BYTES;
            if is_whole && fits {
                burst.bytes.extend_from_slice(datagram);
                return;
            }
        }
        self.open.insert(to, self.bursts.len());
        self.bursts.push(Burst {
            to,
            from,
            size: datagram.len().max(1),
            bytes: datagram.to_vec(),
        });
    }

    /// Takes all bursts.
    pub(super) fn take(&mut self) -> Vec<Burst> {
        self.open.clear();
        std::mem::take(&mut self.bursts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn datagrams_of_one_size_leave_together_and_in_order() {
        let mut outbox = Outbox::new(3);
        for (port, len) in [
            (1, 4),
            (2, 4),
            (1, 4),
            (1, 2),
            (1, 4),
            (1, 4),
            (1, 4),
            (1, 1),
        ] {
            outbox.push(address(port), None, &vec![len; len as usize]);
        }
        let bursts = outbox.take();
        let sizes = bursts
            .iter()
            .map(|it| (it.to.port(), it.size, it.bytes.len()));
        let expected = [(1, 4, 10), (2, 4, 4), (1, 4, 12), (1, 1, 1)];
        assert_eq!(sizes.collect::<Vec<_>>(), expected);
        assert!(outbox.take().is_empty());
        // A longer one cannot follow a shorter one.
        outbox.push(address(1), None, b"a");
        outbox.push(address(1), None, b"longer");
        assert_eq!(outbox.take().len(), 2);
    }
}
