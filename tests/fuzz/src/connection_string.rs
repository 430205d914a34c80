//! PostgreSQL's connection strings: writing one as a URL changes no option.

use longspan_store::archive::{ConnectionString, Database};

pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(mut options) = text.parse::<ConnectionString>() else {
        return;
    };
    let url = options.to_url();
    let mut again: ConnectionString = url.parse().expect("a valid URL");
    for name in ["user", "password", "host", "sslmode"] {
        assert_eq!(options.take(name), again.take(name));
    }
    // With a CA it reads no files.
    let address = |url| Database::new(url, "", Some("")).map(|it| it.address().to_owned());
    assert_eq!(address(&text).ok(), address(&url).ok());
}
