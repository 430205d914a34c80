use std::fs;

use longspan_command::failure;

use super::*;
use crate::config;

const RELAY: &str = r#"
[node]
id = "hk-relay-1"
region = "hk"
[tls]
ca = "ca.pem"
cert = "node.pem"
key = "/etc/longspan/node.key"
[controller]
urls = ["http://127.0.0.1:7440"]
[admin]
"#;

fn load(text: impl AsRef<[u8]>, sets: &[&str], env: &[(&str, &str)]) -> Outcome<Document> {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("relay.toml");
    fs::write(&file, text).expect("written");
    let sets: Vec<String> = sets.iter().map(|set| (*set).to_owned()).collect();
    let env = env
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Document::load_in(&file, None, &sets, &env.collect())
}

fn refused(text: &str) -> String {
    let failure = load(text, &[], &[]).expect_err("refused");
    assert_eq!(failure.kind, failure::Kind::Usage);
    failure.to_string()
}

#[test]
fn options_override_the_environment_and_that_the_file() {
    let env = [
        ("LONGSPAN_QUIC_LISTEN", "127.0.0.1:1"),
        ("LONGSPAN_QUIC_ADVERTISE", "192.0.2.1:1, [2001:db8::1]:2"),
        ("LONGSPAN_NODE_CITY", "Hong Kong"),
        ("LONGSPAN_CONTROLLER", "http://not.a.key"),
    ];
    let document = load(RELAY, &["quic.listen=127.0.0.1:2", "node.lat=22.3"], &env).expect("fine");
    assert_eq!(document.role(), Role::Relay);
    let relay: config::Relay = document.parse().expect("it parses");
    assert_eq!(relay.node.id.as_str(), "hk-relay-1");
    assert_eq!(relay.node.city, "Hong Kong");
    assert_eq!(relay.node.lat, 22.3);
    assert_eq!(relay.quic.listen.port(), 2);
    assert_eq!(relay.quic.advertise.len(), 2);
    assert!(relay.tls.ca.is_absolute() && relay.tls.ca.ends_with("ca.pem"));
    assert_eq!(relay.tls.key, Path::new("/etc/longspan/node.key"));
    assert_eq!(relay.admin.listen.port(), 9090);
    let key = document.find("quic.listen");
    let (value, source) = document.value(&key.expect("a key"));
    assert_eq!(value.as_deref(), Some("127.0.0.1:2"));
    assert_eq!(source, Source::Flag);
}

#[test]
fn nets_come_from_the_file_the_environment_and_options() {
    let file = format!("{RELAY}[nets.leased]\nlisten = \"10.8.0.1:7444\"\ncapacity_mbps = 20");
    let env = [
        ("LONGSPAN_NETS_CHINA_MOBILE_LISTEN", "[::]:7445"),
        (
            "LONGSPAN_NETS_CHINA_MOBILE_ADVERTISE",
            "cm.example.org:7445",
        ),
        ("LONGSPAN_NETS_CHINA_MOBILE_CAPACITY_MBPS", "5"),
    ];
    let document = load(&file, &["nets.leased.tcp=false"], &env).expect("fine");
    assert!(document.check_values().expect("valid").is_empty());
    let relay: config::Relay = document.parse().expect("it parses");
    let nets = relay.nets.iter();
    let nets: Vec<_> = nets
        .map(|(name, net)| {
            (
                name.as_str(),
                net.advertise.join(","),
                net.capacity_mbps,
                net.tcp,
            )
        })
        .collect();
    let mobile = (
        "china-mobile",
        "cm.example.org:7445".to_owned(),
        Some(5.0),
        true,
    );
    assert_eq!(nets, [mobile, ("leased", String::new(), Some(20.0), false)]);
    assert!(relay.quic.tcp && !relay.quic.detect_address);
    let changes = load(RELAY, &[], &[]).expect("fine").changes(&document);
    assert!(changes.iter().any(|key| key.path == "nets.leased.listen"));
}

