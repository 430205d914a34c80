//! Time until a message is durable: three relays of a placement group append it to a file and sync, and two of
//! them must have finished.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::{Barrier, mpsc},
    thread,
    time::{Duration, Instant},
};

use super::report::Distribution;

/// One file for each relay of a placement group.
const FILES: usize = 3;
/// Time between two messages. The disk is idle in between, as with 20 messages/s.
const INTERVAL: Duration = Duration::from_millis(50);

/// Measures `count` times how long it takes until two of three files in `dir` have `size` more bytes on the disk.
pub fn sync(dir: &Path, size: usize, count: u32) -> io::Result<Distribution> {
    let mut files = Vec::new();
    for _ in 0..FILES {
        files.push(tempfile::tempfile_in(dir)?);
    }
    let (barrier, (sender, results)) = (Barrier::new(FILES), mpsc::channel());
    let bytes = vec![7; size];
    thread::scope(|scope| {
        let writers = files.into_iter().map(|mut file| {
            let (barrier, bytes, sender) = (&barrier, &bytes, sender.clone());
            scope.spawn(move || {
                for _ in 0..count {
                    thread::sleep(INTERVAL);
                    barrier.wait();
                    // After an error the thread goes on, as the others wait for it.
                    let _ = sender.send(append(&mut file, bytes));
                    barrier.wait();
                }
            })
        });
        for writer in writers.collect::<Vec<_>>() {
            writer.join().expect("nothing panics there");
        }
    });
    drop(sender);
    let took = results.into_iter().collect::<io::Result<Vec<_>>>()?;
    let mut all = Distribution::new();
    for round in took.chunks_exact(FILES) {
        let mut round: Vec<_> = round.to_vec();
        round.sort();
        all.record(round[FILES / 2]);
    }
    Ok(all)
}

fn append(file: &mut File, bytes: &[u8]) -> io::Result<Duration> {
    let began = Instant::now();
    file.write_all(bytes)?;
    file.sync_data()?;
    Ok(began.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_write_counts_once() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(sync(dir.path(), 1_500, 3).unwrap().count(), 3);
        let missing = dir.path().join("missing");
        assert!(sync(&missing, 1_500, 1).is_err());
    }
}
