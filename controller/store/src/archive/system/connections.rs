//! Connections to real servers, compared with those of `psql`.

use std::{fs, process::Command};

use longspan_tests::{eventually, postgres::Postgres, process::stdout_of};

use crate::archive::{ConnectionString, Database};

async fn connect(url: &str, ca: Option<&str>) -> Result<Database, String> {
    let database = Database::new(url, "ours", ca)?;
    database.prepare().await.map_err(|why| why.reason())?;
    Ok(database)
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_accepted_and_refused_as_by_psql() {
    let dir = tempfile::tempdir().unwrap();
    stdout_of(
        Command::new("bash")
            .args(["-c", include_str!("certificates.sh")])
            .current_dir(&dir),
    );
    let pem = |name: &str| {
        ["crt", "key"]
            .map(|end| fs::read_to_string(dir.path().join(name).with_extension(end)).unwrap())
    };
    let ([root, key], [self_signed, _]) = (pem("root"), pem("self-signed"));
    let postgres = Postgres::start(Some((&root, &key))).await;
    let (ca, url) = (
        root + &self_signed,
        postgres.url() + "?host=localhost&hostaddr=127.0.0.1",
    );
    postgres.write("ca.crt", &ca);
    let serve = async |name| {
        let [certificate, key] = pem(name);
        postgres.write("tls.crt", &certificate);
        postgres.write("tls.key", &key);
        postgres.reload().await;
    };
    for (names, passes) in [
        (
            "modern common-name self-signed of-root of-intermediate of-last",
            [true, true],
        ),
        ("alias instance client", [true, false]),
        (
            "expired for-clients namesake of-namesake of-too-deep of-no-ca of-no-signer of-expired-ca of-client",
            [false, false],
        ),
    ] {
        for name in names.split(' ') {
            serve(name).await;
            for (mode, passes) in ["verify-ca", "verify-full"].into_iter().zip(passes) {
                let url = format!("{url}&sslmode={mode}");
                let theirs = postgres.psql(&format!("{url}&sslrootcert=ca.crt"), "SELECT");
                let ours = connect(&url, Some(&ca)).await.map(drop);
                assert_eq!(theirs.is_ok(), passes, "{name}, {mode}: {theirs:?}");
                assert_eq!(ours.is_ok(), passes, "{name}, {mode}: {ours:?}");
            }
        }
    }
    serve("of-constrained").await;
    assert!(connect(&url, Some(&ca)).await.is_err());
    connect(&format!("{url}&sslmode=no-verify"), None)
        .await
        .unwrap();
    for name in ["modern", "of-root"] {
        serve(name).await;
        connect(&postgres.url().replace("127.0.0.1", "localhost"), Some(&ca))
            .await
            .unwrap();
    }

    postgres.query("CREATE DATABASE mutual");
    postgres.query("ALTER SYSTEM SET ssl_ca_file = '../ca.crt'");
    let rules = "host postgres all all scram-sha-256\nhostssl mutual all all scram-sha-256 clientcert=verify-full";
    postgres.write("data/pg_hba.conf", rules);
    postgres.reload().await;
    let url = url + "&dbname=mutual&channel_binding=require&ssl_max_protocol_version=TLSv1.2";
    assert!(connect(&url, Some(&ca)).await.is_err());
    let (mut url, [certificate, key]) = (url.parse::<ConnectionString>().unwrap(), pem("client"));
    url.set("sslcert", certificate);
    url.set("sslkey", key);
    connect(&url.to_url(), Some(&ca)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_follow_the_primary() {
    let (mut first, mut second) = tokio::join!(Postgres::start(None), Postgres::start(None));
    let url = format!(
        "{}?host=127.0.0.1,127.0.0.1&port={},{}",
        first.url(),
        first.query("SHOW port"),
        second.query("SHOW port")
    );
    connect(&second.url(), None).await.unwrap();
    let database = connect(&url, None).await.unwrap();
    let writes_to = async |primary: &Postgres| {
        primary.query("UPDATE longspan_meta SET backbone = ''");
        let is_written = async || {
            database.claim().await.is_ok()
                && primary.query("SELECT backbone FROM longspan_meta") == "ours"
        };
        eventually("the primary is written", is_written).await;
    };
    writes_to(&first).await;

    // Its connections stay open.
    first.query("ALTER SYSTEM SET default_transaction_read_only = on");
    first.reload().await;
    writes_to(&second).await;

    second.kill();
    second.write("data/standby.signal", "");
    second.restart().await;
    let why = database.claim().await.unwrap_err().reason();
    assert!(why.contains("standby"), "{why}");

    first.kill();
    first.write("data/postgresql.auto.conf", "");
    first.restart().await;
    writes_to(&first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_primary_answers_requests_and_a_standby_does_not() {
    let mut postgres = Postgres::start(None).await;
    let database = connect(&postgres.url(), None).await.unwrap();
    postgres.query("ALTER SYSTEM SET default_transaction_read_only = on");
    postgres.reload().await;
    let why = database.claim().await.unwrap_err().reason();
    assert!(why.contains("read-only"), "{why}");
    assert!(database.readers().await.unwrap().is_empty());

    postgres.kill();
    postgres.write("data/standby.signal", "");
    postgres.restart().await;
    let why = database.readers().await.unwrap_err().reason();
    assert!(why.contains("standby"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_roles_that_can_read_the_history_are_listed() {
    let postgres = Postgres::start(None).await;
    let database = connect(&postgres.url(), None).await.unwrap();
    for (change, readers) in [
        (
            "CREATE ROLE ann; CREATE ROLE bob BYPASSRLS; CREATE ROLE root SUPERUSER",
            "",
        ),
        ("GRANT SELECT (value) ON longspan_history TO ann", "ann"),
        ("GRANT pg_read_all_data TO bob", "ann bob"),
        ("GRANT SELECT ON longspan_history TO PUBLIC", "PUBLIC"),
        (
            "ALTER TABLE longspan_history ENABLE ROW LEVEL SECURITY",
            "bob",
        ),
    ] {
        postgres.query(change);
        assert_eq!(database.readers().await.unwrap().join(" "), readers);
    }
}
