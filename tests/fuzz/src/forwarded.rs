//! `X-Forwarded-For` and `Forwarded`: nothing that a client sends hides the address that a trusted proxy appends.

use std::net::IpAddr;

use longspan_rooms::steering::{Proxies, ProxyHeader};

pub fn run(data: &[u8]) {
    let (proxy, client) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([192, 0, 2, 1]));
    for (header, appended) in [
        (ProxyHeader::XForwardedFor, ", 192.0.2.1"),
        (ProxyHeader::Forwarded, ", for=192.0.2.1"),
    ] {
        let proxies = Proxies::new(&["10.0.0.0/8".to_owned()], header).expect("a valid block");
        proxies.client(proxy, data.split(|byte| *byte == b'\n'));
        assert_eq!(proxies.client(client, [data].into_iter()), client);
        let value = [data, appended.as_bytes()].concat();
        assert_eq!(proxies.client(proxy, [&value[..]].into_iter()), client);
    }
}
