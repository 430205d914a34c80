//! The list of all configuration keys.

use std::ops::Deref;

use longspan_command::Role;

/// The section whose keys exist once for each net.
pub const NETS: &str = "nets";
/// How their paths start in [`KEYS`].
const NET_PREFIX: &str = "nets.NAME.";

/// The default of `acme.directory`.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// A path, relative to the folder of the configuration file.
    Path,
    /// `ip:port`.
    Address,
    /// A list of `ip:port` or `host:port`.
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
            Kind::Addresses => "list of host:port",
            Kind::Texts => "list of text",
            Kind::Number => "number",
            Kind::Flag => "true or false",
        }
    }
}

/// A configuration key.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// `section.name`, or `nets.NAME.name`.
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
        variable(self.path)
    }

    /// The last part of its path, if it is a key of each net.
    pub fn net_field(&self) -> Option<&'static str> {
        self.path.strip_prefix(NET_PREFIX)
    }

    /// The part before the dot.
    pub fn section(&self) -> &'static str {
        self.path.split('.').next().unwrap_or(self.path)
    }
}

/// A key in one configuration. The keys of `[nets.NAME]` have an entry for each net.
#[derive(Debug, Clone)]
pub struct Entry {
    /// With the net's name in place of `NAME`.
    pub path: String,
    pub key: &'static Key,
}

impl Deref for Entry {
    type Target = Key;

    fn deref(&self) -> &Key {
        self.key
    }
}

/// The environment variable that sets the key at `path`.
pub fn variable(path: &str) -> String {
    format!("LONGSPAN_{}", path.to_uppercase().replace(['.', '-'], "_"))
}

/// The net whose key an environment variable sets.
pub fn net_of_variable(name: &str) -> Option<String> {
    let rest = name.strip_prefix(&variable("nets."))?.to_lowercase();
    let mut fields = KEYS.iter().filter_map(Key::net_field);
    let net = fields.find_map(|field| rest.strip_suffix(field)?.strip_suffix('_'))?;
    Some(net.replace('_', "-"))
}

const NODES: &[Role] = &[Role::Relay, Role::Edge];
const EDGE: &[Role] = &[Role::Edge];
const CONTROLLER: &[Role] = &[Role::Controller];
const ALL: &[Role] = &[Role::Relay, Role::Edge, Role::Controller];

