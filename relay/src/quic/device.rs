//! Keeps the sockets of a net bound to its network interface. A socket is bound to an interface's index, which changes when
//! the interface is created again, as with PPPoE or a VPN.

use std::{io, sync::Arc, time::Duration};

use socket2::Socket;

use super::sockets::device_index;
use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until stopped, or returns if no net has a device.
pub(crate) async fn follow_devices(shared: Arc<Shared>) {
    let ports = shared.endpoint.ports.iter();
    let mut followed: Vec<_> = ports
        .filter_map(|port| {
            let (device, sockets) = (
                port.config.device.as_deref()?,
                std::mem::take(&mut *port.bound.lock()),
            );
            let bound = sockets.first()?.device_index_v4().ok()?;
            Some((&port.net, device, sockets, bound.map(u32::from)))
        })
        .collect();
    let mut ticks = tokio::time::interval(INTERVAL);
    while !followed.is_empty() {
        ticks.tick().await;
        for (net, device, sockets, bound) in &mut followed {
            let Some(new) = device_index(device).filter(|index| Some(*index) != *bound) else {
                continue;
            };
            *bound = Some(new);
            match bind(sockets, device) {
                Ok(()) => tracing::info!(%net, "using the new interface {device}"),
                Err(error) => {
                    tracing::warn!(%net, %error, "the interface {device} was created again; restart the node, or give it CAP_NET_RAW")
                }
            }
        }
    }
}

fn bind(sockets: &[Socket], device: &str) -> io::Result<()> {
    sockets
        .iter()
        .try_for_each(|socket| socket.bind_device(Some(device.as_bytes())))
}
