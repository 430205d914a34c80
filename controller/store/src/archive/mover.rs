//! Takes the steps of all shelves in turn. There is one mover, so a row is never copied after its erasure.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;

use super::{
    Archive, Erasure, Mark, Query, Setting,
    postgres::{Purpose, set_backbone},
    sql,
};
use crate::{Author, Error, Resource, audit::Record};

/// An erasure is applied a last time when it is this old, in ms. Changes that were under way are committed by then.
const SETTLED_MS: u64 = 15_000;
/// While the database is written all the time, its mark is this much behind, in ms.
const MARK_MS: u64 = 10_000;
/// The erasures of one tenant that take a step in one round.
const ERASURES_PER_ROUND: usize = 20;

/// Moves and erases the history of all shelves. A term has one.
pub struct Mover {
    archive: Archive,
    author: Author,
    passes: BTreeMap<String, Pass>,
    /// The setting with which the audit log's numbers were raised.
    numbered: Option<Arc<Setting>>,
    /// The last write to the database with that setting, as of the round before.
    written_ms: u64,
    /// When another controller last had rows that erasures may cover, Unix ms. None once they have all arrived.
    awaited_ms: Option<u64>,
}

/// How far an erasure has been applied. A new leader starts again.
struct Pass {
    began_ms: u64,
    /// The next shelf in the database, and the ID below which it continues.
    shelf: usize,
    below: String,
}

impl Mover {
    /// `author` ends the return of history to the store.
    pub fn new(archive: Archive, author: Author) -> Mover {
        Mover {
            archive,
            author,
            passes: BTreeMap::new(),
            numbered: None,
            written_ms: 0,
            awaited_ms: None,
        }
    }

