//! The list of all configuration keys.

use longspan_command::Role;

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// A path, relative to the folder of the configuration file.
    Path,
    /// `ip:port`.
    Address,
    /// A list of `ip:port`.
    Addresses,
    /// A list of texts.
    Texts,
    /// A number that may have a fraction.
    Number,
    /// `true` or `false`.
    Flag,
    /// Text that is never shown.
    Secret,
}

impl Kind {
    /// The name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Text | Kind::Secret => "text",
            Kind::Path => "path",
            Kind::Address => "ip:port",
            Kind::Addresses => "list of ip:port",
            Kind::Texts => "list of text",
            Kind::Number => "number",
            Kind::Flag => "true or false",
        }
    }
}

/// A configuration key.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// `section.name`
    pub path: &'static str,
    pub kind: Kind,
    pub roles: &'static [Role],
    /// The default value, if there is one.
    pub default: Option<&'static str>,
    /// Must be set. For keys of optional sections: if the section exists.
    pub required: bool,
    /// Can change at runtime, with SIGHUP.
    pub reloads: bool,
    /// Its description for users.
    pub doc: &'static str,
}

impl Key {
    /// The environment variable that sets it.
    pub fn variable(&self) -> String {
        format!("LONGSPAN_{}", self.path.to_uppercase().replace('.', "_"))
    }

    /// The part before the dot.
    pub fn section(&self) -> &'static str {
        self.path.split('.').next().unwrap_or(self.path)
    }
}

const NODES: &[Role] = &[Role::Relay, Role::Edge];
const EDGE: &[Role] = &[Role::Edge];
const CONTROLLER: &[Role] = &[Role::Controller];
const ALL: &[Role] = &[Role::Relay, Role::Edge, Role::Controller];

/// Optional sections. Their required keys are only required if the section exists.
pub const OPTIONAL_SECTIONS: [(&str, Role); 7] = [
    ("public_tls", Role::Edge),
    ("auth", Role::Controller),
    ("tls", Role::Controller),
    ("lab", Role::Relay),
    ("lab", Role::Edge),
    ("sample", Role::Edge),
    ("auth", Role::Edge),
];

const fn key(path: &'static str, kind: Kind, roles: &'static [Role], doc: &'static str) -> Key {
    Key {
        path,
        kind,
        roles,
        default: None,
        required: false,
        reloads: false,
        doc,
    }
}

impl Key {
    const fn required(self) -> Key {
        Key {
            required: true,
            ..self
        }
    }

    const fn or(self, default: &'static str) -> Key {
        Key {
            default: Some(default),
            ..self
        }
    }

    const fn reloads(self) -> Key {
        Key {
            reloads: true,
            ..self
        }
    }
}

