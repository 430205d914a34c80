//! The parameters `after` and `limit`, which every list has.

use axum::{extract::FromRequestParts, http::request::Parts};
use longspan_api::{Page, PageQuery};

use super::{
    Failure,
    input::{Query, within},
};

/// For lists without a bound.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

/// The requested page.
pub struct Paging {
    /// The key after which it begins.
    pub after: Option<String>,
    /// The requested size.
    pub size: Option<usize>,
}

impl<S: Sync> FromRequestParts<S> for Paging {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let Query(PageQuery { after, limit }) = Query::from_request_parts(parts, state).await?;
        limit
            .map(|limit| within("limit", limit, 1..=usize::MAX))
            .transpose()?;
        Ok(Paging { after, size: limit })
    }
}

impl Paging {
    /// The size of a page of a list that is never sent complete.
    pub fn limit(&self) -> Result<usize, Failure> {
        within("limit", self.size.unwrap_or(DEFAULT_LIMIT), 1..=MAX_LIMIT)
    }

    /// `after`, in a list whose keys are numbers.
    pub fn after_number(&self) -> Result<Option<u64>, Failure> {
        let number = |text: &String| {
            (text.parse())
                .map_err(|_| Failure::bad(format!("after must be a number, not {text:?}")))
        };
        self.after.as_ref().map(number).transpose()
    }

    /// The page of a list that is in memory, ordered by `key`. Without parameters it is the list as it is.
    pub fn cut<T>(&self, mut all: Vec<T>, key: impl Fn(&T) -> String) -> Vec<T> {
        if self.after.is_some() || self.size.is_some() {
            all.retain(|item| self.after.as_ref().is_none_or(|after| key(item) > *after));
            all.sort_by_cached_key(&key);
        }
        Page::new(all, self.size.unwrap_or(usize::MAX), false, key).items
    }
}

/// The key of a setting of a tenant, or of one of its rooms.
pub fn scope_key(tenant: &str, room: &Option<String>) -> String {
    format!("{tenant}/{}", room.as_deref().unwrap_or_default())
}
