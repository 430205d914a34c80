//! A platform's backend on a running backbone: the commands for tenants and rooms, and `examples/backend`.

use std::fs;

use longspan_tests::{
    eventually, http,
    process::{Process, stdout_of},
};
use serde_json::{Value, json};

use super::{
    generated_client::{generate, python},
    tenants::Socket,
};
use crate::{
    kit::{backbone::Backbone, command::longspan},
    structure::root,
};

/// A backbone with the tenant `school`, and all that the tenant's backend is given.
struct School {
    backbone: Backbone,
    app_token: String,
    /// The response to `key create`.
    key: Value,
}

impl School {
    fn start() -> School {
        let mut school = School {
            backbone: Backbone::start(&["--regions", "hk", "--no-sample"]),
            app_token: String::new(),
            key: Value::Null,
        };
        school.admin("tenant create school --rooms 5 --messages 500");
        let token = school.admin("api-token create backend --role app --tenant school");
        school.app_token = token.trim().to_owned();
        school.key = school.json("key create");
        school
    }

    fn controller(&self) -> &str {
        self.backbone.info["dashboard"].as_str().expect("a URL")
    }

    fn key(&self, field: &str) -> &str {
        self.key[field].as_str().expect("text")
    }

    fn admin(&self, line: &str) -> String {
        self.backbone.run_line(line)
    }

