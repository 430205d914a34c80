//! The cached resources of one kind, and their indexes. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_proto::ids::Tenant;

use crate::{Entry, Error, Resource, Revision, Stored};

/// See the [crate]. All iterators are ordered by ID.
pub struct Table<R: Resource> {
    /// No value: it is unreadable.
    rows: BTreeMap<R::Id, (Revision, Option<Arc<R>>)>,
    indexes: BTreeMap<Index, BTreeSet<R::Id>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Index {
    Tenant(Tenant),
    /// The part of a tenant's resources that is [over](Resource::is_over).
    Over(Tenant),
    Label(String),
}

/// IDs with their resources.
type Rows<'a, R> = Box<dyn DoubleEndedIterator<Item = (&'a <R as Resource>::Id, &'a Arc<R>)> + 'a>;

impl<R: Resource> Default for Table<R> {
    fn default() -> Table<R> {
        Table {
            rows: BTreeMap::new(),
            indexes: BTreeMap::new(),
        }
    }
}

impl<R: Resource> Table<R> {
    /// One resource, if it is readable.
    pub fn get(&self, id: &R::Id) -> Option<&Arc<R>> {
        self.rows.get(id)?.1.as_ref()
    }

    /// All resources.
    pub fn all(&self) -> Rows<'_, R> {
        let rows = self.rows.iter();
        Box::new(rows.filter_map(|(id, (_, value))| Some((id, value.as_ref()?))))
    }

    /// The resources of one tenant; none: all.
    pub fn of_tenant(&self, tenant: Option<&Tenant>) -> Rows<'_, R> {
        match tenant {
            Some(tenant) => self.indexed(&Index::Tenant(tenant.clone())),
            None => self.all(),
        }
    }

    /// The resources that have a label among their [indexes](Resource::indexes).
    pub fn find(&self, label: &str) -> Rows<'_, R> {
        self.indexed(&Index::Label(label.to_owned()))
    }

    /// The number of resources of one tenant; none: of all.
    pub fn count(&self, tenant: Option<&Tenant>) -> usize {
        let own = |tenant: &Tenant| self.indexes.get(&Index::Tenant(tenant.clone()));
        tenant.map_or(self.rows.len(), |tenant| {
            own(tenant).map_or(0, BTreeSet::len)
        })
    }

    /// The number of a tenant's resources that are [over](Resource::is_over).
    pub(crate) fn count_over(&self, tenant: &Tenant) -> usize {
        let over = self.indexes.get(&Index::Over(tenant.clone()));
        over.map_or(0, BTreeSet::len)
    }

    /// The tenants that have resources, each with the number that counts against its limit.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&Tenant, usize)> {
        self.indexes.iter().map_while(|(index, ids)| match index {
            Index::Tenant(tenant) => Some((tenant, ids.len() - self.count_over(tenant))),
            Index::Over(_) | Index::Label(_) => None,
        })
    }

    fn indexed(&self, index: &Index) -> Rows<'_, R> {
        let ids = self.indexes.get(index).into_iter().flatten();
        Box::new(ids.filter_map(|id| Some((id, self.get(id)?))))
    }

    /// The revision of a resource; none: it does not exist.
    pub(crate) fn revision(&self, id: &R::Id) -> Result<Option<Revision>, Error> {
        match self.rows.get(id) {
            Some((_, None)) => Err(Error::Unreadable(R::key(id))),
            row => Ok(row.map(|(revision, _)| *revision)),
        }
    }

    /// Takes the new entry of a resource; none: it was deleted.
    pub(crate) fn set(&mut self, id: R::Id, entry: Option<&Entry>) {
        if let Some((_, Some(before))) = self.rows.remove(&id) {
            for index in indexes(&id, &*before) {
                let ids = self.indexes.get_mut(&index);
                if ids.is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                    self.indexes.remove(&index);
                }
            }
        }
        let Some(entry) = entry else { return };
        let value = Stored::<R>::decode(entry).ok().map(|stored| stored.value);
        for index in value.iter().flat_map(|value| indexes(&id, &**value)) {
            self.indexes.entry(index).or_default().insert(id.clone());
        }
        self.rows.insert(id, (entry.revision, value));
    }
}

fn indexes<R: Resource>(id: &R::Id, value: &R) -> Vec<Index> {
    let labels = value.indexes(id).into_iter().map(Index::Label);
    let tenant = value.tenant(id);
    let over = tenant.clone().filter(|_| value.is_over()).map(Index::Over);
    labels
        .chain(over)
        .chain(tenant.map(Index::Tenant))
        .collect()
}
