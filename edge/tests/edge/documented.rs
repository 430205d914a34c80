//! The examples of docs/developer/tokens.md make tokens that an edge accepts.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use longspan_edge::Limits;
use longspan_rooms::{Action, Credential, Protocol};

use super::{backbone::Backbone, client::SECRET};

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

#[tokio::test(flavor = "multi_thread")]
async fn tokens_of_the_examples_are_accepted() {
    let edge = Backbone::with(false, Limits::default()).await;
    let rooms = &edge.edge.streams().rooms;
    for token in [
        run("python", "python3", &["-"]),
        run("js", "node", &["--input-type=module", "-"]),
    ] {
        let credential = Credential {
            secret: Some(&token),
            address: [127, 0, 0, 1].into(),
            protocol: Protocol::http("http"),
            connection: None,
        };
        let action = Action::List("math".parse().unwrap());
        let access = rooms.authorize(credential, action).await.unwrap().access;
        assert_eq!(access.identity, "anna");
        assert!(!access.can_publish);
    }
}
