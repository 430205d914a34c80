//! The job that composes a recording, and stores the file with it.

use std::{fs::File, os::unix::fs::FileExt, path::Path, sync::Arc, time::Duration};

use futures_util::FutureExt;
use longspan_jobs::{Ffmpeg, Job};
use longspan_proto::control::StoredExport;
use longspan_streams::transcoding::Encoder;
use tokio::time::sleep;

use crate::{
    archive::Archive,
    compose::{self, Options},
    download::export_objects,
    export_copy,
    open::{Content, Open},
    replay_error::ReplayError,
    spool::blocking,
    storage::Storage,
};

const HEIGHT: u32 = 720;
/// A store that fails is tried this often, with these pauses.
const ATTEMPTS: usize = 12;
const PAUSE: Duration = Duration::from_secs(5);

/// Returns the size of the file, and leaves what that lacks as the job's error. `folder` takes temporary files.
pub async fn export(
    mut archive: Archive,
    ffmpeg: &Ffmpeg,
    folder: &Path,
    job: &Job,
) -> Result<u64, String> {
    let number = archive.recording.export.take().unwrap_or_default().number;
    let copy = archive.recording.copy.take();
    let open = Open::new(archive);
    patiently(job, || open.load("", None))
        .await
        .map_err(|why| why.to_string())?;
    let read = |path: String| {
        let open = open.clone();
        async move {
            let read = async || match path
                .strip_prefix("messages/")
                .and_then(|name| name.strip_suffix(".jsonl")?.parse().ok())
            {
                Some(page) => Ok(Content::Whole(open.archive.page(page).await?)),
                None => open.get(&path).await,
            };
            match patiently(job, read).await {
                Ok(Content::Whole(bytes)) => Ok(Some(bytes)),
                Ok(_) | Err(ReplayError::UnknownFile) => Ok(None),
                Err(why) => Err(why.to_string()),
            }
        }
        .boxed()
    };
    let options = Options {
        ffmpeg: ffmpeg.find()?,
        is_sandboxed: true,
        uses_openh264: ffmpeg.encoder == Encoder::OpenH264,
        height: HEIGHT,
        stream: None,
        folder: folder.into(),
    };
    let progress = |percent| job.update(|status| status.percent = percent);
    let composed = compose::run(&read, &options, &progress)
        .await
        .map_err(|why| why.to_string())?;
    let export = StoredExport {
        number,
        bytes: composed.bytes,
    };
    store(&open.archive.storage, &composed.path(), &export, job)
        .await
        .map_err(|why| why.to_string())?;
    if let Some(copy) = copy {
        let path = composed.path();
        let uploaded = patiently(job, async || {
            Ok(export_copy::upload(&copy, &path, &export).await?)
        });
        uploaded
            .await
            .map_err(|why| format!("cannot copy it to the requested bucket: {why}"))?;
    }
    job.set_error(composed.problems.join("; "));
    Ok(export.bytes)
}

async fn store(
    storage: &Storage,
    file: &Path,
    export: &StoredExport,
    job: &Job,
) -> Result<(), ReplayError> {
    let unreadable =
        |why| ReplayError::Unavailable(format!("cannot read the composed file: {why}"));
    let file = Arc::new(File::open(file).map_err(unreadable)?);
    for (path, place) in export_objects(export) {
        let (file, mut bytes) = (file.clone(), vec![0; (place.end - place.start) as usize]);
        let read = blocking(move || {
            file.read_exact_at(&mut bytes, place.start)
                .map(|()| bytes::Bytes::from(bytes))
        });
        let bytes = read.await.map_err(unreadable)?;
        patiently(job, async || Ok(storage.put(&path, bytes.clone()).await?)).await?;
    }
    // Those of earlier attempts. A later one has a higher number.
    let is_earlier = |path: &String| {
        let number = path
            .strip_prefix("export/")
            .and_then(|name| name.split('-').next()?.parse::<u64>().ok());
        number.is_some_and(|number| number < export.number)
    };
    let prune = async || {
        Ok(storage
            .delete(
                storage
                    .list("export")
                    .await?
                    .into_iter()
                    .filter(is_earlier)
                    .collect(),
            )
            .await?)
    };
    patiently(job, prune).await
}

async fn patiently<T, F: Future<Output = Result<T, ReplayError>>>(
    job: &Job,
    attempt: impl Fn() -> F,
) -> Result<T, ReplayError> {
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(ReplayError::Unavailable(why)) => job.set_error(why),
            result => {
                job.set_error(String::new());
                return result;
            }
        }
        sleep(PAUSE).await;
    }
    attempt().await
}
