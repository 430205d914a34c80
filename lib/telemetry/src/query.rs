//! Reads the rows that a controller requests (`RecordsQuery` in `telemetry.proto`).

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

use longspan_proto::control::{RecordsCursor, RecordsPage, RecordsQuery};
use prost::Message;

use crate::{
    Body, Kind, Row,
    block::{self, HEADER, Header, MAGIC, hash},
    files::{self, Entry},
};

/// A page takes no further block beyond this size before compression. So it stays below the 1 MB of an answer, and
/// hardly delays the node's heartbeats.
const PAGE_BYTES: usize = 256 << 10;
/// A page ends after this many bytes of headers and payloads were read, so that it is answered within a second.
const READ_BYTES: usize = 8 << 20;

/// Which rows are wanted. An empty text matches everything, and each text only restricts rows that have such a
/// field: a filter for a room passes [`Kind::Node`], if that is among its kinds.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// The lowest `at_ms`.
    pub from_ms: u64,
    /// `at_ms` is below this.
    pub to_ms: u64,
    /// The kinds.
    pub kinds: Vec<Kind>,
    /// The tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// The room is one of these.
    pub rooms: Vec<String>,
    /// The member of [`Kind::Session`] and [`Kind::Player`]. Publishers are not restricted.
    pub member: String,
    /// The neighbour of [`Kind::Link`] and [`Kind::Traffic`].
    pub peer: String,
    /// Leaves out the [`Kind::Traffic`] that belongs to no room.
    pub only_room_traffic: bool,
}

impl Filter {
    /// The query for its first page.
    pub fn query(&self) -> RecordsQuery {
        RecordsQuery {
            from_ms: self.from_ms,
            to_ms: self.to_ms,
            kinds: self.kinds.iter().fold(0, |all, it| all | 1 << *it as u8),
            tenant: self.tenant.clone(),
            room: self.room.clone(),
            rooms: self.rooms.clone(),
            member: self.member.clone(),
            peer: self.peer.clone(),
            after: None,
            only_room_traffic: self.only_room_traffic,
        }
    }
}

/// `rooms`: the hashes of the query's rooms.
fn may_match(query: &RecordsQuery, rooms: &[u32], header: &Header) -> bool {
    let passes =
        |wanted: &str, found| wanted.is_empty() || [hash(wanted), hash("")].contains(&found);
    let is_rest = header.kind == Kind::Traffic as u8 && header.room == hash("");
    query
        .kinds
        .checked_shr(header.kind.into())
        .is_some_and(|it| it & 1 == 1)
        && !(is_rest && query.only_room_traffic)
        && header.last_ms >= query.from_ms
        && header.first_ms < query.to_ms
        && passes(&query.tenant, header.tenant)
        && passes(&query.room, header.room)
        && (rooms.is_empty() || header.room == hash("") || rooms.contains(&header.room))
}

fn matches(query: &RecordsQuery, row: &Row) -> bool {
    let passes = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
    let is_in_room = passes(&query.tenant, &row.tenant)
        && passes(&query.room, &row.room)
        && (query.rooms.is_empty() || query.rooms.contains(&row.room));
    (query.from_ms..query.to_ms).contains(&row.at_ms)
        && (row.room.is_empty() || is_in_room)
        && match &row.body {
            Some(Body::Session(it)) => passes(&query.member, &it.member),
            Some(Body::Player(it)) => passes(&query.member, &it.member),
            Some(Body::Link(it)) => passes(&query.peer, &it.from),
            Some(Body::Traffic(it)) => passes(&query.peer, &it.to),
            _ => true,
        }
}

/// One page of the matching rows in `dir`, in the order of writing. It blocks. A page may be empty and have a next one.
pub fn read_page(dir: &Path, query: &RecordsQuery) -> io::Result<RecordsPage> {
    let files = files::list(dir)?;
    let mut reader = PageReader {
        query,
        rooms: query.rooms.iter().map(|room| hash(room)).collect(),
        page: RecordsPage {
            oldest_ms: files.first().map_or(0, |it| it.began_ms),
            ..RecordsPage::default()
        },
        page_bytes: 0,
        read_bytes: 0,
    };
    let after = query.after.unwrap_or_default();
    for file in files {
        if file.began_ms < after.file || !files::may_have(file, query.from_ms, query.to_ms) {
            continue;
        }
        let offset = (file.began_ms == after.file).then_some(after.offset);
        match reader.read(dir, file, offset) {
            // It was deleted meanwhile, or its last block is incomplete.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
                ) => {}
            result => result?,
        }
        if reader.page.next.is_some() {
            break;
        }
    }
    Ok(reader.page)
}

struct PageReader<'a> {
    query: &'a RecordsQuery,
    rooms: Vec<u32>,
    page: RecordsPage,
    page_bytes: usize,
    read_bytes: usize,
}

impl PageReader<'_> {
    fn read(&mut self, dir: &Path, entry: Entry, offset: Option<u64>) -> io::Result<()> {
        let mut file = BufReader::new(File::open(files::path(dir, entry.began_ms))?);
        let (mut magic, mut header) = ([0; MAGIC.len()], [0; HEADER]);
        file.read_exact(&mut magic)?;
        if magic != MAGIC {
            self.page.damaged += 1;
            return Ok(());
        }
        let mut offset = file.seek(SeekFrom::Start(offset.unwrap_or(MAGIC.len() as u64)))?;
        while offset < entry.len {
            if self.page_bytes >= PAGE_BYTES || self.read_bytes >= READ_BYTES {
                let file = entry.began_ms;
                self.page.next = Some(RecordsCursor { file, offset });
                break;
            }
            file.read_exact(&mut header)?;
            let Ok(header) = Header::decode(&header) else {
                self.page.damaged += 1;
                break;
            };
            offset += (HEADER + header.len) as u64;
            self.read_bytes += HEADER;
            if may_match(self.query, &self.rooms, &header) {
                let mut payload = vec![0; header.len];
                file.read_exact(&mut payload)?;
                self.add(&header, &payload);
            } else {
                file.seek_relative(header.len as i64)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, header: &Header, payload: &[u8]) {
        self.read_bytes += payload.len();
        let Ok(mut rows) = header.rows(payload) else {
            self.page.damaged += 1;
            return;
        };
        rows.retain(|it| matches(self.query, it));
        if !rows.is_empty() {
            self.page_bytes += HEADER + rows.iter().map(Row::encoded_len).sum::<usize>();
            self.page.records.push(block::encode(&rows).into());
        }
    }
}
