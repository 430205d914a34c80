//! The files of a recording, as a damaged store returns them: an index, a pack, messages, and a segment's header.

use longspan_media::{Catalog, fmp4::Movie, with_both_tracks};
use longspan_proto::control::{RecordingErasure, StoredRecording};
use longspan_recording::{eraser::Eraser, index::Index, manifest::Manifest, pack, pages};

pub fn run(data: &[u8]) {
    let mut index = Index::default();
    index.read(data);
    index.extend(pack::entries("pack", data).unwrap_or_default());
    let recording = StoredRecording {
        finished: 1,
        is_packed: true,
        ..StoredRecording::default()
    };
    Manifest::new(&recording, &index).missing_ms();
    let mut again = Index::default();
    assert!(again.read(&index.write()));
    assert_eq!(again.streams, index.streams);

    let time = 0..u64::MAX;
    let page = pages::page(&[data], &time);
    assert_eq!(page, pages::page(&[data, data], &time));
    pages::chat(&page);

    let erasures = ["anna", "teacher"].map(|identity| RecordingErasure {
        identity: identity.into(),
        before_ms: u64::MAX,
        ..RecordingErasure::default()
    });
    let (mut eraser, mut erased) = (Eraser::new(&erasures, &index), data.to_vec());
    eraser.learn_names(data);
    eraser.listing(&mut erased);
    eraser.messages(&mut erased);
    assert!(!eraser.messages(&mut erased));

    let (mut movie, catalog) = (Movie::default(), with_both_tracks(&Catalog::default()));
    for follows in [false, true] {
        let _ = movie.push(data, (data.len() as u64, 1), &catalog, follows);
    }
    movie.header();
}