#[test]
fn nets_that_cannot_work_are_refused() {
    let net = |name: &str, listen: &str| format!("[nets.{name}]\nlisten = \"{listen}\"\n");
    let a = net("a", "10.8.0.1:7444");
    let nine = (1..=9).map(|n| net(&format!("n{n}"), &format!("10.8.0.{n}:7444")));
    for (nets, expected) in [
        (net("internet", "10.8.0.1:7444"), "is configured in [quic]"),
        (net("Leased", "10.8.0.1:7444"), "a-z, 0-9 and -"),
        (nine.collect(), "the limit is 8 nets"),
        ("[nets.a]".to_owned(), "nets.a.listen is missing"),
        ("[nets]\nlisten = \"10.8.0.1:1\"".to_owned(), "[nets.NAME]"),
        (net("a", "10.8.0.1:7443"), "conflicts with quic.listen"),
        (
            a.clone() + &net("b", "10.8.0.1:7444"),
            "conflicts with nets.a.listen",
        ),
        (
            a.clone() + &net("b", "[::]:7444"),
            "conflicts with nets.a.listen",
        ),
        (net("a", "0.0.0.0:7444"), "set nets.a.advertise"),
        (
            a.clone() + "capacity_mbps = 0",
            "line 14: nets.a.capacity_mbps",
        ),
        (a.clone() + "device = \"eth 1\"", "network interface"),
        (a.clone() + "advertise = [\"10.8.0.300:1\"]", "host:port"),
        (
            a.clone() + "devise = \"eth1\"",
            "did you mean nets.a.device?",
        ),
    ] {
        let checked = load(format!("{RELAY}{nets}"), &[], &[]).and_then(|it| it.check_values());
        let error = checked.expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unknown_keys_are_refused_with_a_suggestion() {
    let refused_line = |line: &str| refused(&format!("{RELAY}{line}"));
    let error = refused_line("lisen = \"127.0.0.1:1\"");
    assert!(
        error.contains("unknown key admin.lisen (did you mean admin.listen?)"),
        "{error}"
    );
    let error = refused_line("[quik]\nlisten = \"127.0.0.1:1\"");
    assert!(
        error.contains("unknown key quik (did you mean quic?)"),
        "{error}"
    );
    let error = refused_line("city = \"Hong Kong\"");
    assert!(
        error.contains("unknown key admin.city (did you mean node.city?)"),
        "{error}"
    );
    let error = refused("speed = 1");
    assert!(error.contains("unknown key speed"), "{error}");
    let error = load(RELAY, &["node.regon=hk"], &[])
        .expect_err("refused")
        .to_string();
    assert!(error.contains("did you mean node.region?"), "{error}");
}

#[test]
fn invalid_values_are_refused() {
    let error = refused(&RELAY.replace("[admin]", "[admin]\nlisten = \"localhost\""));
    assert!(
        error.contains("admin.listen = \"localhost\": expected ip:port"),
        "{error}"
    );
    let error = refused(&RELAY.replace("id = \"hk-relay-1\"", ""));
    assert!(error.contains("node.id is missing"), "{error}");
    assert!(error.contains("LONGSPAN_NODE_ID"), "{error}");
    let error = refused(&format!("{RELAY}\nx = = 1"));
    assert!(error.contains("line 13"), "{error}");
    let error = load(RELAY, &[], &[("LONGSPAN_NODE_LAT", "north")]).expect_err("refused");
    assert!(
        error
            .to_string()
            .contains("LONGSPAN_NODE_LAT=\"north\": expected number")
    );
    // A name that the key list cannot judge.
    let document = load(RELAY.replace("\"hk\"", "\"Hong Kong\""), &[], &[]).expect("keys fit");
    let error = document
        .parse::<config::Relay>()
        .expect_err("refused")
        .to_string();
    assert!(
        error.contains("Hong Kong") && error.contains("a-z"),
        "{error}"
    );
}

#[test]
fn quotes_in_the_file_are_shown() {
    for (line, expected) in [
        (
            "threads = \"2\"",
            "quic.threads = \"2\": expected number, without quotes",
        ),
        (
            "repair = \"true\"",
            "quic.repair = \"true\": expected true or false, without quotes",
        ),
        (
            "advertise = \"192.0.2.1:1\"",
            "\"192.0.2.1:1\": expected list of host:port, in square brackets",
        ),
    ] {
        let error = refused(&format!("{RELAY}[quic]\n{line}"));
        assert!(error.ends_with(expected), "{error}");
    }
}

#[test]
fn quotes_in_variables_and_flags_are_accepted() {
    for (path, text, expected) in [
        ("node.city", "\"Hong Kong\"", "Hong Kong"),
        ("node.city", "Xi'an", "Xi'an"),
        ("node.lat", "'22.3'", "22.3"),
        ("quic.repair", "\"false\"", "false"),
        ("quic.listen", "\"[::1]:1\"", "[::1]:1"),
        ("data.dir", "\"/srv/relay\"", "/srv/relay"),
        ("quic.advertise", "[::1]:1,[::2]:2", "[::1]:1, [::2]:2"),
        (
            "quic.advertise",
            "[\"[::1]:1\", '[::2]:2']",
            "[::1]:1, [::2]:2",
        ),
        (
            "controller.urls",
            "\"http://a,http://b\"",
            "http://a, http://b",
        ),
        (
            "controller.urls",
            "\"http://a\",\"http://b\"",
            "http://a, http://b",
        ),
        // Existing passwords and prefixes must keep their meaning.
        ("store.password", "\"secret\"", "\"secret\""),
        ("store.prefix", "'school'", "'school'"),
    ] {
        let key = keys::KEYS.iter().find(|key| key.path == path);
        let value = parse(key.expect("a key"), text).expect(text);
        assert_eq!(show(&value), expected);
    }
}

#[test]
fn an_edge_and_a_controller_parse() {
    let edge = format!(
        "{RELAY}[http]\nlisten = \"127.0.0.1:8080\"\n[rtmp]\nlisten = \"127.0.0.1:1935\"\n\
         [auth]\nopen = true\n[sample]\nroom = \"demo\"\nstream = \"teacher\"\n[lab]\nworld = \"world.json\"\n"
    );
    let document = load(&edge, &[], &[]).expect("fine");
    assert_eq!(document.role(), Role::Edge);
    let edge: config::Edge = document.parse().expect("it parses");
    assert!(edge.auth.open);
    assert!(edge.relay.lab.is_some());

    let controller = "[controller]\nid = \"controller-1\"\n[store]\nkind = \"embedded\"\n\
                      path = \"store.redb\"\n[admin]\ntoken_file = \"token\"\n";
    let document = load(controller, &[], &[]).expect("fine");
    assert_eq!(document.role(), Role::Controller);
    let parsed: config::Controller = document.parse().expect("it parses");
    assert!(parsed.tls.is_none());
    assert!(matches!(
        parsed.store,
        config::Store::Embedded {
            clear_leases: false,
            ..
        }
    ));
    let document = load(controller.replace("embedded", "etdc"), &[], &[]).expect("keys fit");
    let error = document
        .parse::<config::Controller>()
        .expect_err("refused")
        .to_string();
    assert!(error.contains("etdc"), "{error}");
}

#[test]
fn changed_keys_are_found() {
    let before = load(RELAY, &[], &[]).expect("fine");
    let after = load(
        format!("{RELAY}[log]\nlevel = \"debug\"\n"),
        &["node.city=HK"],
        &[],
    );
    let changes = before.changes(&after.expect("fine"));
    let paths: Vec<&str> = changes.iter().map(|key| key.path.as_str()).collect();
    // The paths of files differ too: each test file stands in a folder of its own.
    assert!(
        paths.contains(&"node.city") && paths.contains(&"log.level"),
        "{paths:?}"
    );
    assert!(!paths.contains(&"node.id"));
}

#[test]
fn files_are_read_in_all_encodings() {
    let relay = RELAY;
    let utf16 = format!("\u{feff}{relay}").replace('\n', "\r\n");
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for form in [
        format!("\u{feff}{relay}").into_bytes(),
        relay.replace('\n', "\r\n").into_bytes(),
        relay.replace('\n', "  \n\n").into_bytes(),
        relay.trim_end().as_bytes().to_vec(),
        relay.replace("\"hk\"", "\"hk \"").into_bytes(),
        utf16,
    ] {
        let document = load(&form, &[], &[]).expect("fine");
        let relay: config::Relay = document.parse().expect("it parses");
        assert_eq!(relay.node.id.as_str(), "hk-relay-1", "{form:?}");
        assert_eq!(relay.node.region.as_str(), "hk", "{form:?}");
    }
    // A file of variables with Windows' line ends.
    let env = [("LONGSPAN_QUIC_LISTEN", "127.0.0.1:1\r")];
    let document = load(RELAY, &[], &env).expect("fine");
    let relay: config::Relay = document.parse().expect("it parses");
    assert_eq!(relay.quic.listen.port(), 1);
}

#[test]
fn countries_may_be_in_lower_case() {
    let with = |country: &str| {
        let set = format!("node.country={country}");
        let document = load(RELAY, &[&set], &[]).expect("keys fit");
        document.parse::<config::Relay>()
    };
    assert_eq!(with("hk").expect("it parses").node.country, "HK");
    let error = with("China").expect_err("refused").to_string();
    assert!(
        error.starts_with("--set: country \"China\" must be a two-letter"),
        "{error}"
    );
}

#[test]
fn errors_name_the_line() {
    for (text, line, why) in [
        (
            RELAY.replace("\"hk\"", "“hk”"),
            4,
            "write '\"' instead of '“'",
        ),
        (
            RELAY.replace("region =", "region\u{a0}="),
            4,
            "write ' ' instead of '\\u{a0}'",
        ),
        (
            RELAY.replace("\"hk\"", "\"hk\"\nlat = 22,3"),
            5,
            "write 12.5, not 12,5",
        ),
        (
            RELAY.replace("\"hk\"", "\"hk\"\nlat = \"22,3\""),
            5,
            "node.lat = \"22,3\": expected number",
        ),
        (
            RELAY.replace("region", "regoin"),
            4,
            "did you mean node.region?",
        ),
        (RELAY.replace("[tls]", "[tsl]"), 5, "unknown key tsl"),
    ] {
        let error = refused(&text);
        assert!(
            error.contains(&format!("relay.toml, line {line}: ")),
            "{error}"
        );
        assert!(error.contains(why), "{error}");
    }
    // What only the typed configuration finds, in an edge's forwarding node too.
    let edge = "[http]\nlisten = \"127.0.0.1:1\"\n[rtmp]\nlisten = \"127.0.0.1:2\"\n";
    let edge = format!("{RELAY}{edge}").replace("\"hk\"", "\"HK\"");
    let document = load(edge, &[], &[]).expect("keys fit");
    let error = document.parse::<config::Edge>().expect_err("refused");
    assert!(
        error.to_string().contains("relay.toml, line 4: "),
        "{error}"
    );
}

#[test]
fn misspelt_variables_get_a_warning_and_foreign_ones_do_not() {
    let names = [
        "LONGSPAN_LIMITS_VIEWER",
        "LONGSPAN_LIMITS_VIEWERS",
        "LONGSPAN_CONTROLLER",
        "LONGSPAN_ADMIN_TOKEN",
        "LONGSPAN_KEY",
        "PATH",
    ];
    assert_eq!(
        Document::misspelt(names.into_iter().map(|name| (name.into(), "7".into()))),
        [
            "the environment variable LONGSPAN_LIMITS_VIEWER is ignored (did you mean LONGSPAN_LIMITS_VIEWERS?)"
        ]
    );
}
