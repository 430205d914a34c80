//! A list of rows that may be too long for one value of the store: `PREFIX00`, `PREFIX01`, …

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    platform::{Error, records::put},
    state::record::{read, write},
    store::{Compare, Entry, MAX_VALUE, Store, Txn, Write},
};

/// The JSON of one part's rows; the rest of a value is left for what surrounds them.
const PART_BYTES: usize = MAX_VALUE - 64;

#[derive(Serialize, Deserialize)]
struct Part<R> {
    rows: Vec<R>,
}

/// A table as it was read. Every change rewrites or deletes its first part, so that part's revision stands for all.
pub struct Table {
    prefix: String,
    entries: Vec<Entry>,
}

/// The rows of one part.
pub fn rows<R: DeserializeOwned>(entry: &Entry) -> Result<Vec<R>, Error> {
    let part: Option<Part<R>> = read(&entry.value);
    part.map(|it| it.rows).ok_or_else(|| {
        let key = &entry.key;
        Error::Refused(format!(
            "{key} was written by a newer release; upgrade this controller"
        ))
    })
}

/// The values of the parts that these rows need.
pub fn encode<R: Serialize>(rows: impl IntoIterator<Item = R>) -> Vec<String> {
    let (mut parts, mut len) = (Vec::<Part<R>>::new(), 0);
    for row in rows {
        let row_len = serde_json::to_string(&row).map_or(0, |it| it.len() + 1);
        len += row_len;
        match parts.last_mut().filter(|_| len <= PART_BYTES) {
            Some(part) => part.rows.push(row),
            None => {
                parts.push(Part { rows: vec![row] });
                len = row_len;
            }
        }
    }
    parts.iter().map(write).collect()
}

impl Table {
    pub async fn read(store: &dyn Store, prefix: String) -> Result<Table, Error> {
        let entries = store.read(&prefix, None).await?.entries;
        Ok(Table { prefix, entries })
    }

    pub fn rows<R: DeserializeOwned>(&self) -> Result<Vec<R>, Error> {
        let parts: Result<Vec<Vec<R>>, _> = self.entries.iter().map(rows).collect();
        Ok(parts?.into_iter().flatten().collect())
    }

    /// Makes `txn` replace the table's parts, on the condition that it is unchanged.
    pub fn replace(self, parts: Vec<String>, txn: &mut Txn) {
        let key = |n: usize| format!("{}{n:02}", self.prefix);
        txn.compares.push(match self.entries.first() {
            Some(first) => Compare::Revision(first.key.to_string(), first.revision),
            None => Compare::Absent(key(0)),
        });
        let surplus = self.entries.iter().skip(parts.len());
        (txn.writes).extend(surplus.map(|it| Write::Delete(it.key.to_string())));
        let parts = parts.into_iter().enumerate();
        txn.writes.extend(parts.map(|(n, it)| put(&key(n), it)));
    }
}