    /// Erases, and moves history. Fails if the database is down. Returns whether more is due.
    pub fn round(&mut self, now_ms: u64) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            self.await_parts(now_ms).await?;
            let mut erasures = self.erase_stored(now_ms).await?;
            let setting = self.archive.setting().read().await?.get(&()).cloned();
            if let Some(setting) = &setting {
                self.continue_numbers(setting).await?;
                self.check_mark().await?;
                if self.passes.is_empty() {
                    erasures = self.erase_stored(now_ms).await?;
                }
            }
            let mut has_more = self.erase_archived(erasures).await?;
            match setting {
                Some(setting) if setting.is_returning => {
                    has_more |= self.move_back(&setting).await?
                }
                Some(_) => {
                    for shelf in self.archive.shelves() {
                        has_more |= shelf.import().await? | shelf.move_out(now_ms).await?;
                    }
                    let shared = &self.archive.shared;
                    if !has_more && shared.file.bytes().is_some() {
                        shared.file.hand_over(shared.leader.store()).await?;
                    }
                }
                None => {}
            }
            Ok(has_more)
        })
    }

    /// Rows that are handed over have missed the pending erasures. So those end only with a pass after the last of them.
    async fn await_parts(&mut self, now_ms: u64) -> Result<(), Error> {
        if !self.archive.unerasable_parts().await?.is_empty() {
            self.awaited_ms = Some(now_ms);
        } else if (self
            .awaited_ms
            .take_if(|ms| now_ms.abs_diff(*ms) >= SETTLED_MS))
        .is_some()
        {
            self.passes.clear();
        }
        Ok(())
    }

    /// A store that was restored or lost would repeat the numbers of archived audit records. This also tests the database.
    async fn continue_numbers(&mut self, setting: &Arc<Setting>) -> Result<(), Error> {
        let shared = &self.archive.shared;
        let newest = shared
            .scan(sql::page::<Record>(&Query::default(), &[], 1))
            .await?;
        if self.numbered.replace(setting.clone()).as_ref() != Some(setting) {
            let number = newest.first().and_then(|row| Record::number(row.get(0)));
            shared.leader.continue_audit_after(number.unwrap_or(0));
            self.written_ms = 0;
            self.passes.clear();
        }
        Ok(())
    }

    /// Notices a database that has been restored, and then applies the erasures of tenants again.
    async fn check_mark(&mut self) -> Result<(), Error> {
        let shared = &self.archive.shared;
        let before = shared
            .mark
            .read()
            .await?
            .get(&())
            .cloned()
            .unwrap_or_default();
        let Some(row) = shared.scan(sql::written()).await?.pop() else {
            return Ok(());
        };
        let (written_ms, seen_ms) = (
            sql::unsigned(&row, 0),
            self.written_ms.max(before.written_ms),
        );
        let is_restored = written_ms < seen_ms;
        let is_idle = written_ms == self.written_ms;
        if is_restored
            || (written_ms > before.written_ms
                && (is_idle || written_ms >= before.written_ms + MARK_MS))
        {
            let marked = shared.leader.transact(|tx| {
                let mut lost = shared.mark.get(tx, &())?.and_then(|mark| mark.lost);
                if is_restored {
                    lost = Some((
                        lost.map_or(written_ms, |(from_ms, _)| from_ms.min(written_ms)),
                        seen_ms,
                    ));
                }
                let mark = Mark {
                    written_ms,
                    lost,
                    claim: None,
                };
                shared.mark.put(tx, &(), &mark)
            });
            marked.await?;
        }
        self.written_ms = written_ms;
        if is_restored {
            tracing::warn!("the history database has been restored from a backup");
            self.passes.clear();
        }
        Ok(())
    }

    /// Begins the passes that are due. Returns the erasures whose turn it is in the database.
    async fn erase_stored(&mut self, now_ms: u64) -> Result<Vec<(String, Arc<Erasure>)>, Error> {
        let pending: BTreeMap<_, _> = (self.archive.erasures().read().await?.all())
            .map(|(id, erasure)| (id.clone(), erasure.clone()))
            .collect();
        let (shelves, mut turns, mut due) = (self.archive.shelves(), BTreeMap::new(), Vec::new());
        self.passes.retain(|id, pass| {
            let is_repeated = |erasure: &Arc<Erasure>| {
                pass.shelf == shelves.len()
                    && !is_settled(erasure, pass.began_ms)
                    && is_settled(erasure, now_ms)
            };
            pending.get(id).is_some_and(|erasure| !is_repeated(erasure))
        });
        for (id, erasure) in pending {
            if !self.passes.contains_key(&id) {
                for shelf in &shelves {
                    shelf.erase_stored(&erasure).await?;
                }
                let pass = Pass {
                    began_ms: now_ms,
                    shelf: 0,
                    below: String::new(),
                };
                self.passes.insert(id.clone(), pass);
            }
            let (pass, turn) = (
                &self.passes[&id],
                turns.entry(erasure.tenant.clone()).or_insert(0),
            );
            let has_step = pass.shelf < shelves.len()
                || (self.awaited_ms.is_none()
                    && !erasure.is_final
                    && is_settled(&erasure, pass.began_ms));
            if has_step && *turn < ERASURES_PER_ROUND {
                *turn += 1;
                due.push((id, erasure));
            }
        }
        Ok(due)
    }

    async fn erase_archived(&mut self, due: Vec<(String, Arc<Erasure>)>) -> Result<bool, Error> {
        let (archive, shelves, mut has_more) = (&self.archive, self.archive.shelves(), false);
        for (id, erasure) in due {
            let Some(pass) = self.passes.get_mut(&id) else {
                continue;
            };
            while let Some(shelf) = shelves.get(pass.shelf) {
                let next = shelf.erase_archived(&erasure, pass.below.clone()).await?;
                has_more |= next.as_ref() != Some(&pass.below);
                pass.below = next.clone().unwrap_or_default();
                if next.is_some() {
                    break;
                }
                pass.shelf += 1;
            }
            if pass.shelf < shelves.len() || self.awaited_ms.is_some() {
                continue;
            }
            let applied = &archive.shared.applied;
            applied.send_if_modified(|applied| applied.insert(id.clone()));
            if is_settled(&erasure, pass.began_ms) {
                let done =
                    archive
                        .shared
                        .leader
                        .transact(|tx| match archive.erasures().get(tx, &id)? {
                            Some(whole) if !whole.is_partial() => archive.erasures().put(
                                tx,
                                &id,
                                &Erasure {
                                    is_final: true,
                                    ..whole
                                },
                            ),
                            _ => archive.erasures().delete(tx, &id).map(drop),
                        });
                done.await?;
                applied.send_if_modified(|applied| applied.remove(&id));
            }
        }
        Ok(has_more)
    }

    /// Ends with the deletion of the setting. Any backbone may then use the database.
    async fn move_back(&self, setting: &Setting) -> Result<bool, Error> {
        let (shared, mut has_more) = (&self.archive.shared, false);
        for shelf in self.archive.returning_shelves() {
            has_more |= shelf.move_back().await?;
        }
        let Some(database) = shared.database().await?.filter(|_| !has_more) else {
            return Ok(has_more);
        };
        let removed = shared
            .leader
            .transact(|tx| match shared.setting.delete(tx, &())? {
                Some(current) if current == *setting => {
                    shared.mark.delete(tx, &())?;
                    tx.audit(&self.author, Setting::KIND, &setting.address, "removed");
                    Ok(())
                }
                _ => Err(Error::Conflict),
            });
        removed.await?;
        let released =
            database.transact(Purpose::Write, |client| Box::pin(set_backbone(client, "")));
        released.await.map(|()| false)
    }
}

/// A clock that has been set back by more than the wait does not prolong it.
fn is_settled(erasure: &Erasure, at_ms: u64) -> bool {
    at_ms.abs_diff(erasure.before_ms) >= SETTLED_MS
}