    /// Runs a command with only the `app` token. Returns its exit code, and stdout followed by stderr.
    fn try_app(&self, line: &str) -> (Option<i32>, String) {
        let mut command = longspan(&line.split(' ').collect::<Vec<_>>());
        command.env("LONGSPAN_CONTROLLER", self.controller());
        command.env("LONGSPAN_ADMIN_TOKEN", &self.app_token);
        let output = command.output().expect("longspan runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.code(), text.expect("text"))
    }

    fn app(&self, line: &str) -> String {
        let (code, out) = self.try_app(line);
        assert_eq!(code, Some(0), "{line}: {out}");
        out
    }

    fn json(&self, line: &str) -> Value {
        let out = self.app(&format!("{line} -o json"));
        serde_json::from_str(&out).expect(&out)
    }

    fn token(&self, identity: &str) -> String {
        let (id, file) = (self.key("id"), self.backbone.data().join("secret"));
        fs::write(&file, self.key("secret")).expect("written");
        let file = file.display();
        let line =
            format!("key token --room math --id {id} --secret-file {file} --identity {identity}");
        self.app(&line).trim().to_owned()
    }

    /// The error with which the edge refuses a token; empty if it accepts it.
    async fn refusal(&self, token: &str) -> String {
        let url = format!("{}/rooms/math", self.backbone.region("hk").http);
        let response = http::get_as(&url, Some(token)).await.expect("a response");
        response.json()["error"].as_str().unwrap_or_default().into()
    }

    /// Joins the room's messages, and waits until the identity is listed. The returned task keeps the member there.
    async fn join(&self, token: &str, identity: &str) -> Socket {
        let edge = self.backbone.region("hk").http;
        let socket = Socket::once_admitted(&edge, "math", token).await;
        eventually("the participant is listed", async || {
            let all = self.json("participant ls math");
            let mut all = all["participants"].as_array()?.iter();
            all.any(|it| it["identity"] == identity).then_some(())
        })
        .await;
        socket
    }
}

#[track_caller]
fn assert_has(out: &str, words: &str) {
    let squeezed = out.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(squeezed.contains(words), "{words:?} is not in\n{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_token_controls_its_rooms_and_nothing_else() {
    let school = School::start();
    school.admin("tenant set school --viewers 9 --unlimited rooms");
    let tenant = school.app("tenant show school");
    assert_has(&tenant, "Retained messages: 500");
    assert_has(
        &tenant,
        "rooms 0 unlimited publishers 0 unlimited viewers 0 9",
    );
    assert_eq!(school.json("tenant ls").as_array().map(Vec::len), Some(1));
    assert_has(&school.admin("api-token ls"), "backend app school");

    school.app("room create art");
    school.app("room create math --max-participants 30 --end-when-empty 5m --metadata \x1b[2J");
    let room = school.app("room show math");
    assert_has(
        &room,
        r"limit: 30 Ends when empty for: 5m Metadata: \u{1b}[2J",
    );
    assert_has(&school.app("room ls --limit 1"), "--after school/art");
    assert_eq!(school.json("room ls --after school/art")[0]["room"], "math");

    let who = "a/b?c=%\x1b";
    let token = school.token(who);
    let _socket = school.join(&token, who).await;
    school.app(&format!("participant allow math {who} audio,video"));
    school.app(&format!("participant forbid math {who} video messages"));
    let listed = school.app("participant ls math");
    assert_has(&listed, r"a/b?c=%\u{1b}");
    assert_has(&listed, "audio video, messages");
    school.app(&format!("participant reset math {who}"));
    assert_eq!(school.json("participant restrictions math"), json!([]));
    school.app(&format!("participant remove math {who}"));
    assert_eq!(school.refusal(&token).await, "removed");
    assert_eq!(school.refusal(&school.token(who)).await, "");
    school.app(&format!(
        "participant ban math {who} --ttl 1h --reason spam"
    ));
    assert_eq!(school.refusal(&school.token(who)).await, "banned");
    school.app(&format!("participant unban math {who}"));
    assert_eq!(school.refusal(&token).await, "");
    assert_eq!(school.app("stream stop math ann"), "math/ann: stopped\n");
    assert_eq!(school.json("stream ls math"), json!([]));
    school.app("room end math");
    assert_eq!(school.refusal(&token).await, "room_ended");
    assert_has(&school.app("room show math"), "State: ended");
    let audit = school.admin("audit ls");
    assert!(
        audit.contains("token:backend") && !audit.contains('\x1b'),
        "{audit}"
    );

    let public = school.backbone.data().join("public.pem");
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    fs::write(&public, pair.public_key_pem()).expect("written");
    school.app(&format!(
        "key create --public-key {} --kid idp",
        public.display()
    ));
    assert_has(&school.app("key ls --stored"), "school public_key idp");
    school.app(&format!("key revoke {}", school.key("id")));
    assert_eq!(school.refusal(&token).await, "token_invalid");

    school.admin("key create --tenant school --id old");
    for line in [
        "key bind old --tenant school",
        "room end math --tenant default",
        "tenant set school --unlimited viewers",
        "api-token ls",
    ] {
        let (code, out) = school.try_app(line);
        assert_eq!(code, Some(4), "{line}: {out}");
    }
    // Binding is idempotent, and never moves a key to another tenant.
    school.admin("key bind old --tenant school");
    let rebind = ["key", "bind", "old", "--tenant", "default"];
    assert_eq!(school.backbone.run(&rebind).0, 4);
    assert_has(&school.app("key ls --tenant school"), "old school secret");
    school.admin("api-token revoke backend");
    assert_eq!(school.try_app("room ls").0, Some(4));
    school.admin("tenant rm school --force");
    assert_eq!(school.backbone.run(&["tenant", "show", "school"]).0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_runs_a_class() {
    let school = School::start();
    let client = generate(&school.backbone, "longspan_api").await;
    let example = |line: &str| {
        let mut command = python();
        // `-P` ignores a client that somebody has generated beside the script.
        command
            .arg("-P")
            .arg(root().join("examples/backend/backend.py"));
        command
            .args(line.split(' '))
            .env("PYTHONPATH", client.path());
        command.envs([
            ("LONGSPAN_CONTROLLER", school.controller()),
            ("LONGSPAN_APP_TOKEN", &school.app_token),
            ("LONGSPAN_KEY", school.key("id")),
            ("LONGSPAN_KEY_SECRET", school.key("secret")),
            ("LONGSPAN_EDGE", &school.backbone.region("hk").http),
            ("no_proxy", "*"),
        ]);
        command
    };

    let log = school.backbone.data().join("webhooks.txt");
    let file = fs::File::create(&log).expect("a file");
    let _receiver = Process::spawn("backend.py listen", example("listen").stdout(file));
    let printed = async |text: &str| {
        let check = async || fs::read_to_string(&log).ok().filter(|it| it.contains(text));
        eventually(text, check).await
    };
    printed("listening").await;

    let links = stdout_of(&mut example("start math ms-li anna ben"));
    let (mut tokens, mut sockets) = (Vec::new(), Vec::new());
    for line in links.lines() {
        let (identity, link) = line.split_once(' ').expect("a link");
        assert_eq!(http::get(link).await.expect("the page").status, 200);
        let (_, token) = link.split_once("?token=").expect("a token");
        sockets.push(school.join(token, identity).await);
        tokens.push(token);
    }
    let [_, anna, ben] = tokens[..] else {
        panic!("{links}")
    };
    for identity in ["ms-li", "anna", "ben"] {
        printed(&format!("participant.joined math {identity}")).await;
    }
    stdout_of(&mut example("remove math ben"));
    assert_eq!(school.refusal(ben).await, "removed");
    assert_eq!(school.refusal(anna).await, "");
    printed("participant.left math ben removed").await;

    let sent = school.json(r#"message send math chat {"text":"hello"}"#);
    school.app("message set math room room/chat false");
    let direct = school.app("message send math chat 1 --to anna");
    assert_eq!(direct, "sent to 1 connection\n");
    assert_has(&school.app("message ls math"), r#"chat - {"text":"hello"}"#);
    let later = school.json(&format!("message ls math --after {}", sent["seq"]));
    assert_eq!(later["messages"][0]["body"], false, "{later}");

    let attendance = stdout_of(&mut example("end math"));
    let names = attendance.lines().filter_map(|line| line.split(':').next());
    assert_eq!(names.collect::<Vec<_>>(), ["Anna", "Ben", "Ms-Li"]);
    assert_eq!(school.refusal(anna).await, "room_ended");
    printed("room.ended math").await;
    assert_has(&school.app("room events math"), "participant.left ben");
    assert_has(&school.app("room attendance math"), "anna Anna");
    assert_has(&school.app("room attendance math --csv"), r#""ben","Ben","#);
    let joined_ms =
        school.json("room attendance math")["participants"][1]["first_joined_ms"].as_u64();
    let local = longspan_proto::time::Utc(joined_ms.expect("a time") - 12_600_000).to_string();
    let excel = school.app("room attendance math --excel --utc-offset -3.5");
    assert_has(&excel, "\u{feff}Identity,Name,First joined (UTC-3.5),");
    assert_has(
        &excel,
        &format!(r#""Ben",{} {},"#, &local[..10], &local[11..19]),
    );
    assert_has(&school.app("usage --excel"), "\u{feff}period_start,");

    let webhook = &school.json("webhook ls")[0];
    let [id, url] = ["id", "url"].map(|field| webhook[field].as_str().expect("text"));
    school.app(&format!("webhook rm {id}"));
    assert_eq!(school.json("webhook ls"), json!([]));
    assert!(
        school
            .app(&format!("webhook create {url}"))
            .starts_with("whsec_")
    );
}
