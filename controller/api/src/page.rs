//! Pages of lists.

use serde::Deserialize;
use utoipa::IntoParams;

/// Selects a page of a list that is complete by default.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PageQuery {
    /// List only what follows this key: that of the previous page's last item.
    pub after: Option<String>,
    /// The maximum number of items. A shorter page is the last. Default: all.
    pub limit: Option<usize>,
}

/// A part of a list, whatever shape its response has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T, K = String> {
    /// Its items.
    pub items: Vec<T>,
    /// The key of the last item, if more follow.
    pub next: Option<K>,
}

impl<T, K> Page<T, K> {
    /// The first `limit` of `items`. `has_more`: the list continues after all of `items`.
    pub fn new(mut items: Vec<T>, limit: usize, has_more: bool, key: impl Fn(&T) -> K) -> Self {
        let has_more = has_more || items.len() > limit;
        items.truncate(limit);
        let next = items.last().filter(|_| has_more).map(key);
        Page { items, next }
    }
}
