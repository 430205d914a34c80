//! A small cache that forgets what was used longest ago.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// See the [module](self).
pub struct Recent<K, V> {
    limit: usize,
    /// The most recently used first.
    entries: Mutex<VecDeque<(K, V, Instant)>>,
}

impl<K: PartialEq, V: Clone> Recent<K, V> {
    pub fn new(limit: usize) -> Recent<K, V> {
        let entries = Mutex::default();
        Recent { limit, entries }
    }

    /// Replaces a key's value with what `change` makes of it, and returns that. None removes it.
    pub fn update(&self, key: K, change: impl FnOnce(Option<V>) -> Option<V>) -> Option<V> {
        let mut entries = self.entries.lock();
        let at = entries.iter().position(|it| it.0 == key);
        let value = change(at.and_then(|at| entries.remove(at)).map(|it| it.1))?;
        entries.truncate(self.limit - 1);
        entries.push_front((key, value.clone(), Instant::now()));
        Some(value)
    }

    pub fn get_or_default(&self, key: K) -> V
    where
        V: Default,
    {
        let value = self.update(key, |known| Some(known.unwrap_or_default()));
        value.unwrap_or_default()
    }

    /// Removes what has not been used for this long.
    pub fn sweep(&self, idle: Duration) {
        self.entries.lock().retain(|it| it.2.elapsed() < idle);
    }
}