/// Optional sections. Their required keys are only required if the section exists.
pub const OPTIONAL_SECTIONS: [(&str, Role); 8] = [
    ("acme", Role::Edge),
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
    key("node.id", Kind::Text, NODES, "Node name; unique in the backbone, and must match the node's certificate").required(),
    key("node.region", Kind::Text, NODES, "Region in which the node runs, such as cn-beijing").required(),
    key("node.zone", Kind::Text, NODES, "Data centre within the region (default: the region's name)"),
    key("node.country", Kind::Text, NODES, "Country code (ISO 3166-1 alpha-2), such as CN"),
    key("node.city", Kind::Text, NODES, "City name, for display"),
    key("node.lat", Kind::Number, NODES, "Latitude, in degrees north").or("0"),
    key("node.lon", Kind::Number, NODES, "Longitude, in degrees east").or("0"),
    key("quic.listen", Kind::Address, NODES, "UDP and TCP listen address for connections from other nodes on the net `internet`; [::]:7443 serves IPv4 and IPv6").or("0.0.0.0:7443"),
    key("quic.advertise", Kind::Addresses, NODES, "IP addresses or host names advertised to other nodes, with their ports, in order of preference (default: the bound address or, if quic.listen is a wildcard, the local address used to reach the controllers)"),
    key("quic.detect_address", Kind::Flag, NODES, "Also advertise the address from which the controller sees this node, before those in quic.advertise; for a public address that can change").or("false"),
    key("quic.tcp", Kind::Flag, NODES, "Also listen on TCP, on the port of quic.listen, and use TCP with TLS where UDP is blocked or policed").or("true"),
    key("quic.uplink_mbps", Kind::Number, NODES, "Outgoing capacity that the links on the net `internet` share, in Mbit/s. Links within this machine or a configured node.zone are exempt"),
    key("quic.threads", Kind::Number, NODES, "Number of forwarding threads, each serving a share of the neighbours (default: one per core, at most 16, on a relay; one on an edge)"),
    key("quic.repair", Kind::Flag, NODES, "Use forward error correction (FEC) on links with packet loss. If false, a lost packet is retransmitted, which costs a round trip but no extra bandwidth").or("true"),
    key("quic.deadline_ms", Kind::Number, NODES, "Latency target for frames crossing the backbone, in ms; a shorter deadline adds more FEC on lossy links").or("400"),
    key("quic.link_capacity_mbps", Kind::Number, NODES, "Link capacity in each direction, in Mbit/s, unless a rule in the controller's links.capacities overrides it. It caps congestion control, and new subscriptions are rejected on a full link").or("200"),
    key("nets.NAME.listen", Kind::Address, NODES, "UDP and TCP listen address on the net NAME, such as a leased line or a second carrier. Two nodes have a link on each net that they share. If quic.listen is a wildcard, use another port").required(),
    key("nets.NAME.advertise", Kind::Addresses, NODES, "IP addresses or host names advertised to other nodes on this net, with their ports, in order of preference (default: the listen address, which on a relay must then not be a wildcard)"),
    key("nets.NAME.device", Kind::Text, NODES, "Network interface through which this net's traffic is sent and received, such as eth1"),
    key("nets.NAME.capacity_mbps", Kind::Number, NODES, "Outgoing capacity that all of this node's links on this net share, in Mbit/s"),
    key("nets.NAME.tcp", Kind::Flag, NODES, "Also listen on TCP, on the same port, and use TCP with TLS where UDP is blocked or policed").or("true"),
    key("cache.size_mb", Kind::Number, NODES, "Cache size for the last seconds of all streams, in MB; used when viewers join or resume after a fault. A full cache keeps less history, and frames are dropped if the latest group of each stream does not fit. Caching 10 s takes 1250 MB per Gbit/s of throughput (default: an eighth of the machine's memory, or of the cgroup's limit)"),
    key("overload.cpu_percent", Kind::Number, NODES, "CPU use at which the node limits new work, in percent of what its affinity and its cgroup's quota allow, once it has lasted 3 s; 0 disables the limit").or("90"),
    key("overload.delay_ms", Kind::Number, NODES, "How long an edge's tasks or a relay's packets must also wait before the node limits new work, in ms (default: 50 on an edge, 6 on a relay)"),
    key("tls.ca", Kind::Path, ALL, "CA certificate that signs node certificates (PEM)").required(),
    key("tls.ca_key", Kind::Path, CONTROLLER, "Private key of tls.ca (PEM); lets the controller sign certificates for machines that join (`longspan token create`)"),
    key("tls.cert", Kind::Path, ALL, "Certificate chain of this node or controller (PEM)").required(),
    key("tls.key", Kind::Path, ALL, "Private key of tls.cert (PEM)").required(),
    key("tls.renew", Kind::Flag, ALL, "Renew the certificate automatically through the controllers; for nodes and controllers that joined with a token").or("false"),
    key("tls.lifetime_hours", Kind::Number, CONTROLLER, "Lifetime of the certificates that this controller issues, in hours; they are renewed after a seventh of it").or("168"),
    key("controller.urls", Kind::Texts, NODES, "gRPC URLs of the controllers, tried in order: https://host:7440 (http:// only on loopback)").required(),
    key("tls.renew_expired_days", Kind::Number, CONTROLLER, "For how many days after its expiry the certificate of a node that was off is still renewed. Shared by all controllers. Default: 90"),
    key("controller.id", Kind::Text, CONTROLLER, "Controller name; unique among controllers").required(),
    key("controller.grpc_listen", Kind::Address, CONTROLLER, "TCP listen address for nodes (gRPC)").or("127.0.0.1:7440"),
    key("controller.grpc_url", Kind::Text, CONTROLLER, "URL at which other machines reach grpc_listen"),
    key("controller.http_listen", Kind::Address, CONTROLLER, "TCP listen address for the operator API and the dashboard, without TLS; keep it on loopback").or("127.0.0.1:7480"),
    key("controller.https_listen", Kind::Address, CONTROLLER, "TCP listen address for the operator API and the dashboard over TLS, with the certificate in [tls]; `init` and `join` set it to port 7580"),
    key("controller.http_url", Kind::Text, CONTROLLER, "URL at which operators on other machines reach the operator API; a follower that cannot forward a request names the leader's URL"),
    key("controller.ticket_secret", Kind::Path, CONTROLLER, "File with a secret shared by all controllers, used to sign room tickets; restricts each edge to the rooms that it serves"),
    key("controller.encryption_key", Kind::Path, CONTROLLER, "File with a secret that can decrypt the secrets in the store. The admin token, tls.ca_key, tls.key and ticket_secret can, too; set it if all of them may change at once"),
    key("controller.outbound_allow", Kind::Texts, CONTROLLER, "Where tenants' webhooks, JWKS URLs and restreams may lead: public (all but loopback, link-local and private addresses), CIDR blocks and host names. Shared by all controllers. Default: public"),
    key("controller.large_backbone", Kind::Number, CONTROLLER, "Number of nodes from which an edge gets only the nodes and routes that it needs; 0: always. Use the same value on all controllers").or("256"),
    key("controller.new_default_tenant", Kind::Flag, CONTROLLER, "Has no effect; accepted because `longspan init` wrote it"),
    key("controller.snapshot_max_age", Kind::Text, CONTROLLER, "How long nodes without a controller admit new users and publishers by what they last knew, such as 30m or 24h; 0s: they do not. Use the same value on all controllers").or("24h"),
    key("controller.retention_hold_hours", Kind::Number, CONTROLLER, "How long a forward step of the clock must last before recordings and history are deleted by the new time. Shared by all controllers. Default: 24"),
    key("store.kind", Kind::Text, CONTROLLER, "Store backend: embedded (single controller) or etcd").required(),
    key("store.path", Kind::Path, CONTROLLER, "Database file of the embedded store"),
    key("store.snapshots", Kind::Number, CONTROLLER, "Number of daily snapshots of the embedded store to keep; 0: none").or("7"),
    key("store.snapshot_dir", Kind::Path, CONTROLLER, "Directory of those snapshots, best on another disk. Default: snapshots, beside store.path"),
    key("store.history_file", Kind::Path, CONTROLLER, "File for the history that exceeds the store's limits. Default: history.redb beside store.path; with etcd, history-ID.redb beside admin.token_file"),
    key("store.endpoints", Kind::Texts, CONTROLLER, "URLs of the etcd members: http://host:2379 or https://host:2379"),
    key("store.ca", Kind::Path, CONTROLLER, "CA certificate of the etcd members (PEM); required for https://"),
    key("store.cert", Kind::Path, CONTROLLER, "Client certificate for etcd (PEM), if etcd requires one"),
    key("store.key", Kind::Path, CONTROLLER, "Private key of store.cert (PEM)"),
    key("store.user", Kind::Text, CONTROLLER, "etcd user name, if authentication is enabled"),
    key("store.password", Kind::Secret, CONTROLLER, "Password of the etcd user"),
    key("store.password_file", Kind::Path, CONTROLLER, "File that contains only the password of the etcd user"),
    key("store.prefix", Kind::Text, CONTROLLER, "Prefix for all etcd keys, placed before /longspan/; backbones that share an etcd cluster each need their own"),
    key("store.compact", Kind::Flag, CONTROLLER, "Compact etcd history that is older than five to ten minutes (default: only if etcd contains nothing but this backbone)"),
    key("store.clear_leases", Kind::Flag, CONTROLLER, "Delete the leases of the previous run, and their records, at startup; use it only if all nodes restart together").or("false"),
    key("links.capacity_mbps", Kind::Number, CONTROLLER, "Default link capacity in each direction, in Mbit/s; a link above 80 % gets no new tracks unless there is no other path. Shared by all controllers").or("200"),
    key("links.capacities", Kind::Texts, CONTROLLER, "Capacity overrides, in order of precedence: \"link FROM TO = MBPS\", \"link FROM TO over NET = MBPS\", \"net NAME = MBPS\", \"region NAME = MBPS\". The capacity is also sent to the link's sending node. Shared by all controllers"),
    key("admin.listen", Kind::Address, ALL, "Private listen address for /healthz, /readyz, /metrics and /debug/state").or("127.0.0.1:9090"),
    key("admin.token_file", Kind::Path, CONTROLLER, "File with the bearer token for the operator API").required(),
    key("data.dir", Kind::Path, NODES, "Data directory for a relay's room logs and every node's last valid route table and reset key. Without it, a relay stores no messages and a restarted node waits for a controller. Data lost on one relay is restored from the other two in its placement group; if two lose it, their rooms stop accepting messages"),
    key("records.retention_days", Kind::Number, NODES, "How long the records of sessions, rooms and links are kept in data.dir, in days; 0 writes none").or("7"),
    key("records.size_mb", Kind::Number, NODES, "Size limit of those records, in MB; the oldest are deleted first").or("2000"),
    key("records.full_addresses", Kind::Flag, EDGE, "Record clients' IP addresses in full. If false, only their networks are recorded: /24 for IPv4, /48 for IPv6").or("false"),
    key("records.otlp_url", Kind::Text, NODES, "URL to which records are also posted as OpenTelemetry logs (OTLP/HTTP), such as http://collector:4318/v1/logs"),
    key("records.otlp_authorization", Kind::Secret, NODES, "Value of the Authorization header in requests to records.otlp_url"),
    key("http.listen", Kind::Address, EDGE, "TCP listen address for browsers and players (HTTP)").required(),
    key("http.tls_listen", Kind::Address, EDGE, "TCP listen address for HTTPS, with the certificate of [public_tls] or [acme]"),
    key("http.allow_plain", Kind::Flag, EDGE, "Serve users at http.listen although http.tls_listen is set; their tokens then travel unencrypted. If false, it serves only health checks and proxy.trusted, unless it is on loopback or http.public_url starts with http://").or("false"),
    key("http.public_url", Kind::Text, EDGE, "Public HTTP URL of this edge (default: https:// with the certificate's name if tls_listen is set, otherwise the bound address)"),
    key("rtmp.listen", Kind::Address, EDGE, "TCP listen address for encoders (RTMP)").required(),
    key("rtmp.tls_listen", Kind::Address, EDGE, "TCP listen address for RTMPS, with the certificate of [public_tls] or [acme]"),
    key("rtmp.allow_plain", Kind::Flag, EDGE, "Serve encoders and players at rtmp.listen although rtmp.tls_listen is set; their tokens and stream keys then travel unencrypted. If false, it serves only proxy.trusted, unless it is on loopback or rtmp.public_url starts with rtmp://").or("false"),
    key("rtmp.public_url", Kind::Text, EDGE, "Public RTMP URL of this edge (default: rtmps:// with the certificate's name if tls_listen is set, otherwise the bound address)"),
    key("webrtc.listen", Kind::Address, EDGE, "UDP listen address for publishing and playing over WebRTC (default: [::]:8189, or 0.0.0.0:8189 without IPv6; WebRTC is disabled if that port is in use)"),
    key("webrtc.addresses", Kind::Texts, EDGE, "IP addresses offered to WebRTC clients; a NAT must preserve UDP ports (default: those of quic.advertise, resolved at startup, and of the network interfaces)"),
    key("webrtc.ice_servers", Kind::Texts, EDGE, "URLs of your own STUN and TURN servers, such as turns:turn.example.org:443; WebRTC clients are offered them in addition to the edge's TURN server"),
    key("webrtc.ice_secret", Kind::Secret, EDGE, "Secret shared with those TURN servers (coturn's static-auth-secret), from which each user gets credentials for an hour"),
    key("webrtc.ice_username", Kind::Text, EDGE, "Static user name for those TURN servers, instead of webrtc.ice_secret"),
    key("webrtc.ice_credential", Kind::Secret, EDGE, "Password of webrtc.ice_username; every WebRTC client receives it"),
    key("public_tls.cert", Kind::Path, EDGE, "Certificate chain presented to users (PEM), leaf first; reloaded when the file changes").required(),
    key("public_tls.key", Kind::Path, EDGE, "Private key of public_tls.cert (PEM)").required(),
    key("acme.domain", Kind::Text, EDGE, "DNS name for which the edge gets and renews its public certificate; its port 443 must lead to http.tls_listen. Setting it accepts the CA's terms of service").required(),
    key("acme.directory", Kind::Text, EDGE, "Directory URL of the ACME CA").or(LETS_ENCRYPT),
    key("acme.email", Kind::Text, EDGE, "Contact address of a new ACME account"),
    key("acme.ca", Kind::Path, EDGE, "CA certificate of the server of acme.directory (PEM), for a private CA (default: the system's CAs)"),
    key("auth.open", Kind::Flag, EDGE, "Allow joining rooms without a token").or("false").reloads(),
    key("auth.jwt_keys", Kind::Path, &[Role::Edge, Role::Controller], "File with the JWT keys for user tokens, created by `longspan key create`; edges that join receive the controller's keys").reloads(),
    key("auth.streams_end", Kind::Flag, EDGE, "Stop publishing and playback when the token expires, as for room messages. If false, they continue until the connection closes").or("true").reloads(),
    key("auth.webhook", Kind::Text, EDGE, "URL of an authorization webhook for this edge only, https://host/path. It replaces the backbone's, which `longspan auth-webhook set` sets").reloads(),
    key("auth.webhook_timeout_s", Kind::Number, EDGE, "Timeout of auth.webhook, in seconds").or("2").reloads(),
    key("auth.webhook_allow_unanswered", Kind::Flag, EDGE, "Allow all requests while auth.webhook does not respond. If false, they are denied").or("false").reloads(),
    key("auth.renew", Kind::Flag, EDGE, "Take the JWT keys from the controllers instead of auth.jwt_keys; for edges that joined with a token").or("false"),
    key("auth.save_secrets", Kind::Flag, EDGE, "Keep tenants' HS256 secrets in data.dir, encrypted, to admit their users after a restart without a controller. If false, they stay in memory and saved ones are deleted; public keys are saved either way").or("true"),
    key("auth.encryption_key", Kind::Path, EDGE, "File with at least 32 random bytes that encrypt the saved secrets; keep it off the data disk (default: keyring.key in data.dir, which the edge creates)"),
    key("auth.tenant", Kind::Text, EDGE, "For a school's own edge: the tenant in its certificate. It admits only that tenant's users, and has the controllers verify HS256 tokens"),
    key("recording.enabled", Kind::Flag, EDGE, "Let the controller assign recordings to this edge, which needs data.dir. It serves replays either way").or("true"),
    key("recording.directory", Kind::Path, EDGE, "Where recordings are stored when no S3 store is configured. Edges on several machines must share it (default: recordings in data.dir)"),
    key("recording.cache_mb", Kind::Number, EDGE, "Memory for segments that were replayed in the last five minutes, in MB").or("256"),
    key("recording.spool_mb", Kind::Number, EDGE, "Most data that waits for upload, in MB, in the folder spool in data.dir. An hour of 2.5 Mbit/s is 1,125 MB").or("10000"),
    key("transcoding.jobs", Kind::Number, EDGE, "Maximum number of video renditions that this edge transcodes at once, for any edge's streams; about one per core. 0: none. Default: one per core, once ffmpeg works in its sandbox"),
    key("transcoding.ffmpeg", Kind::Path, EDGE, "The ffmpeg program, version 5.1 or newer (default: ffmpeg in PATH)"),
    key("transcoding.encoder", Kind::Text, EDGE, "ffmpeg's H.264 encoder: libx264; or, untested, libopenh264, h264_nvenc, h264_qsv or h264_vaapi").or("libx264"),
    key("steering.rules", Kind::Texts, EDGE, "Preferred regions by client network: \"CIDR = REGION REGION\". The longest prefix applies, before steering.mmdb"),
    key("steering.mmdb", Kind::Path, EDGE, "MaxMind DB file with the locations or countries of client addresses (the GeoIP2 City or Country schema); read at startup"),
    key("steering.capacity_mbps", Kind::Number, EDGE, "Bitrate to and from users that this edge can carry, in Mbit/s; from 90 % on, new users are steered to other edges (default: unlimited)"),
    key("steering.capacity_participants", Kind::Number, EDGE, "Participants that longspan capacity plans for this edge; it refuses nobody (default: 100 per core, at most 80 % of limits.viewers and limits.members)."),
    key("steering.check_url", Kind::Flag, EDGE, "Steer users to this edge only while it can reach its own http.public_url; disable it where the network prevents that").or("true"),
    key("proxy.trusted", Kind::Texts, EDGE, "Addresses or CIDR blocks of the load balancers and reverse proxies that are trusted to name the client"),
    key("proxy.header", Kind::Text, EDGE, "The header to which trusted proxies append the client's address: x-forwarded-for or forwarded").or("x-forwarded-for"),
    key("proxy.protocol", Kind::Texts, EDGE, "The listeners at which connections from proxy.trusted must begin with a PROXY protocol header, version 1 or 2: http, https, rtmp, rtmps"),
    key("proxy.idle_timeout_s", Kind::Number, EDGE, "How long an HTTP connection from proxy.trusted may be idle, in seconds; keep it above the load balancer's own timeout").or("620"),
    key("proxy.drain_delay_s", Kind::Number, EDGE, "How long a draining or stopping edge still admits users while /health fails, in seconds; the default applies only if /health was requested in the last 5 minutes").or("15"),
    key("messages.presence", Kind::Flag, EDGE, "Publish the presence of this edge's members to their rooms").or("true"),
    key("messages.goaway_seconds", Kind::Number, EDGE, "Grace period for members to move to another edge at shutdown, in seconds; extended by one second per thousand members").or("5"),
    key("limits.viewers", Kind::Number, EDGE, "Maximum number of FLV, MP4, RTMP and WebRTC viewers; HLS viewers are not counted").or("10000"),
    key("limits.streams", Kind::Number, EDGE, "Maximum number of streams watched at this edge at once").or("1000"),
    key("limits.rooms", Kind::Number, EDGE, "Maximum number of rooms in use at this edge").or("2000"),
    key("limits.publishers", Kind::Number, EDGE, "Maximum number of streams published at this edge").or("500"),
    key("limits.transcodes", Kind::Number, EDGE, "Maximum number of streams whose audio is transcoded between AAC and Opus at once; beyond it, viewers who need the other codec are rejected (default: 16 per core)"),
    key("limits.members", Kind::Number, EDGE, "Maximum number of room members (WebSocket connections)").or("20000"),
    key("limits.http_connections", Kind::Number, EDGE, "Maximum number of HTTP and HTTPS connections; further ones are closed").or("20000"),
    key("limits.rtmp_connections", Kind::Number, EDGE, "Maximum number of RTMP and RTMPS connections; further ones are closed").or("5000"),
    key("limits.webrtc_connecting", Kind::Number, EDGE, "Maximum number of WebRTC sessions whose clients have not connected yet").or("1000"),
    key("limits.webrtc_audience_cpu_percent", Kind::Number, EDGE, "CPU use of this edge from which students who open the classroom page get live MP4 instead of WebRTC, which takes more CPU; 0: always MP4").or("50"),
    key("limits.voices", Kind::Number, EDGE, "How many of this edge's microphones WebRTC listeners hear at once in a room of more than 12 streams; 0: all, with their noise").or("4"),
    key("limits.turn_allocations", Kind::Number, EDGE, "Maximum number of allocations of the edge's TURN server; 0 disables it").or("5000"),
    key("limits.turn_allocations_per_user", Kind::Number, EDGE, "Maximum number of those for one identity in a room; a browser needs one for each WebRTC session and network interface").or("64"),
    key("limits.member_rate", Kind::Number, EDGE, "Messages per second that one member may publish").or("50"),
    key("limits.member_burst", Kind::Number, EDGE, "Messages that one member may publish in a burst").or("200"),
    key("limits.room_rate", Kind::Number, EDGE, "Messages per second that all members of a room at this edge may publish").or("1000"),
    key("limits.room_burst", Kind::Number, EDGE, "Messages that all members of a room at this edge may publish in a burst").or("2000"),
    key("limits.frame_age_s", Kind::Number, EDGE, "Age at which the backbone drops a frame instead of delivering it, in seconds").or("4"),
    key("limits.viewer_lag_s", Kind::Number, EDGE, "How far an FLV, MP4 or RTMP viewer may fall behind before its video is paused, in seconds").or("5"),
    key("limits.first_frame_s", Kind::Number, EDGE, "How long a viewer waits for the first frame or HLS segment, in seconds; keep it above the key frame interval").or("15"),
    key("limits.publisher_grace_s", Kind::Number, EDGE, "How long viewers stay connected while their stream has no publisher, in seconds").or("30"),
    key("limits.publisher_idle_s", Kind::Number, EDGE, "How long a publisher other than a screen share may send nothing before it is disconnected, in seconds").or("30"),
    key("limits.stream_key_check_s", Kind::Number, EDGE, "How often a publisher's stream key is checked for revocation, in seconds").or("20"),
    key("limits.request_timeout_s", Kind::Number, EDGE, "How long a client may take to send its HTTP headers or its RTMP command, in seconds").or("10"),
    key("limits.write_timeout_s", Kind::Number, EDGE, "How long an HTTP or RTMP client may accept no data before it is disconnected, in seconds").or("30"),
    key("limits.linger_s", Kind::Number, EDGE, "How long an unused stream or room is kept ready, in seconds").or("10"),
    key("limits.hls_linger_s", Kind::Number, EDGE, "How long HLS segments are produced after the last request, in seconds").or("60"),
    key("sample.room", Kind::Text, EDGE, "Room of the sample lesson that the edge publishes itself").required(),
    key("sample.stream", Kind::Text, EDGE, "Stream name of the sample lesson").required(),
    key("sample.file", Kind::Path, EDGE, "FLV file (H.264, AAC) to publish (default: the built-in lesson)"),
    key("lab.world", Kind::Path, NODES, "World file of the emulated network to run in (default: the real network)"),
    key("lab.clock_ahead_s", Kind::Number, NODES, "Offset added to this node's monotonic clock, in seconds").or("0"),
    key("log.level", Kind::Text, ALL, "Log filter: error, warn, info, debug, trace, or per module, such as longspan_relay=debug,info").or("info").reloads(),
    key("log.format", Kind::Text, ALL, "Log format: text or json").or("text"),
];

/// The keys of one role.
pub fn of(role: Role) -> impl Iterator<Item = &'static Key> + Clone {
    KEYS.iter().filter(move |key| key.roles.contains(&role))
}
