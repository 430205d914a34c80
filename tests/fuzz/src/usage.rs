//! A node's file of uncounted usage. The input is what follows its header.

use longspan_telemetry::usage::Backlog;

pub fn run(content: &[u8]) {
    let Ok(mut backlog) = Backlog::decode(1, &[b"LSPNUSE\x01", content].concat()) else {
        return;
    };
    let mut again = Backlog::decode(2, &backlog.encode()).expect("its own file");
    assert_eq!(again.next_page(&[]), backlog.next_page(&[]));
    backlog.trim(u64::MAX / 2);
}