/// All keys of all roles.
pub const KEYS: &[Key] = &[
    key("node.id", Kind::Text, NODES, "the node's name, unique in the backbone, and the name in its certificate").required(),
    key("node.region", Kind::Text, NODES, "where it runs, such as cn-beijing").required(),
    key("node.zone", Kind::Text, NODES, "the data centre inside the region; the region's name if it is not told"),
    key("node.country", Kind::Text, NODES, "ISO 3166-1 alpha-2, such as CN"),
    key("node.city", Kind::Text, NODES, "for people"),
    key("node.lat", Kind::Number, NODES, "degrees north").or("0"),
    key("node.lon", Kind::Number, NODES, "degrees east").or("0"),
    key("quic.listen", Kind::Address, NODES, "UDP address for other nodes").or("0.0.0.0:7443"),
    key("quic.advertise", Kind::Addresses, NODES, "where other nodes reach it, best first; if it is not told, the bound address, and where quic.listen is all addresses, the one from which it reaches its controllers"),
    key("quic.threads", Kind::Number, NODES, "threads that forward, each for its share of the neighbours; by default one for each core of a relay, at most 16, and one at an edge"),
    key("quic.repair", Kind::Flag, NODES, "whether this node sends fragments with parity over links that lose packets; without, a lost packet costs a round trip and no further bytes").or("true"),
    key("quic.deadline_ms", Kind::Number, NODES, "the age at which frames should have crossed the backbone: the shorter, the more parity lossy links get").or("400"),
    key("quic.link_capacity_mbps", Kind::Number, NODES, "what a link carries each way, in Mbit/s, unless a rule of the controller's links.capacities says otherwise: what congestion control is bounded by, and from where new subscriptions are refused").or("200"),
    key("cache.size_mb", Kind::Number, NODES, "memory for the last seconds of all streams, from which viewers join and go on after a fault, in MB; where it is full less is kept, and where not even the newest group of each stream fits, pictures are missing. 10 s of every Gbit/s that the node carries take 1250").or("256"),
    key("tls.ca", Kind::Path, ALL, "PEM: who signs nodes' certificates").required(),
    key("tls.ca_key", Kind::Path, CONTROLLER, "PEM: the private key of tls.ca; with it the controller signs the certificates of machines that join (`longspan token create`)"),
    key("tls.cert", Kind::Path, ALL, "PEM: the node's certificate chain").required(),
    key("tls.key", Kind::Path, ALL, "PEM: the certificate's private key").required(),
    key("tls.renew", Kind::Flag, ALL, "the certificate is renewed by itself, by the controllers: for nodes and controllers that joined by a token").or("false"),
    key("tls.lifetime_hours", Kind::Number, CONTROLLER, "how long certificates are valid that this controller makes; they are renewed after a seventh of it").or("168"),
    key("controller.urls", Kind::Texts, NODES, "the controllers' gRPC, https://host:7440 (http:// on loopback only), tried in turn").required(),
    key("controller.id", Kind::Text, CONTROLLER, "the controller's name, unique among controllers").required(),
    key("controller.grpc_listen", Kind::Address, CONTROLLER, "TCP address for nodes").or("127.0.0.1:7440"),
    key("controller.grpc_url", Kind::Text, CONTROLLER, "what other machines write to reach grpc_listen"),
    key("controller.http_listen", Kind::Address, CONTROLLER, "TCP address for operators and the dashboard").or("127.0.0.1:7480"),
    key("controller.http_url", Kind::Text, CONTROLLER, "what operators on other machines write to reach http_listen: where a controller that does not lead sends them"),
    key("controller.ticket_secret", Kind::Path, CONTROLLER, "file with a secret that all controllers share: each edge then reaches only the rooms that it serves. Set it once all nodes run this version"),
    key("store.kind", Kind::Text, CONTROLLER, "embedded (one controller) or etcd").required(),
    key("store.path", Kind::Path, CONTROLLER, "embedded: the database file"),
    key("store.endpoints", Kind::Texts, CONTROLLER, "etcd: http://host:2379 or https://host:2379 of its members"),
    key("store.ca", Kind::Path, CONTROLLER, "etcd, PEM: who signs its members' certificates; needed for https://"),
    key("store.cert", Kind::Path, CONTROLLER, "etcd, PEM: the certificate that its members are shown, where they ask for one"),
    key("store.key", Kind::Path, CONTROLLER, "etcd, PEM: the private key of store.cert"),
    key("store.user", Kind::Text, CONTROLLER, "etcd: the user, where it has authentication"),
    key("store.password", Kind::Secret, CONTROLLER, "etcd: the user's password"),
    key("store.password_file", Kind::Path, CONTROLLER, "etcd: a file with the user's password and nothing else"),
    key("store.prefix", Kind::Text, CONTROLLER, "etcd: stands before all keys, which begin with /longspan/; where several backbones share an etcd each has its own"),
    key("store.compact", Kind::Flag, CONTROLLER, "etcd: its history is removed after five to ten minutes; if it is not told, only where etcd holds nothing but this backbone"),
    key("store.clear_leases", Kind::Flag, CONTROLLER, "forget at start what an earlier run's leases hold; only where all nodes start anew together").or("false"),
    key("links.capacity_mbps", Kind::Number, CONTROLLER, "what a link carries each way, in Mbit/s; above 80 % it takes no new track unless nothing else reaches").or("200"),
    key("links.capacities", Kind::Texts, CONTROLLER, "links that carry more or less: \"link FROM TO = MBPS\", \"link FROM TO over NET = MBPS\", \"net NAME = MBPS\", \"region NAME = MBPS\"; the first of these kinds that fits counts; the sending node is told"),
    key("admin.listen", Kind::Address, ALL, "private listener: /healthz /readyz /metrics /debug/state").or("127.0.0.1:9090"),
    key("admin.token_file", Kind::Path, CONTROLLER, "file with the bearer token of the operator's API").required(),
    key("data.dir", Kind::Path, NODES, "where a relay keeps rooms' messages, and every node its last good route table and reset key; without it a relay keeps no messages, and a node that restarts waits for a controller. What one relay loses comes back from the two others of its group; where two lose it, rooms take no messages any more"),
    key("http.listen", Kind::Address, EDGE, "TCP address for browsers and players").required(),
    key("http.tls_listen", Kind::Address, EDGE, "TCP address for the same over HTTPS, with the certificate of [public_tls]"),
    key("http.public_url", Kind::Text, EDGE, "what users write to reach it; if it is not told, https:// with the certificate's name where there is tls_listen, else the bound address"),
    key("rtmp.listen", Kind::Address, EDGE, "TCP address for encoders").required(),
    key("rtmp.tls_listen", Kind::Address, EDGE, "TCP address for the same over RTMPS, with the certificate of [public_tls]"),
    key("rtmp.public_url", Kind::Text, EDGE, "what users write to reach it; if it is not told, rtmps:// with the certificate's name where there is tls_listen, else the bound address"),
    key("webrtc.listen", Kind::Address, EDGE, "UDP address for browsers that publish and watch by WebRTC; if it is not told, 0.0.0.0:8189, and nothing where that is in use"),
    key("webrtc.addresses", Kind::Texts, EDGE, "IP addresses at which browsers reach it, where they are not the machine's own: behind NAT, and at most cloud providers; all UDP ports stay as they are"),
    key("public_tls.cert", Kind::Path, EDGE, "PEM: the certificate chain that users see, the edge's own certificate first; read again when it changes").required(),
    key("public_tls.key", Kind::Path, EDGE, "PEM: its private key").required(),
    key("auth.open", Kind::Flag, EDGE, "rooms may be entered without a token").or("false").reloads(),
    key("auth.jwt_keys", Kind::Path, &[Role::Edge, Role::Controller], "file of the users' JWT keys, made by `longspan key create`; edges that join get the controller's").reloads(),
    key("auth.streams_end", Kind::Flag, EDGE, "publishing and playing end when the token does, as a room's messages do; else they go on until the connection ends").or("false").reloads(),
    key("auth.webhook", Kind::Text, EDGE, "URL of your application, https://host/path; it is asked by POST whether somebody may publish, play or join, after the token was checked").reloads(),
    key("auth.webhook_timeout_s", Kind::Number, EDGE, "how long its answer may take, in seconds").or("2").reloads(),
    key("auth.webhook_allow_unanswered", Kind::Flag, EDGE, "everybody may while the application does not answer; else nobody").or("false").reloads(),
    key("auth.renew", Kind::Flag, EDGE, "the controllers keep auth.jwt_keys up to date: for edges that joined by a token").or("false"),
    key("messages.presence", Kind::Flag, EDGE, "rooms are told who of their members is here").or("true"),
    key("messages.goaway_seconds", Kind::Number, EDGE, "how long members are given to go to another edge when this one stops; a second more for each thousand of them").or("5"),
    key("limits.viewers", Kind::Number, EDGE, "Maximum number of FLV, MP4, RTMP and WebRTC viewers; HLS viewers are not counted").or("10000"),
    key("limits.streams", Kind::Number, EDGE, "Maximum number of streams watched at this edge at once").or("1000"),
    key("limits.rooms", Kind::Number, EDGE, "Maximum number of rooms in use at this edge").or("2000"),
    key("limits.publishers", Kind::Number, EDGE, "Maximum number of streams published at this edge").or("500"),
    key("limits.transcodes", Kind::Number, EDGE, "Maximum number of streams whose audio is transcoded between AAC and Opus at once; default: 5 per CPU core"),
    key("limits.members", Kind::Number, EDGE, "Maximum number of WebSocket connections to rooms' messages").or("20000"),
    key("limits.http_connections", Kind::Number, EDGE, "Maximum number of HTTP and HTTPS connections; further ones are closed").or("20000"),
    key("limits.rtmp_connections", Kind::Number, EDGE, "Maximum number of RTMP and RTMPS connections; further ones are closed").or("5000"),
    key("limits.webrtc_connecting", Kind::Number, EDGE, "Maximum number of WebRTC sessions whose clients have not connected yet").or("1000"),
    key("limits.member_rate", Kind::Number, EDGE, "Messages per second that one member may publish").or("50"),
    key("limits.member_burst", Kind::Number, EDGE, "Messages that one member may publish in a burst").or("200"),
    key("limits.room_rate", Kind::Number, EDGE, "Messages per second that all members of a room at this edge may publish").or("1000"),
    key("limits.room_burst", Kind::Number, EDGE, "Messages that all members of a room at this edge may publish in a burst").or("2000"),
    key("limits.frame_age_s", Kind::Number, EDGE, "Age at which the backbone drops a frame instead of delivering it, in seconds").or("4"),
    key("limits.viewer_lag_s", Kind::Number, EDGE, "How far an FLV, MP4 or RTMP viewer may fall behind before it skips to the newest key frame, in seconds").or("5"),
    key("limits.first_frame_s", Kind::Number, EDGE, "How long a viewer waits for the first frame or HLS segment, in seconds; keep it above the key frame interval").or("15"),
    key("limits.publisher_grace_s", Kind::Number, EDGE, "How long viewers stay connected while their stream has no publisher, in seconds").or("30"),
    key("limits.publisher_idle_s", Kind::Number, EDGE, "How long a publisher may send nothing before it is disconnected, in seconds").or("30"),
    key("limits.stream_key_check_s", Kind::Number, EDGE, "How often a publisher's stream key is checked for revocation, in seconds").or("20"),
    key("limits.request_timeout_s", Kind::Number, EDGE, "How long a client may take to send its HTTP headers or its RTMP command, in seconds").or("10"),
    key("limits.write_timeout_s", Kind::Number, EDGE, "How long an HTTP or RTMP client may accept no data before it is disconnected, in seconds").or("30"),
    key("limits.linger_s", Kind::Number, EDGE, "How long an unused stream or room is kept ready, in seconds").or("10"),
    key("limits.hls_linger_s", Kind::Number, EDGE, "How long HLS segments are produced after the last request, in seconds").or("60"),
    key("sample.room", Kind::Text, EDGE, "a lesson that the edge publishes itself: its room").required(),
    key("sample.stream", Kind::Text, EDGE, "its stream").required(),
    key("sample.file", Kind::Path, EDGE, "an FLV file (H.264, AAC); the built-in lesson if it is not told"),
    key("lab.world", Kind::Path, NODES, "the emulated world this node lives in; the real one if it is not told"),
    key("lab.clock_ahead_s", Kind::Number, NODES, "by how many seconds this node's clock, which counts from its start, is ahead").or("0"),
    key("log.level", Kind::Text, ALL, "a filter: error, warn, info, debug, trace, or longspan_relay=debug,info").or("info").reloads(),
    key("log.format", Kind::Text, ALL, "text or json").or("text"),
];

/// The keys of one role.
pub fn of(role: Role) -> impl Iterator<Item = &'static Key> + Clone {
    KEYS.iter().filter(move |key| key.roles.contains(&role))
}
