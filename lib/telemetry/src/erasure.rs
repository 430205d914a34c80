//! Erases rows in the files. A file that has any is written anew beside the old one, and then replaces it.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use longspan_proto::control::Erasure;

use crate::{
    Body, Row,
    block::{self, HEADER, Header, MAGIC, hash},
    files,
};

/// The file that is being written. Queries and the size limit ignore it.
const NEW_FILE: &str = "erasure.new";

/// Returns whether the row is to be removed. One that stays loses the name of an erased participant's stream.
pub fn erase_row(erasure: &Erasure, row: &mut Row) -> bool {
    if !erasure.covers(&row.tenant, &row.room) || row.start_ms() >= erasure.before_ms {
        return false;
    }
    let (member, stream) = match &mut row.body {
        Some(Body::Session(session) | Body::Publisher(session)) => {
            (session.member.as_str(), &mut session.stream)
        }
        Some(Body::Player(player)) => (player.member.as_str(), &mut player.stream),
        Some(Body::Feed(feed)) => ("", &mut feed.stream),
        Some(Body::Failover(failover)) => ("", &mut failover.stream),
        _ => return erasure.identity.is_empty(),
    };
    if erasure.names_stream(stream) {
        "(erased)".clone_into(stream);
    }
    erasure.covers_identity(member)
}

/// Applies erasures to rows.
pub(crate) fn erase_rows<'a>(erasures: impl IntoIterator<Item = &'a Erasure>, rows: &mut Vec<Row>) {
    for erasure in erasures {
        rows.retain_mut(|row| !erase_row(erasure, row));
    }
}

/// Applies erasures to these files, which must not be written any more.
pub(crate) fn erase_files(
    dir: &Path,
    files: &[files::Entry],
    erasures: &[Erasure],
) -> io::Result<()> {
    for entry in files {
        match erase_file(dir, &files::path(dir, entry.began_ms), erasures) {
            // It has expired meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let _ = fs::remove_file(dir.join(NEW_FILE));
                return Err(error);
            }
            Ok(()) => {}
        }
    }
    Ok(())
}

fn erase_file(dir: &Path, path: &Path, erasures: &[Erasure]) -> io::Result<()> {
    let mut file = BufReader::new(File::open(path)?);
    let mut magic = [0; MAGIC.len()];
    if !read_all(&mut file, &mut magic)? {
        return Ok(());
    } else if magic != MAGIC {
        let why = format!("{} has an unknown format; delete it", path.display());
        return Err(io::Error::other(why));
    }
    // Created at the first block that changes.
    let mut new: Option<BufWriter<File>> = None;
    let (mut offset, mut header_bytes) = (MAGIC.len() as u64, [0; HEADER]);
    while read_all(&mut file, &mut header_bytes)?
        && let Ok(header) = Header::decode(&header_bytes)
    {
        let start = offset;
        offset += (HEADER + header.len) as u64;
        let relevant = Vec::from_iter(
            erasures
                .iter()
                .filter(|erasure| may_cover(erasure, &header)),
        );
        if relevant.is_empty() && new.is_none() {
            file.seek_relative(header.len as i64)?;
            continue;
        }
        let mut payload = vec![0; header.len];
        let is_complete = read_all(&mut file, &mut payload)?;
        let replacement = match relevant.is_empty() {
            true => (!is_complete).then(Vec::new),
            false => erase_block(&relevant, &header, &payload),
        };
        if replacement.is_some() && new.is_none() {
            new = Some(begin_copy(dir, &mut file, start, offset)?);
        }
        if let Some(new) = &mut new {
            new.write_all(&replacement.unwrap_or_else(|| [&header_bytes[..], &payload].concat()))?;
        }
    }
    if let Some(new) = new {
        new.into_inner()?.sync_all()?;
        fs::rename(dir.join(NEW_FILE), path)?;
        File::open(dir)?.sync_all()?;
    }
    Ok(())
}

fn may_cover(erasure: &Erasure, header: &Header) -> bool {
    header.tenant == hash(&erasure.tenant)
        && (erasure.room.is_empty() || header.room == hash(&erasure.room))
}

/// The blocks that replace this one, if it changes. A damaged one may have anything, so it is removed.
fn erase_block(erasures: &[&Erasure], header: &Header, payload: &[u8]) -> Option<Vec<u8>> {
    let Ok(before) = header.rows(payload) else {
        return Some(Vec::new());
    };
    let mut rows = before.clone();
    erase_rows(erasures.iter().copied(), &mut rows);
    (rows != before).then(|| block::encode(&rows))
}

/// Creates the new file with the first `len` bytes of the old one, which is then read from `offset`.
fn begin_copy(
    dir: &Path,
    old: &mut BufReader<File>,
    len: u64,
    offset: u64,
) -> io::Result<BufWriter<File>> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut new = BufWriter::new(options.open(dir.join(NEW_FILE))?);
    old.rewind()?;
    io::copy(&mut old.by_ref().take(len), &mut new)?;
    old.seek(SeekFrom::Start(offset))?;
    Ok(new)
}

/// Returns false if the file ends before the buffer is full.
fn read_all(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match file.read_exact(buffer) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        result => result.map(|()| true),
    }
}
