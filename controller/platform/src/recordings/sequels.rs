//! Lists the recordings that a finish has made of what recorders have stored after the end of their class.

use longspan_clock::unix_ms;

use super::{
    Recordings,
    recording::{Erasing, Progress, Recorder, Recording},
    recovery::created_ms,
};
use crate::{Error, jobs::WORKING};

impl Recording {
    /// Its sequels that are not listed yet, which from now on count as listed.
    pub(super) fn take_sequels(&mut self, now_ms: u64) -> Vec<Recording> {
        let (own, mut all) = (self.clone(), Vec::new());
        for (id, sequel) in &mut self.progress.sequels {
            if std::mem::replace(&mut sequel.is_listed, true) || created_ms(id).is_none() {
                continue;
            }
            let done = |recorder: &Recorder| Recorder {
                is_done: true,
                ..recorder.clone()
            };
            let mut new = Recording {
                id: id.clone(),
                started_ms: sequel.started_ms,
                progress: Progress {
                    country: own.progress.country.clone(),
                    residency: own.progress.residency.clone(),
                    directory: own.progress.directory.clone(),
                    recorders: own.progress.recorders.iter().map(done).collect(),
                    keep_ms: own.progress.keep_ms,
                    erasures: Vec::from_iter(own.progress.erasures.iter().map(|it| Erasing {
                        erasure: it.erasure.clone(),
                        ..Erasing::default()
                    })),
                    is_packed: true,
                    follows: Some(own.id.clone()),
                    ..Progress::default()
                },
                ..own.clone()
            };
            new.end(now_ms, sequel.ended_ms);
            if own.progress.deleted_ms > 0 {
                new.delete(now_ms);
            }
            all.push(new);
        }
        all
    }
}

impl Recordings {
    pub(super) async fn list_sequels(&self) -> Result<(), Error> {
        let due: Vec<_> = (self.all.view()?.find(WORKING))
            .filter(|(_, it)| it.progress.sequels.values().any(|it| !it.is_listed))
            .map(|(id, _)| id.clone())
            .collect();
        for id in &due {
            let listed = self.cx.change(|tx| {
                let Some(mut recording) = self.all.get(tx, id)? else {
                    return Ok(());
                };
                for sequel in recording.take_sequels(unix_ms()) {
                    self.all.put_beyond_limit(tx, &sequel.id, &sequel)?;
                }
                Ok(self.all.save(tx, id, &recording)?)
            });
            listed.await?;
        }
        Ok(())
    }
}
