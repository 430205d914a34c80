//! A pack: many segments and messages in one object, behind a head that lists them. Pure.
//!
//! The head is an MP4 `free` box with the lines of an index file. The data of each entry follows in the same order,
//! unless its line names another pack.

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::index::{self, Entry, Packed};

const BOX_TYPE: &[u8] = b"free";
/// The box's size and type.
const BOX_HEADER: usize = 8;
/// A larger head is damaged. That of ten minutes with a hundred streams has 30 MB.
const MAX_HEAD: u64 = 256 << 20;

/// A line that has replaced an entry.
#[derive(Serialize, Deserialize)]
#[serde(tag = "t", rename_all = "lowercase")]
pub(crate) enum Hole {
    /// The pack has this many zeros in place of its data.
    Erased { bytes: u64 },
}

/// The pack of these entries. One without data must be in another pack.
pub fn write(entries: &[(Entry, Option<Bytes>)]) -> Bytes {
    let line = |(entry, data): &(Entry, Option<Bytes>)| {
        let mut entry = entry.clone();
        entry.pack_mut().take_if(|_| data.is_some());
        entry.line()
    };
    let lines = index::file(entries.iter().flat_map(line).collect());
    let data = || entries.iter().filter_map(|(_, data)| data.as_ref());
    let head = BOX_HEADER + lines.len();
    let mut pack = Vec::with_capacity(head + data().map(Bytes::len).sum::<usize>());
    pack.put_u32(head as u32);
    pack.put_slice(BOX_TYPE);
    pack.put_slice(&lines);
    data().for_each(|data| pack.put_slice(data));
    pack.into()
}

/// The size of the head of a pack that begins with these bytes.
pub fn head_size(start: &[u8]) -> Option<u64> {
    let (size, rest) = start.split_first_chunk()?;
    let size = u32::from_be_bytes(*size).into();
    (rest.starts_with(BOX_TYPE) && size <= MAX_HEAD).then_some(size)
}

/// The entries of the pack `object`, each with its place. None if its head is damaged or not all there.
pub fn entries(object: &str, start: &[u8]) -> Option<Vec<Entry>> {
    let mut offset = head_size(start)?;
    let lines = index::whole_lines(start.get(BOX_HEADER..offset as usize)?)?;
    let mut entries = Vec::new();
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        let Ok(mut entry) = serde_json::from_slice::<Entry>(line) else {
            let Hole::Erased { bytes } = serde_json::from_slice(line).ok()?;
            offset = offset.checked_add(bytes)?;
            continue;
        };
        if entry.pack_mut().is_none() {
            *entry.pack_mut() = Some(Packed(object.into(), offset));
            offset = offset.checked_add(entry.size())?;
        }
        entries.push(entry);
    }
    Some(entries)
}

/// The lines in the head of a pack.
pub fn lines_mut(pack: &mut [u8]) -> Option<&mut [u8]> {
    let size = head_size(pack)?;
    pack.get_mut(BOX_HEADER..size as usize)
}
