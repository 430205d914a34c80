//! Uploads an export to a tenant's own bucket, as one object.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use longspan_proto::control::{ExportCopy, StoredExport};

use crate::{
    download::export_objects,
    spool::blocking,
    storage::{StoreError, failed},
};

/// An upload that fails leaves neither the object nor its parts.
pub async fn upload(
    copy: &ExportCopy,
    file: &Path,
    export: &StoredExport,
) -> Result<(), StoreError> {
    let begun = longspan_bucket::begin_copy(copy).await;
    let mut upload = begun.map_err(|why| failed("write", &*why))?;
    let unwritten = |why: object_store::Error| failed("write", &why);
    let parts = async {
        for (_, place) in export_objects(export) {
            let (file, mut bytes) = (file.to_owned(), vec![0; (place.end - place.start) as usize]);
            let read = blocking(move || {
                File::open(file)?
                    .read_exact_at(&mut bytes, place.start)
                    .map(|()| bytes)
            });
            let bytes = read.await.map_err(|why| failed("read", &why))?;
            upload.put_part(bytes.into()).await.map_err(unwritten)?;
        }
        upload.complete().await.map(drop).map_err(unwritten)
    };
    let uploaded = parts.await;
    if uploaded.is_err() {
        let _ = upload.abort().await;
    }
    uploaded
}
