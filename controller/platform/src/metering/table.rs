//! A list of rows that may be too long for one value of the store: `usage/NAME/00`, `usage/NAME/01`, …

use std::sync::Arc;

use longspan_store::{Collection, Error, MAX_VALUE, Resource, Store, Stored, Transaction};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The JSON of one part's rows; the rest of a value is left for what surrounds them.
const PART_BYTES: usize = MAX_VALUE - 64;

#[derive(Clone, Serialize, Deserialize)]
pub struct Part<R> {
    pub rows: Vec<R>,
}

impl<R: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Resource for Part<R> {
    const KIND: &'static str = "usage";
    const KEYS: &'static [&'static str] = &["usage/{}"];
    const IS_CACHED: bool = false;
    type Id = String;
}

/// A table as it was read. Every change rewrites or deletes its first part, so that part's revision stands for all.
pub struct Table<R>
where
    Part<R>: Resource,
{
    name: String,
    parts: Vec<Stored<Part<R>>>,
}

/// The parts that these rows need.
pub fn split<R: Serialize>(rows: impl IntoIterator<Item = R>) -> Vec<Part<R>> {
    let parts = split_within(rows, PART_BYTES).into_iter();
    parts.map(|rows| Part { rows }).collect()
}

/// Splits rows into lists whose JSON has at most this many bytes.
pub fn split_within<R: Serialize>(rows: impl IntoIterator<Item = R>, bytes: usize) -> Vec<Vec<R>> {
    let (mut parts, mut len) = (Vec::<Vec<R>>::new(), 0);
    for row in rows {
        let row_len = serde_json::to_string(&row).map_or(0, |text| text.len() + 1);
        len += row_len;
        match parts.last_mut().filter(|_| len <= bytes) {
            Some(part) => part.push(row),
            None => {
                parts.push(vec![row]);
                len = row_len;
            }
        }
    }
    parts
}

impl<R> Table<R>
where
    Part<R>: Resource<Id = String>,
{
    pub async fn read(store: &dyn Store, name: String) -> Result<Table<R>, Error> {
        let entries = store
            .read(&Part::<R>::key(&format!("{name}/")), None)
            .await?
            .entries;
        let parts = entries
            .iter()
            .map(Stored::decode)
            .collect::<Result<_, _>>()?;
        Ok(Table { name, parts })
    }

    pub fn rows(&self) -> impl Iterator<Item = R> {
        let parts = self.parts.iter();
        parts.flat_map(|part| Arc::unwrap_or_clone(part.value.clone()).rows)
    }

    /// Replaces the table's parts, on the condition that it is unchanged.
    pub fn replace(
        &self,
        all: &Collection<Part<R>>,
        tx: &mut Transaction,
        parts: &[Part<R>],
    ) -> Result<(), Error> {
        let id = |n: usize| format!("{}/{n:02}", self.name);
        match self.parts.first() {
            Some(first) => all.expect(tx, &first.id, Some(first.revision)),
            None => all.expect(tx, &id(0), None),
        }
        for surplus in self.parts.iter().skip(parts.len()) {
            all.delete(tx, &surplus.id)?;
        }
        let mut parts = parts.iter().enumerate();
        parts.try_for_each(|(n, part)| all.put(tx, &id(n), part))
    }
}
