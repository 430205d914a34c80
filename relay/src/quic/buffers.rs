//! The kernel's buffers of the UDP socket.

use std::sync::Once;

use socket2::Socket;

use super::limits::SOCKET_BUFFER;

/// Asks for [`SOCKET_BUFFER`] in each direction. The kernel silently reduces that to its limits, so it is logged once
/// a process.
pub(super) fn enlarge(socket: &Socket) {
    static LOGGED: Once = Once::new();
    for set in [Socket::set_recv_buffer_size, Socket::set_send_buffer_size] {
        if let Err(error) = set(socket, SOCKET_BUFFER) {
            tracing::debug!(%error, "cannot set the socket buffer size; using the system default");
        }
    }
    // The kernel reports twice the size: its own bookkeeping is included (socket(7)).
    let (Ok(receive), Ok(send)) = (socket.recv_buffer_size(), socket.send_buffer_size()) else {
        return;
    };
    if let Some(why) = shortfall(receive / 2, send / 2) {
        LOGGED.call_once(|| tracing::warn!("{why}"));
    }
}

/// A message with the missing bytes and the command that helps; `None`: both are large enough.
fn shortfall(receive: usize, send: usize) -> Option<String> {
    let limits = [("rmem_max", receive), ("wmem_max", send)];
    let short = limits.iter().filter(|(_, given)| *given < SOCKET_BUFFER);
    let settings: String = short
        .map(|(limit, _)| format!(" net.core.{limit}={SOCKET_BUFFER}"))
        .collect();
    (!settings.is_empty()).then(|| {
        format!(
            "socket buffers are {receive} B (receive) and {send} B (send) instead of {SOCKET_BUFFER} B, so \
             bursts may cause packet loss; run sysctl -w{settings}"
        )
    })
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Type};

    use super::*;

    #[test]
    fn one_line_names_what_is_too_small() {
        const ENOUGH: usize = SOCKET_BUFFER;
        assert_eq!(shortfall(ENOUGH, ENOUGH), None);
        let both = shortfall(212_992, ENOUGH - 1).expect("too small");
        assert!(both.contains("212992 B (receive) and 8388607 B (send)"));
        assert!(
            both.ends_with("sysctl -w net.core.rmem_max=8388608 net.core.wmem_max=8388608"),
            "{both}"
        );
        let one = shortfall(ENOUGH, 212_992).expect("too small");
        assert!(
            one.ends_with("sysctl -w net.core.wmem_max=8388608"),
            "{one}"
        );
    }

    #[test]
    fn the_kernel_tells_twice_what_it_gives() {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).expect("a socket");
        // Below any system's limit.
        socket.set_recv_buffer_size(65_536).expect("set");
        socket.set_send_buffer_size(65_536).expect("set");
        assert_eq!(socket.recv_buffer_size().expect("a size"), 2 * 65_536);
        assert_eq!(socket.send_buffer_size().expect("a size"), 2 * 65_536);
    }
}
