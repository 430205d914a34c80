use super::*;

const NONCE: &str = "nonce";

#[derive(Default)]
struct Recorder {
    refusal: Option<Refusal>,
    delivered: Vec<Vec<u8>>,
    is_released: bool,
}

impl Host for Recorder {
    fn password(&self, username: &str) -> String {
        format!("{username}'s")
    }

    fn allocate(&mut self, _: &str) -> Result<(), Refusal> {
        self.refusal.map_or(Ok(()), Err)
    }

    fn deliver(&mut self, packet: &[u8]) {
        self.delivered.push(packet.to_vec());
    }

    fn release(&mut self) {
        self.is_released = true;
    }
}

struct Client {
    connection: Connection,
    host: Recorder,
    username: &'static str,
    password: &'static str,
    nonce: &'static str,
}

#[derive(Clone, Copy)]
enum Request {
    Allocate,
    Refresh(u32),
    Permit(SocketAddr),
    Bind(u16, SocketAddr),
}

fn address(host: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], port))
}

fn peer() -> SocketAddr {
    address(1, 8189)
}

impl Client {
    fn new() -> Client {
        let endpoints = Endpoints {
            client: address(9, 50_000),
            relayed: address(1, 1_024),
            peer: peer(),
        };
        Client {
            connection: Connection::new(endpoints, NONCE.to_owned()),
            host: Recorder::default(),
            username: "anna",
            password: "anna's",
            nonce: NONCE,
        }
    }

    fn receive(&mut self, frame: &[u8]) -> Result<Vec<u8>, Error> {
        let (mut replies, host) = (Vec::new(), &mut self.host);
        let (_, incomplete) = frame.split_last().unwrap();
        assert_eq!(
            self.connection.receive(incomplete, host, &mut replies)?,
            None
        );
        let len = self.connection.receive(frame, host, &mut replies)?;
        assert_eq!(len, Some(frame.len()));
        Ok(replies)
    }

    /// The response's error code, if it has one.
    fn request(&mut self, request: Request) -> Option<u16> {
        let builder = StunMessageBuilder::new();
        let builder = match request {
            Request::Allocate => builder.allocate().request(),
            Request::Refresh(lifetime) => builder.refresh().request().lifetime(lifetime),
            Request::Permit(peer) => builder.create_permission().request().xor_peer_address(peer),
            Request::Bind(channel, peer) => {
                let bind = builder.channel_bind().request();
                bind.channel_number(channel).xor_peer_address(peer)
            }
        };
        let builder = builder.username(self.username).realm(REALM);
        let (key, mut frame) = (key(self.username, self.password), Vec::new());
        let message = builder.nonce(self.nonce).build(TransId::new());
        encode(message, Some(&key), &mut frame);
        let reply = self.receive(&frame).unwrap();
        let response = StunMessage::parse(&reply).unwrap();
        let code = response.error_code().map(|(code, _)| code);
        match code {
            Some(401 | 438) => assert_eq!(response.nonce(), Some(NONCE)),
            _ => assert!(response.verify(&key, hmac_sha1)),
        }
        code
    }

    fn send(&mut self, to: SocketAddr, data: &[u8]) -> Result<Vec<u8>, Error> {
        let send = StunMessageBuilder::new().send().indication();
        let (send, mut frame) = (send.xor_peer_address(to).data(data), Vec::new());
        encode(send.build(TransId::new()), None, &mut frame);
        self.receive(&frame)
    }
}

#[test]
fn an_allocation_needs_the_password_and_this_connections_nonce() {
    let mut client = Client::new();
    client.password = "guessed";
    assert_eq!(client.request(Request::Allocate), Some(401));
    (client.password, client.nonce) = ("anna's", "another");
    assert_eq!(client.request(Request::Allocate), Some(438));
    client.nonce = NONCE;
    assert_eq!(client.request(Request::Bind(0x4000, peer())), Some(437));
    assert_eq!(client.request(Request::Allocate), None);
    assert_eq!(client.request(Request::Allocate), Some(437));
    assert_eq!(client.request(Request::Refresh(3_600)), None);
    (client.username, client.password) = ("ben", "ben's");
    assert_eq!(client.request(Request::Refresh(0)), Some(441));
    assert!(!client.host.is_released);
    (client.username, client.password) = ("anna", "anna's");
    assert_eq!(client.request(Request::Refresh(0)), None);
    assert!(client.host.is_released);
}

#[test]
fn a_connection_without_an_allocation_delivers_nothing_and_is_closed() {
    let mut client = Client::new();
    let refusals = [Refusal::Expired, Refusal::Quota, Refusal::Capacity];
    for (refusal, code) in refusals.into_iter().zip([403, 486, 508]) {
        client.host.refusal = Some(refusal);
        assert_eq!(client.request(Request::Allocate), Some(code));
    }
    client.receive(b"\x40\0\0\x01a\0\0\0").unwrap();
    client.send(peer(), b"b").unwrap();
    client.send(peer(), b"c").unwrap();
    assert_eq!(client.send(peer(), b"d"), Err(Error::NoAllocation));
    assert!(client.host.delivered.is_empty());
}

#[test]
fn only_the_peer_is_reached() {
    let mut client = Client::new();
    assert_eq!(client.request(Request::Allocate), None);
    assert_eq!(client.request(Request::Permit(address(2, 8189))), Some(403));
    assert_eq!(client.request(Request::Permit(address(1, 0))), None);
    for other in [address(2, 8189), address(1, 8190)] {
        assert_eq!(client.request(Request::Bind(0x4001, other)), Some(403));
        client.send(other, b"lost").unwrap();
    }
    client.send(peer(), b"first").unwrap();
    assert_eq!(client.request(Request::Bind(0x4000, peer())), None);
    assert_eq!(client.request(Request::Bind(0x4001, peer())), Some(400));
    client.receive(b"\x40\x01\0\x04lost").unwrap();
    client.receive(b"\x40\0\0\x06second\0\0").unwrap();
    assert_eq!(client.host.delivered, [&b"first"[..], b"second"]);
}

#[test]
fn packets_of_the_peer_are_indications_until_a_channel_is_bound() {
    let (mut client, mut output) = (Client::new(), Vec::new());
    client.request(Request::Allocate);
    client.connection.put(&mut output, b"first");
    let data = StunMessage::parse(&output).unwrap();
    assert_eq!(data.xor_peer_address(), Some(peer()));
    assert_eq!(data.data(), Some(&b"first"[..]));
    client.request(Request::Bind(0x4002, peer()));
    output.clear();
    client.connection.put(&mut output, b"second");
    assert_eq!(output, b"\x40\x02\0\x06second\0\0");
}

#[test]
fn other_protocols_and_long_frames_end_the_connection() {
    for frame in [&b"\x80\0\0\0\0"[..], b"\0\x03\x10\0\0", b"GET / HTTP/1.1"] {
        assert_eq!(Client::new().receive(frame), Err(Error::Frame));
    }
}
