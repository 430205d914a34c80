//! The examples of docs/developer/tokens.md make tokens that an edge accepts.

use std::{
    io::Write,
    process::{Command, Stdio},
    time::SystemTime,
};

use longspan_edge::auth::{Auth, Config, Verb};
use longspan_proto::ids::Room;

use super::client::SECRET;

/// Runs the page's example in a language; returns what it prints.
fn run(language: &str, program: &str, args: &[&str]) -> String {
    let page = include_str!("../../../docs/developer/tokens.md");
    let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap();
    let (code, _) = rest.split_once("```").unwrap();
    let mut running = Command::new(program)
        .args(args)
        .env("LONGSPAN_KEY", "school")
        .env("LONGSPAN_SECRET", SECRET)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{program}: {error}"));
    let mut input = running.stdin.take().unwrap();
    input.write_all(code.as_bytes()).unwrap();
    drop(input);
    let output = running.wait_with_output().unwrap();
    assert!(output.status.success(), "{language}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn tokens_of_the_examples_are_accepted() {
    let config = Config {
        jwt_keys: [("school".to_owned(), SECRET.to_owned())].into(),
        ..Config::default()
    };
    let auth = Auth::new(&config).unwrap();
    let room = Room::new("math").unwrap();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = now.unwrap().as_secs();
    for token in [
        run("python", "python3", &["-"]),
        run("js", "node", &["--input-type=module", "-"]),
    ] {
        let access = auth.admit(Some(&token), &room, Verb::Watch, now).unwrap();
        assert_eq!(access.identity, "anna");
        assert!(!access.can_publish);
    }
}
